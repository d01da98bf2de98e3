//! Requests of `$edgeHub` (edge.md 3): it reads the identities in the scope of its device, and manages the modules of
//! child devices.
//!
//! The responses contain keys. They are therefore sent only to the `$edgeHub` module itself, and only for devices that
//! are below its device in the registry. The `authChain` of a request only selects the device and grants no access.

mod modules;
mod scope;

use ironhub_api::requests::edge::GetGateway;
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::json::TextFields;

use super::HttpContext;
use super::access::{Identified, Sender};
use super::body::{self, JSON_BODY_BYTES_MAX};
use super::errors::HttpError;
use super::operation::{Access, Content, DONE, Json, List, OBJECT, Operation, RequestBody};

/// The operations of `$edgeHub`. The ids in the paths are those of this module.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "POST",
        &["devices/{}/modules/{}/devicesAndModulesInTargetDeviceScope"],
        "list_scope",
        Access::EdgeHub,
        |call| Box::pin(scope::page(call)),
    )
    .doc("List the devices and modules in the scope of an edge device", OBJECT)
    .body(Json("ScopeRequest")),
    Operation::new(
        "POST",
        &["devices/{}/modules/{}/getDeviceAndModuleOnBehalfOf"],
        "get_scope_identity",
        Access::EdgeHub,
        |call| Box::pin(scope::entry(call)),
    )
    .doc("Get an identity in the scope of an edge device", OBJECT)
    .body(Json("ScopeIdentityRequest")),
    // The older forms of these operations, only for the calling device.
    Operation::new(
        "GET",
        &["devices/{}/modules/{}/devicesAndModulesInDeviceScope"],
        "list_scope",
        Access::EdgeHub,
        |call| Box::pin(scope::own_page(call)),
    )
    .doc("List the devices and modules in the scope of the calling edge device", OBJECT)
    .query(&[("deviceCount", "Text"), ("continuationToken", "Text")]),
    Operation::new(
        "GET",
        &["devices/{}/modules/{}/deviceAndModuleInDeviceScope"],
        "get_scope_identity",
        Access::EdgeHub,
        |call| Box::pin(scope::own_entry(call)),
    )
    .doc("Get an identity in the scope of the calling edge device", OBJECT)
    .query(&[("targetDeviceId", "Text"), ("targetModuleId", "Text")]),
    Operation::new(
        "PUT",
        &["devices/{}/modules/{}/putModuleOnBehalfOf"],
        "put_module_below",
        Access::EdgeHub,
        |call| Box::pin(modules::put(call)),
    )
    .doc("Create a module of a child device, or update it with If-Match", MODULE)
    .body(Json("ModuleBelowRequest"))
    .conditional()
    .errors(&[409]),
    Operation::new(
        "POST",
        &["devices/{}/modules/{}/getModuleOnBehalfOf"],
        "get_module_below",
        Access::EdgeHub,
        |call| Box::pin(modules::get(call)),
    )
    .doc("Get a module of a child device", MODULE)
    .body(Json("ModuleBelowRequest")),
    Operation::new(
        "POST",
        &["devices/{}/modules/{}/getModulesOnTargetDevice"],
        "list_modules_below",
        Access::EdgeHub,
        |call| Box::pin(modules::list(call)),
    )
    .doc("List the modules of a child device", &[(200, List("Module"))])
    .body(Json("ModuleBelowRequest")),
    Operation::new(
        "POST",
        &["devices/{}/modules/{}/deleteModuleOnBehalfOf"],
        "delete_module_below",
        Access::EdgeHub,
        |call| Box::pin(modules::delete(call)),
    )
    .doc("Delete a module of a child device", DONE)
    .body(Json("ModuleBelowRequest"))
    .conditional(),
];

const MODULE: &[(u16, Content)] = &[(200, Json("Module"))];

/// Returns the device of the `$edgeHub` module that sent the request.
async fn gateway(sender: Sender, context: &HttpContext) -> Result<DeviceIdentity, HttpError> {
    let Identified { identity, credential, .. } = sender.identity()?;
    Ok(context.router.call(GetGateway { device: identity.device, credential }).await?)
}

async fn read<T>(
    body: RequestBody<'_>,
    convert: impl FnOnce(&TextFields) -> Result<T, HubError>,
) -> Result<T, HttpError> {
    Ok(TextFields::read_body(&body::read(body, JSON_BODY_BYTES_MAX).await?, convert)?)
}

/// The device that a request refers to: the first one in `authChain`, followed by its gateways.
fn target(auth_chain: &str) -> Result<DeviceId, HubError> {
    Ok(DeviceId::new(auth_chain.split(';').next().unwrap_or_default())?)
}
