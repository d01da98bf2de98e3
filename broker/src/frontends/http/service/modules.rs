//! `/devices/{id}/modules` and `/devices/{id}/modules/{mid}`: the modules of a device (service-protocols.md 2.3, 2.4).

use ironhub_api::requests::device::CountOwnChange;
use ironhub_api::requests::registry::{DeleteModule, GetModule, ListModules, PutModule};
use ironhub_domain::HubError;
use ironhub_domain::console::Role;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::registry::PutMode;

use super::device_json::{identity_reply, redact};
use super::module_json;
use super::request::{if_match, no_content, typed_reply};
use crate::frontends::http::HttpContext;
use crate::frontends::http::access::{Identified, Sender};
use crate::frontends::http::body::{self, JSON_BODY_BYTES_MAX};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, DONE, Device, Json, KeysOf, List, Operation, PolicyOrDevice, READ, Subject, WRITE,
};

const WRITER: Access = PolicyOrDevice(WRITE, Device(""));

/// The operations on modules.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "GET",
        &["devices/{}/modules"],
        "list_modules",
        PolicyOrDevice(READ, Device("/modules")),
        |call| Box::pin(list(call)),
    )
    .role(Role::Viewer)
    .returns(KeysOf::Device)
    .doc("List the modules of a device", &[(200, List("Module"))]),
    Operation::new(
        "GET",
        &["devices/{}/modules/{}"],
        "get_module",
        PolicyOrDevice(READ, Device("")),
        |call| Box::pin(get(call)),
    )
    .doc("Get a module", &[(200, Json("Module"))]),
    Operation::new("PUT", &["devices/{}/modules/{}"], "put_module", WRITER, |call| {
        Box::pin(put(call))
    })
    .role(Role::Owner)
    .returns(KeysOf::Device)
    .doc("Create a module, or update it with If-Match", &[(200, Json("Module"))])
    .body(Json("Module"))
    .conditional()
    .errors(&[409])
    .changes(Subject::Device, "Saved the module {}"),
    Operation::new("DELETE", &["devices/{}/modules/{}"], "delete_module", WRITER, |call| {
        Box::pin(delete(call))
    })
    .role(Role::Owner)
    .doc("Delete a module with its messages", DONE)
    .conditional()
    .changes(Subject::Device, "Deleted the module {}"),
];

/// `GET /devices/{id}/modules`.
async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let IdentityId { device, .. } = call.identity()?;
    let modules = call.context.router.call(ListModules { device }).await?;
    typed_reply(&Vec::from_iter(
        modules.iter().map(|module| redact(module_json::write(module), call.head)),
    ))
}

/// `GET /devices/{id}/modules/{mid}`.
async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let (device, module) = module(&call)?;
    identity_reply(
        module_json::write(&call.context.router.call(GetModule { device, module }).await?),
        call.head,
        None,
    )
}

/// `PUT /devices/{id}/modules/{mid}`. Returns 200 for new modules too, because IoT Edge treats 201 as a failure.
async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let (device, module) = module(&call)?;
    count_own_change(&call.sender, call.context).await?;
    let mode = if_match(&call.head.headers)?.map_or(PutMode::Create, PutMode::Update);
    let text = body::read(call.body, JSON_BODY_BYTES_MAX).await?;
    let wanted = module_json::read(device, module, &mode, &text)?;
    let may_read = matches!(mode, PutMode::Create) || call.sender.may_read();
    let sent = (!may_read).then(|| wanted.authentication.clone());
    let module = call.context.router.call(PutModule { mode, request: wanted }).await?;
    identity_reply(module_json::write(&module), call.head, sent.as_ref())
}

/// `DELETE /devices/{id}/modules/{mid}`.
async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let (device, module) = module(&call)?;
    count_own_change(&call.sender, call.context).await?;
    let condition = if_match(&call.head.headers)?;
    call.context.router.call(DeleteModule { device, module, if_match: condition }).await?;
    Ok(no_content())
}

/// Limits the changes that a device makes to its own modules.
async fn count_own_change(sender: &Sender, context: &HttpContext) -> Result<(), HttpError> {
    if let Sender::Identity(Identified { identity, .. }) = sender {
        let device = identity.device.clone();
        context.router.call(CountOwnChange { device }).await?;
    }
    Ok(())
}

fn module(call: &Call<'_>) -> Result<(DeviceId, ModuleId), HubError> {
    let IdentityId { device, module } = call.identity()?;
    let module = module.ok_or_else(|| HubError::InvalidArgument("no module id".into()))?;
    Ok((device, module))
}
