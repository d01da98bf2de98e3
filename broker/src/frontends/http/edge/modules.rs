//! Manages the modules of a child device. The device sends the requests of `service/modules.rs` to `$edgeHub`, which
//! forwards them with its own credentials. The responses are therefore the same.

use ironhub_api::requests::device::CountOwnChange;
use ironhub_api::requests::edge::CheckBelow;
use ironhub_api::requests::registry::{DeleteModule, GetModule, ListModules, PutModule};
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::PutMode;

use super::{gateway, read, target};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::Call;
use crate::frontends::http::service::module_json;
use crate::frontends::http::service::request::{if_match, no_content, typed_reply};
use crate::router::Router;

/// `PUT …/putModuleOnBehalfOf`: creates a module, or updates it with `If-Match`.
pub(super) async fn put(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    // The module stays text, because parsed JSON could need much more memory while the request waits.
    let (json, auth_chain) = read(call.body, |body| {
        Ok((body.required_json("module")?.to_owned(), body.required_text("authChain")?))
    })
    .await?;
    let hub = &call.context.router;
    let device = below(gateway, &auth_chain, hub).await?;
    let module_id = TextFields::parse(json.as_bytes())?.required_text("moduleId")?;
    let module = ModuleId::new(&module_id).map_err(HubError::from)?;
    let mode = if_match(&call.head.headers)?.map_or(PutMode::Create, PutMode::Update);
    let wanted = module_json::read(device, module, &mode, json.as_bytes())?;
    hub.call(CountOwnChange { device: wanted.device.clone() }).await?;
    let module = hub.call(PutModule { mode, request: wanted }).await?;
    typed_reply(&module_json::write(&module))
}

/// `POST …/getModuleOnBehalfOf`.
pub(super) async fn get(call: Call<'_>) -> Result<Reply, HttpError> {
    let hub = &call.context.router;
    let (device, module) = find_module(call, "targetModuleId").await?;
    typed_reply(&module_json::write(&hub.call(GetModule { device, module }).await?))
}

/// `POST …/getModulesOnTargetDevice`.
pub(super) async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let auth_chain = read(call.body, |body| body.required_text("authChain")).await?;
    let hub = &call.context.router;
    let device = below(gateway, &auth_chain, hub).await?;
    let modules = hub.call(ListModules { device }).await?;
    typed_reply(&Vec::from_iter(modules.iter().map(module_json::write)))
}

/// `POST …/deleteModuleOnBehalfOf`.
pub(super) async fn delete(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { head, context, .. } = call;
    let (device, module) = find_module(call, "moduleId").await?;
    let condition = if_match(&head.headers)?;
    context.router.call(CountOwnChange { device: device.clone() }).await?;
    context.router.call(DeleteModule { device, module, if_match: condition }).await?;
    Ok(no_content())
}

/// Returns the module that the member `id_member` of the body names, if its device is below the gateway.
async fn find_module(call: Call<'_>, id_member: &str) -> Result<(DeviceId, ModuleId), HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let (module, auth_chain) = read(call.body, |body| {
        Ok((body.required_text(id_member)?, body.required_text("authChain")?))
    })
    .await?;
    let device = below(gateway, &auth_chain, &call.context.router).await?;
    Ok((device, ModuleId::new(&module).map_err(HubError::from)?))
}

/// Returns the device whose modules the request refers to, if it is below the gateway.
async fn below(gateway: DeviceIdentity, chain: &str, hub: &Router) -> Result<DeviceId, HubError> {
    let device = target(chain)?;
    hub.call(CheckBelow { gateway, device: device.clone() }).await?;
    Ok(device)
}
