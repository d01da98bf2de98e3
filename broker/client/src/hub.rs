//! Management of settings, shared access policies, keys and consumer groups.

use hyper::Method;
use ironhub_api::replies::keys::KeyList;
use ironhub_api::replies::management::{ConsumerGroupResource, PolicyResource, ResourceList};
use ironhub_domain::ids::NodeId;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Returns the settings of the hub.
    pub async fn settings(&self) -> Result<Value, ClientError> {
        self.fetch(Call::new(Method::GET, "/settings")).await
    }

    /// Changes some settings of the hub, and returns all of them.
    pub async fn change_settings(&self, changes: &Value) -> Result<Value, ClientError> {
        self.fetch(Call::new(Method::PATCH, "/settings").json(changes)).await
    }

    /// Lists all shared access policies with their keys.
    pub async fn policies(&self) -> Result<Vec<PolicyResource>, ClientError> {
        self.resources("/policies").await
    }

    /// Returns a shared access policy.
    pub async fn policy(&self, name: &str) -> Result<PolicyResource, ClientError> {
        self.fetch(Call::new(Method::GET, policy_path(name))).await
    }

    /// Creates a shared access policy, or changes its permissions. `rights` is a list separated by commas.
    pub async fn put_policy(
        &self,
        name: &str,
        rights: &str,
    ) -> Result<PolicyResource, ClientError> {
        let call = Call::new(Method::PUT, policy_path(name)).json(&json!({ "rights": rights }));
        self.fetch(call).await
    }

    /// Regenerates the `primary` or `secondary` key, or swaps both with `swap`.
    pub async fn regenerate_policy_key(
        &self,
        name: &str,
        key: &str,
    ) -> Result<PolicyResource, ClientError> {
        let path = format!("{}/regenerate", policy_path(name));
        self.fetch(Call::new(Method::POST, path).json(&json!({ "key": key }))).await
    }

    /// Deletes a shared access policy.
    pub async fn delete_policy(&self, name: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, policy_path(name))).await.map(drop)
    }

    /// Replaces the account key of the hub's own storage.
    pub async fn regenerate_storage_key(&self, force: bool) -> Result<(), ClientError> {
        let path = format!("/storage/key/regenerate?force={force}");
        self.call(Call::new(Method::POST, path)).await.map(drop)
    }

    /// Returns the keys of the hub with their ages.
    pub async fn keys(&self) -> Result<KeyList, ClientError> {
        self.fetch(Call::new(Method::GET, "/keys")).await
    }

    /// Carries out a step of the renewal of a key, and returns all keys.
    pub async fn change_key(&self, key: &str, step: &str) -> Result<KeyList, ClientError> {
        self.fetch(Call::new(Method::POST, format!("/keys/{key}/{step}"))).await
    }

    /// Locks out all nodes except those in `keep`, and replaces the keys that admit nodes. Returns all keys.
    pub async fn lock_out(&self, keep: &[NodeId]) -> Result<KeyList, ClientError> {
        let keep: Vec<String> = keep.iter().map(NodeId::to_string).collect();
        let path = format!("/keys/lock-out?keep={}", keep.join(","));
        self.fetch(Call::new(Method::POST, path)).await
    }

    /// Lists devices that have not accepted the new certificate authority of the hub yet. Returns a page and the token of the
    /// next one.
    pub async fn unverified_devices(
        &self,
        continuation: Option<&str>,
    ) -> Result<(Vec<Value>, Option<String>), ClientError> {
        self.fetch_page(Call::new(Method::GET, "/keys/hub-ca/devices"), continuation).await
    }

    /// Lists all consumer groups.
    pub async fn consumer_groups(&self) -> Result<Vec<ConsumerGroupResource>, ClientError> {
        self.resources("/consumerGroups").await
    }

    /// Creates a consumer group if it does not exist.
    pub async fn put_consumer_group(
        &self,
        name: &str,
    ) -> Result<ConsumerGroupResource, ClientError> {
        self.fetch(Call::new(Method::PUT, group_path(name))).await
    }

    /// Deletes a consumer group and detaches its receivers.
    pub async fn delete_consumer_group(&self, name: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, group_path(name))).await.map(drop)
    }

    pub(super) async fn resources<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Vec<T>, ClientError> {
        Ok(self.fetch::<ResourceList<T>>(Call::new(Method::GET, path)).await?.value)
    }
}

fn policy_path(name: &str) -> String {
    format!("/policies/{}", encode(name))
}

fn group_path(name: &str) -> String {
    format!("/consumerGroups/{}", encode(name))
}
