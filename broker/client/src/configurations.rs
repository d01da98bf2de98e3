//! Automatic device configurations (service-protocols.md 2.11).

use hyper::Method;
use ironhub_domain::configuration::ConfigurationView;
use ironhub_domain::configuration::view::RolloutView;
use serde_json::Value;

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Lists all configurations.
    pub async fn configurations(&self) -> Result<Vec<ConfigurationView>, ClientError> {
        self.fetch(Call::new(Method::GET, "/configurations")).await
    }

    /// Returns a configuration with its metrics.
    pub async fn configuration(&self, id: &str) -> Result<ConfigurationView, ClientError> {
        self.fetch(Call::new(Method::GET, path(id))).await
    }

    /// Creates a configuration, or replaces it if there is an ETag (`*` for any). Returns the new configuration.
    pub async fn put_configuration(
        &self,
        id: &str,
        configuration: &Value,
        etag: Option<&str>,
    ) -> Result<ConfigurationView, ClientError> {
        let call = Call::new(Method::PUT, path(id)).if_match(etag).json(configuration);
        self.fetch(call).await
    }

    /// Lists all configurations with the progress of their devices.
    pub async fn rollouts(&self) -> Result<Vec<RolloutView>, ClientError> {
        self.fetch(Call::new(Method::GET, "/rollouts")).await
    }

    /// Returns one of [`Self::rollouts`].
    pub async fn rollout(&self, id: &str) -> Result<RolloutView, ClientError> {
        self.fetch(Call::new(Method::GET, format!("/rollouts/{}", encode(id)))).await
    }

    /// `action` is `pause`, `resume`, `advance?stage=N` or `rollback`.
    pub async fn control_rollout(
        &self,
        id: &str,
        action: &str,
    ) -> Result<RolloutView, ClientError> {
        self.fetch(Call::new(Method::POST, format!("/rollouts/{}/{action}", encode(id)))).await
    }

    /// Deletes a configuration, with any ETag.
    pub async fn delete_configuration(&self, id: &str) -> Result<(), ClientError> {
        let call = Call::new(Method::DELETE, path(id)).if_match(Some("*"));
        self.call(call).await.map(drop)
    }
}

fn path(id: &str) -> String {
    format!("/configurations/{}", encode(id))
}
