//! The interface of this frontend to the identity registry. The router implements it, and unit tests use an
//! implementation in memory.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use ironhub_api::requests::registry::{DeleteDevice, GetDevice, ListDevices, PutDevice};
use ironhub_domain::HubError;
use ironhub_domain::auth::{PolicySet, RegisteredIds};
use ironhub_domain::ids::DeviceId;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};

use crate::router::Router;
use crate::router::request::DeviceView;

/// The identity registry and the shared access policies. All operations are linearizable.
pub trait Registry: RegisteredIds + Send + Sync + 'static {
    /// The host name for which tokens must be valid.
    fn hub_host(&self) -> &str;
    /// The current policies.
    fn policies(&self) -> Arc<PolicySet>;
    /// Returns a device.
    fn identity<'a>(&'a self, id: &'a DeviceId) -> BoxFuture<'a, Result<DeviceView, HubError>>;
    /// Creates a device. Returns an error if the id exists.
    fn create_identity(&self, new: DeviceRequest) -> BoxFuture<'_, Result<DeviceView, HubError>>;
    /// Updates a device. Returns an error if it does not exist, or if its ETag does not match.
    fn update_identity(
        &self,
        changed: DeviceRequest,
        if_match: IfMatch,
    ) -> BoxFuture<'_, Result<DeviceView, HubError>>;
    /// Deletes a device. Without a condition, the ETag is ignored.
    fn delete_identity<'a>(
        &'a self,
        id: &'a DeviceId,
        if_match: Option<IfMatch>,
    ) -> BoxFuture<'a, Result<(), HubError>>;
    /// Returns up to `top` devices.
    fn list_identities(&self, top: usize) -> BoxFuture<'_, Result<Vec<DeviceView>, HubError>>;
}

impl Registry for Router {
    fn hub_host(&self) -> &str {
        Router::hub_host(self)
    }

    fn policies(&self) -> Arc<PolicySet> {
        Router::policies(self)
    }

    fn identity<'a>(&'a self, id: &'a DeviceId) -> BoxFuture<'a, Result<DeviceView, HubError>> {
        Box::pin(self.call(GetDevice { device: id.clone() }))
    }

    fn create_identity(&self, new: DeviceRequest) -> BoxFuture<'_, Result<DeviceView, HubError>> {
        Box::pin(self.call(PutDevice { mode: PutMode::Create, request: new }))
    }

    fn update_identity(
        &self,
        changed: DeviceRequest,
        if_match: IfMatch,
    ) -> BoxFuture<'_, Result<DeviceView, HubError>> {
        Box::pin(self.call(PutDevice { mode: PutMode::Update(if_match), request: changed }))
    }

    fn delete_identity<'a>(
        &'a self,
        id: &'a DeviceId,
        if_match: Option<IfMatch>,
    ) -> BoxFuture<'a, Result<(), HubError>> {
        Box::pin(self.call(DeleteDevice { device: id.clone(), if_match }))
    }

    fn list_identities(&self, top: usize) -> BoxFuture<'_, Result<Vec<DeviceView>, HubError>> {
        Box::pin(self.call(ListDevices { top }))
    }
}
