//! The scope of a gateway: identities with their keys, which `$edgeHub` needs to authenticate its clients.

use http::request::Parts;
use ironhub_api::replies::identities::Credentials;
use ironhub_api::requests::edge::{ReadScope, ReadScopeIdentity};
use ironhub_api::views::ScopeIdentities;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::edge::{EDGE_HUB, ScopePosition};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::json::TextFields;
use ironhub_wire::mqtt::percent;
use ironhub_wire::query_string;
use serde_json::{Value, json};

use super::target;
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::service::request::json_reply;

/// Default page size, the same as in IoT Edge.
const PAGE_SIZE: usize = 10;

pub(super) struct PageBody {
    page_size: Option<usize>,
    continuation_link: Option<String>,
    auth_chain: String,
}

impl PageBody {
    pub(super) fn read(body: &TextFields) -> Result<Self, HubError> {
        Ok(Self {
            page_size: body.read("pageSize", "must be an integer that is not negative")?,
            continuation_link: body.text("continuationLink")?,
            auth_chain: body.required_text("authChain")?,
        })
    }
}

/// `POST …/devicesAndModulesInTargetDeviceScope`.
pub(super) async fn page(
    gateway: &DeviceIdentity,
    request: &PageBody,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let edge = target(&request.auth_chain)?;
    let from = request.continuation_link.as_deref();
    let page = read_page(gateway, &edge, from, request.page_size, context).await?;
    Ok(page_reply(&page, page.next.as_ref().map(ToString::to_string)))
}

/// `GET …/devicesAndModulesInDeviceScope`. The continuation link is the path of the next request.
pub(super) async fn own_page(
    gateway: &DeviceIdentity,
    head: &Parts,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let from = parameter(head, "continuationToken");
    let count = parameter(head, "deviceCount");
    let count = count
        .map(|count| count.parse())
        .transpose()
        .map_err(|_| HubError::InvalidArgument("deviceCount must be an integer".into()))?;
    let page = read_page(gateway, &gateway.id, from.as_deref(), count, context).await?;
    let link = page.next.as_ref().map(|next| {
        let mut device = String::new();
        let mut token = String::new();
        percent::encode(gateway.id.as_str(), &mut device);
        percent::encode(&next.to_string(), &mut token);
        let count = count.unwrap_or(PAGE_SIZE);
        format!(
            "/devices/{device}/modules/{EDGE_HUB}/devicesAndModulesInDeviceScope\
             ?deviceCount={count}&continuationToken={token}&api-version=2018-08-30-preview"
        )
    });
    Ok(page_reply(&page, link))
}

async fn read_page(
    gateway: &DeviceIdentity,
    edge: &DeviceId,
    from: Option<&str>,
    size: Option<usize>,
    context: &HttpContext,
) -> Result<ScopeIdentities, HttpError> {
    let from = from.filter(|from| !from.is_empty()).map(ScopePosition::parse).transpose()?;
    let size = size.filter(|size| *size > 0).unwrap_or(PAGE_SIZE);
    let read = ReadScope {
        gateway: gateway.clone(),
        edge: edge.clone(),
        from: from.unwrap_or_default(),
        entries_max: size,
    };
    Ok(context.router.call(read).await?)
}

pub(super) struct EntryBody {
    target_device_id: String,
    target_module_id: Option<String>,
    auth_chain: String,
}

impl EntryBody {
    pub(super) fn read(body: &TextFields) -> Result<Self, HubError> {
        Ok(Self {
            target_device_id: body.required_text("targetDeviceId")?,
            target_module_id: body.text("targetModuleId")?,
            auth_chain: body.required_text("authChain")?,
        })
    }
}

/// `POST …/getDeviceAndModuleOnBehalfOf`. The chain begins with the edge device to which the identity connected.
pub(super) async fn entry(
    gateway: &DeviceIdentity,
    request: EntryBody,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let edge = target(&request.auth_chain)?;
    read_entry(gateway, &edge, &request.target_device_id, request.target_module_id, context).await
}

/// `GET …/deviceAndModuleInDeviceScope`.
pub(super) async fn own_entry(
    gateway: &DeviceIdentity,
    head: &Parts,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let device = parameter(head, "targetDeviceId").unwrap_or_default();
    let module = parameter(head, "targetModuleId");
    read_entry(gateway, &gateway.id, &device, module, context).await
}

async fn read_entry(
    gateway: &DeviceIdentity,
    edge: &DeviceId,
    device: &str,
    module: Option<String>,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let module = module.filter(|module| !module.is_empty()).map(|module| ModuleId::new(&module));
    let module = module.transpose().map_err(HubError::from)?;
    let identity = IdentityId { device: DeviceId::new(device).map_err(HubError::from)?, module };
    let read = ReadScopeIdentity { gateway: gateway.clone(), edge: edge.clone(), identity };
    let (device, module) = context.router.call(read).await?;
    let modules: Vec<_> = module.iter().map(module_json).collect();
    Ok(reply(&[device_json(&device)], &modules, None))
}

fn page_reply(page: &ScopeIdentities, link: Option<String>) -> Reply {
    let devices: Vec<_> = page.devices.iter().map(device_json).collect();
    let modules: Vec<_> = page.modules.iter().map(module_json).collect();
    reply(&devices, &modules, link)
}

/// `$edgeHub` requires all three members.
fn reply(devices: &[Value], modules: &[Value], link: Option<String>) -> Reply {
    json_reply(&json!({"devices": devices, "modules": modules, "continuationLink": link}))
}

fn device_json(device: &DeviceIdentity) -> Value {
    json!({
        "deviceId": device.id.as_str(),
        "generationId": device.generation,
        "status": device.status.as_str(),
        "capabilities": {"iotEdge": device.iot_edge},
        "authentication": Credentials::from(&device.authentication),
        "deviceScope": device.device_scope,
        "parentScopes": device.parent_scopes,
    })
}

fn module_json(module: &ModuleIdentity) -> Value {
    json!({
        "moduleId": module.id.as_str(),
        "deviceId": module.device.as_str(),
        "generationId": module.generation,
        "authentication": Credentials::from(&module.authentication),
    })
}

/// Returns a decoded query parameter.
fn parameter(head: &Parts, name: &str) -> Option<String> {
    let value = query_string::find(head.uri.query()?, name)?;
    Some(percent::decode(value).into_owned())
}
