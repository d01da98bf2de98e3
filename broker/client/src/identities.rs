//! Devices and modules in the identity registry (service-protocols.md 2.3, 2.4).

use hyper::Method;
use ironhub_api::replies::identities::{Device, Identity, Module};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::rest::{Call, device_path};
use super::{ClientError, RestClient, Target};

impl RestClient {
    /// Returns a device or module.
    pub async fn identity<D: DeserializeOwned>(
        &self,
        target: Target<'_>,
    ) -> Result<Identity<D>, ClientError> {
        self.fetch(Call::new(Method::GET, target.path("devices"))).await
    }

    /// Creates a device or module, or replaces it if it still has this ETag. Returns the new identity.
    pub async fn put_identity<D: DeserializeOwned>(
        &self,
        target: Target<'_>,
        identity: &Value,
        etag: Option<&str>,
    ) -> Result<Identity<D>, ClientError> {
        let call = Call::new(Method::PUT, target.path("devices")).if_match(etag).json(identity);
        self.fetch(call).await
    }

    /// Deletes a device or module, with any ETag.
    pub async fn delete_identity(&self, target: Target<'_>) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, target.path("devices")).if_match(Some("*")))
            .await
            .map(drop)
    }

    /// Returns a device.
    pub async fn device(&self, id: &str) -> Result<Device, ClientError> {
        self.identity(Target::device(id)).await
    }

    /// Creates a device from its JSON document, and returns it.
    pub async fn create_device(&self, id: &str, device: &Value) -> Result<Device, ClientError> {
        self.put_identity(Target::device(id), device, None).await
    }

    /// Lists up to `top` devices in the order of their ids, starting behind the id `after`.
    pub async fn devices(
        &self,
        top: usize,
        after: Option<&str>,
    ) -> Result<Vec<Device>, ClientError> {
        let call = Call::new(Method::GET, format!("/devices?top={top}"));
        self.fetch(call.parameter("after", after)).await
    }

    /// Lists the modules of a device.
    pub async fn modules(&self, device: &str) -> Result<Vec<Module>, ClientError> {
        self.fetch(Call::new(Method::GET, format!("{}/modules", device_path(device)))).await
    }
}
