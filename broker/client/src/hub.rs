//! Management of settings, shared access policies, keys and consumer groups.

use hyper::Method;
use ironhub_api::replies::keys::KeyList;
use ironhub_domain::ids::NodeId;
use serde_json::{Value, json};

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Returns the settings of the hub.
    pub async fn settings(&self) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, "/settings")).await?.json)
    }

    /// Changes some settings of the hub, and returns all of them.
    pub async fn change_settings(&self, changes: &Value) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::PATCH, "/settings").json(changes)).await?.json)
    }

    /// Lists all shared access policies with their keys.
    pub async fn policies(&self) -> Result<Vec<Value>, ClientError> {
        self.values("/policies").await
    }

    /// Returns a shared access policy.
    pub async fn policy(&self, name: &str) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, policy_path(name))).await?.json)
    }

    /// Creates a shared access policy, or changes its permissions. `rights` is a list separated by commas.
    pub async fn put_policy(&self, name: &str, rights: &str) -> Result<Value, ClientError> {
        let call = Call::new(Method::PUT, policy_path(name)).json(&json!({ "rights": rights }));
        Ok(self.call(call).await?.json)
    }

    /// Regenerates the `primary` or `secondary` key, or swaps both with `swap`.
    pub async fn regenerate_policy_key(&self, name: &str, key: &str) -> Result<Value, ClientError> {
        let path = format!("{}/regenerate", policy_path(name));
        Ok(self.call(Call::new(Method::POST, path).json(&json!({ "key": key }))).await?.json)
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

    /// Locks out all nodes except those in `keep`, and replaces the keys that admit nodes. Returns the ids of the former, and all keys.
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
        let mut call =
            Call::new(Method::GET, "/keys/hub-ca/devices").header("x-ms-max-item-count", "1000");
        if let Some(token) = continuation {
            call = call.header("x-ms-continuation", token);
        }
        let response = self.call(call).await?;
        let next =
            response.headers.get("x-ms-continuation").and_then(|header| header.to_str().ok());
        let next = next.map(str::to_owned);
        match response.json {
            Value::Array(devices) => Ok((devices, next)),
            other => Err(self.bad_reply(format!("expected a list, found {other}"))),
        }
    }

    /// Lists all consumer groups.
    pub async fn consumer_groups(&self) -> Result<Vec<Value>, ClientError> {
        self.values("/consumerGroups").await
    }

    /// Creates a consumer group if it does not exist.
    pub async fn put_consumer_group(&self, name: &str) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::PUT, group_path(name))).await?.json)
    }

    /// Deletes a consumer group and detaches its receivers.
    pub async fn delete_consumer_group(&self, name: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, group_path(name))).await.map(drop)
    }

    async fn values(&self, path: &str) -> Result<Vec<Value>, ClientError> {
        match self.call(Call::new(Method::GET, path)).await?.json["value"].take() {
            Value::Array(values) => Ok(values),
            other => Err(self.bad_reply(format!("expected a list, found {other}"))),
        }
    }
}

fn policy_path(name: &str) -> String {
    format!("/policies/{}", encode(name))
}

fn group_path(name: &str) -> String {
    format!("/consumerGroups/{}", encode(name))
}
