//! Import and export of devices (service-protocols.md 2.10).

use hyper::Method;
use ironhub_domain::job::TransferView;
use serde_json::Value;

use super::ClientError;
use super::percent::encode;
use super::rest::{Call, RestClient};

impl RestClient {
    /// Creates an import or export job, and returns it.
    pub async fn create_transfer(&self, request: &Value) -> Result<TransferView, ClientError> {
        self.fetch(Call::new(Method::POST, "/jobs/create").json(request)).await
    }

    /// Returns an import or export job.
    pub async fn transfer(&self, id: &str) -> Result<TransferView, ClientError> {
        self.fetch(Call::new(Method::GET, format!("/jobs/{}", encode(id)))).await
    }

    /// Cancels an import or export job.
    pub async fn cancel_transfer(&self, id: &str) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, format!("/jobs/{}", encode(id)))).await.map(drop)
    }
}
