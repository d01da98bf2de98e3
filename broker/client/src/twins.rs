//! Twins and direct methods over HTTPS (service-protocols.md 2.6, 2.8).

use std::fmt;
use std::time::Duration;

use hyper::Method;
use ironhub_api::replies::identities::MethodResult;
use ironhub_domain::configuration::view::ControlledProperties;
use serde_json::{Value, json};

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

/// A device, or one of its modules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target<'a> {
    /// Device id.
    pub device: &'a str,
    /// Module id.
    pub module: Option<&'a str>,
}

impl<'a> Target<'a> {
    /// The device itself.
    pub fn device(id: &'a str) -> Self {
        Self { device: id, module: None }
    }

    /// The path in a collection: `devices` or `twins`.
    pub(super) fn path(self, collection: &str) -> String {
        let module = self.module.map(|module| format!("/modules/{}", encode(module)));
        format!("/{collection}/{}{}", encode(self.device), module.unwrap_or_default())
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.module {
            Some(module) => write!(f, "{}/{module}", self.device),
            None => f.write_str(self.device),
        }
    }
}

/// A call of a direct method.
#[derive(Clone, Debug, PartialEq)]
pub struct MethodRequest {
    /// Method name.
    pub name: String,
    /// Payload; `None` sends none.
    pub payload: Option<Value>,
    /// Time limit for the response of the device; the hub accepts 5 to 300 s.
    pub response_timeout: Duration,
    /// Time limit for an offline device to connect; 0 to 300 s.
    pub connect_timeout: Duration,
}

impl RestClient {
    /// Returns a twin.
    pub async fn twin(&self, target: Target<'_>) -> Result<Value, ClientError> {
        self.fetch(Call::new(Method::GET, target.path("twins"))).await
    }

    /// The desired properties of a twin that rollouts set.
    pub async fn controlled_properties(
        &self,
        target: Target<'_>,
    ) -> Result<ControlledProperties, ClientError> {
        self.fetch(Call::new(Method::GET, format!("{}/rollouts", target.path("twins")))).await
    }

    /// Merges the patch into a twin, or replaces the given sections with `replace`. With `etag`, the update fails if the
    /// twin has another ETag. Returns the new twin.
    pub async fn update_twin(
        &self,
        target: Target<'_>,
        patch: &Value,
        replace: bool,
        etag: Option<&str>,
    ) -> Result<Value, ClientError> {
        let method = if replace { Method::PUT } else { Method::PATCH };
        let call = Call::new(method, target.path("twins")).if_match(etag).json(patch);
        self.fetch(call).await
    }

    /// Calls a direct method and returns the response of the device.
    pub async fn invoke(
        &self,
        target: Target<'_>,
        request: &MethodRequest,
    ) -> Result<MethodResult, ClientError> {
        let mut body = json!({
            "methodName": request.name,
            "responseTimeoutInSeconds": request.response_timeout.as_secs(),
            "connectTimeoutInSeconds": request.connect_timeout.as_secs(),
        });
        if let Some(payload) = &request.payload {
            body["payload"] = payload.clone();
        }
        let mut call = Call::new(Method::POST, target.path("twins") + "/methods").json(&body);
        call.wait_time = request.response_timeout + request.connect_timeout;
        self.fetch(call).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_twins_are_below_their_device() {
        let path = |module| Target { device: "a#b", module }.path("twins");
        assert_eq!(path(None), "/twins/a%23b");
        assert_eq!(path(Some("m/1")), "/twins/a%23b/modules/m%2F1");
    }
}
