//! Devices and modules in the identity registry (service-protocols.md 2.3, 2.4).

use hyper::Method;
use serde_json::Value;

use super::percent::encode;
use super::rest::{Call, device_path};
use super::{ClientError, RestClient, Target};

impl RestClient {
    /// Returns a device or module.
    pub async fn identity(&self, target: Target<'_>) -> Result<Value, ClientError> {
        Ok(self.call(Call::new(Method::GET, path(target))).await?.json)
    }

    /// Creates a device or module, or replaces it if it still has this ETag. Returns the new identity.
    pub async fn put_identity(
        &self,
        target: Target<'_>,
        identity: &Value,
        etag: Option<&str>,
    ) -> Result<Value, ClientError> {
        let call = Call::new(Method::PUT, path(target)).if_match(etag).json(identity);
        Ok(self.call(call).await?.json)
    }

    /// Deletes a device or module, with any ETag.
    pub async fn delete_identity(&self, target: Target<'_>) -> Result<(), ClientError> {
        self.call(Call::new(Method::DELETE, path(target)).if_match(Some("*"))).await.map(drop)
    }

    /// Returns a device.
    pub async fn device(&self, id: &str) -> Result<Value, ClientError> {
        self.identity(Target::device(id)).await
    }

    /// Creates a device from its JSON document, and returns it.
    pub async fn create_device(&self, id: &str, device: &Value) -> Result<Value, ClientError> {
        self.put_identity(Target::device(id), device, None).await
    }

    /// Lists up to `top` devices in the order of their ids, starting behind the id `after`.
    pub async fn devices(
        &self,
        top: usize,
        after: Option<&str>,
    ) -> Result<Vec<Value>, ClientError> {
        let after = after.map(|id| format!("&after={}", encode(id))).unwrap_or_default();
        self.identities(format!("/devices?top={top}{after}")).await
    }

    /// Lists the modules of a device.
    pub async fn modules(&self, device: &str) -> Result<Vec<Value>, ClientError> {
        self.identities(format!("{}/modules", device_path(device))).await
    }

    async fn identities(&self, path: String) -> Result<Vec<Value>, ClientError> {
        match self.call(Call::new(Method::GET, path)).await?.json {
            Value::Array(identities) => Ok(identities),
            other => Err(self.bad_reply(format!("expected a list, found {other}"))),
        }
    }
}

fn path(target: Target<'_>) -> String {
    match target.module {
        Some(module) => format!("{}/modules/{}", device_path(target.device), encode(module)),
        None => device_path(target.device),
    }
}
