//! Manages the modules of a child device. The device sends the requests of `service/modules.rs` to `$edgeHub`, which
//! forwards them with its own credentials. The responses are therefore the same.

use http::request::Parts;
use ironhub_api::requests::device::CountOwnChange;
use ironhub_api::requests::edge::CheckBelow;
use ironhub_api::requests::registry::{DeleteModule, GetModule, ListModules, PutModule};
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::ids::{DeviceId, ModuleId};
use ironhub_domain::json::TextFields;
use ironhub_domain::registry::PutMode;

use super::target;
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::service::module_json;
use crate::frontends::http::service::request::{if_match, no_content, typed_reply};

pub(super) struct PutBody {
    auth_chain: String,
    /// Stays text, because parsed JSON could need much more memory while the request waits.
    module: String,
}

impl PutBody {
    pub(super) fn read(body: &TextFields) -> Result<Self, HubError> {
        let module = body.required_json("module")?.to_owned();
        Ok(Self { auth_chain: body.required_text("authChain")?, module })
    }
}

pub(super) struct ModuleBody {
    auth_chain: String,
    module_id: String,
}

impl ModuleBody {
    pub(super) fn read(body: &TextFields, id_member: &str) -> Result<Self, HubError> {
        let module_id = body.required_text(id_member)?;
        Ok(Self { auth_chain: body.required_text("authChain")?, module_id })
    }
}

/// `PUT …/putModuleOnBehalfOf`: creates a module, or updates it with `If-Match`.
pub(super) async fn put(
    gateway: &DeviceIdentity,
    head: &Parts,
    request: PutBody,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let device = below(gateway, &request.auth_chain, context).await?;
    let module_id = TextFields::parse(request.module.as_bytes())?.required_text("moduleId")?;
    let module = ModuleId::new(&module_id).map_err(HubError::from)?;
    let mode = if_match(&head.headers)?.map_or(PutMode::Create, PutMode::Update);
    let wanted = module_json::read(device, module, &mode, request.module.as_bytes())?;
    let hub = &context.router;
    hub.call(CountOwnChange { device: wanted.device.clone() }).await?;
    let module = hub.call(PutModule { mode, request: wanted }).await?;
    typed_reply(&module_json::write(&module))
}

/// `POST …/getModuleOnBehalfOf`.
pub(super) async fn get(
    gateway: &DeviceIdentity,
    request: &ModuleBody,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let device = below(gateway, &request.auth_chain, context).await?;
    let module = ModuleId::new(&request.module_id).map_err(HubError::from)?;
    let module = context.router.call(GetModule { device, module }).await?;
    typed_reply(&module_json::write(&module))
}

/// `POST …/getModulesOnTargetDevice`.
pub(super) async fn list(
    gateway: &DeviceIdentity,
    auth_chain: &str,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let device = below(gateway, auth_chain, context).await?;
    let modules = context.router.call(ListModules { device }).await?;
    typed_reply(&Vec::from_iter(modules.iter().map(module_json::write)))
}

/// `POST …/deleteModuleOnBehalfOf`.
pub(super) async fn delete(
    gateway: &DeviceIdentity,
    head: &Parts,
    request: &ModuleBody,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let device = below(gateway, &request.auth_chain, context).await?;
    let module = ModuleId::new(&request.module_id).map_err(HubError::from)?;
    let hub = &context.router;
    let condition = if_match(&head.headers)?;
    hub.call(CountOwnChange { device: device.clone() }).await?;
    hub.call(DeleteModule { device, module, if_match: condition }).await?;
    Ok(no_content())
}

/// Returns the device whose modules the request refers to, if it is below the gateway.
async fn below(
    gateway: &DeviceIdentity,
    auth_chain: &str,
    context: &HttpContext,
) -> Result<DeviceId, HttpError> {
    let device = target(auth_chain)?;
    let check = CheckBelow { gateway: gateway.clone(), device: device.clone() };
    context.router.call(check).await?;
    Ok(device)
}
