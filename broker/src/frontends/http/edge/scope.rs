//! The scope of a gateway: identities with their keys, which `$edgeHub` needs to authenticate its clients.

use ironhub_api::replies::identities::Credentials;
use ironhub_api::requests::edge::{ReadScope, ReadScopeIdentity};
use ironhub_api::views::ScopeIdentities;
use ironhub_domain::HubError;
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity};
use ironhub_domain::edge::{EDGE_HUB, ScopePosition};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::version::ClusterVersion;
use ironhub_wire::mqtt::percent;
use serde_json::{Value, json};

use super::{gateway, read, target};
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::Call;
use crate::frontends::http::service::request::{json_reply, parameter};

/// Default page size, the same as in IoT Edge.
const PAGE_SIZE: usize = 10;

/// `POST …/devicesAndModulesInTargetDeviceScope`.
pub(super) async fn page(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let (size, from, auth_chain) = read(call.body, |body| {
        let size = body.read("pageSize", "must be an integer that is not negative")?;
        Ok((size, body.text("continuationLink")?, body.required_text("authChain")?))
    })
    .await?;
    let edge = target(&auth_chain)?;
    let (page, next) = read_page(&gateway, &edge, from.as_deref(), size, call.context).await?;
    Ok(page_reply(&page, next))
}

/// `GET …/devicesAndModulesInDeviceScope`. The continuation link is the path of the next request.
pub(super) async fn own_page(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let from = parameter(call.head, "continuationToken");
    let count = parameter(call.head, "deviceCount");
    let count = count
        .map(|count| count.parse())
        .transpose()
        .map_err(|_| HubError::InvalidArgument("deviceCount must be an integer".into()))?;
    let (page, next) =
        read_page(&gateway, &gateway.id, from.as_deref(), count, call.context).await?;
    let link = next.map(|next| {
        let mut device = String::new();
        let mut token = String::new();
        percent::encode(gateway.id.as_str(), &mut device);
        percent::encode(&next, &mut token);
        let count = count.unwrap_or(PAGE_SIZE);
        format!(
            "/devices/{device}/modules/{EDGE_HUB}/devicesAndModulesInDeviceScope\
             ?deviceCount={count}&continuationToken={token}&api-version=2018-08-30-preview"
        )
    });
    Ok(page_reply(&page, link))
}

/// Returns a page and the token of the next one: `PARTITIONS:POSITION`. A split between two pages would repeat the children that it moves.
async fn read_page(
    gateway: &DeviceIdentity,
    edge: &DeviceId,
    from: Option<&str>,
    size: Option<usize>,
    context: &HttpContext,
) -> Result<(ScopeIdentities, Option<String>), HttpError> {
    let router = &context.router;
    let from = from.filter(|from| !from.is_empty());
    // The tokens of version 0.2 have only the position.
    let (partitions, from) = from
        .and_then(|token| token.split_once(':'))
        .and_then(|(count, position)| Some((Some(count.parse::<u32>().ok()?), Some(position))))
        .unwrap_or((None, from));
    let from = from.map(ScopePosition::parse).transpose()?.unwrap_or_default();
    let entries_max = size.filter(|size| *size > 0).unwrap_or(PAGE_SIZE);
    let read = router.repeat_after_split(|| async {
        let layout = router.layout();
        layout.check_token(partitions.unwrap_or(layout.active))?;
        let (gateway, edge, from) = (gateway.clone(), edge.clone(), from.clone());
        let page = router.call(ReadScope { gateway, edge, from, entries_max }).await?;
        let next = page.next.as_ref().map(|next| match router.cluster_version() {
            version if version < ClusterVersion::V0_3 => next.to_string(),
            _ => format!("{}:{next}", layout.active),
        });
        Ok((page, next))
    });
    Ok(read.await?)
}

/// `POST …/getDeviceAndModuleOnBehalfOf`. The chain begins with the edge device to which the identity connected.
pub(super) async fn entry(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let (device, module, auth_chain) = read(call.body, |body| {
        let device = body.required_text("targetDeviceId")?;
        Ok((device, body.text("targetModuleId")?, body.required_text("authChain")?))
    })
    .await?;
    read_entry(&gateway, &target(&auth_chain)?, &device, module, call.context).await
}

/// `GET …/deviceAndModuleInDeviceScope`.
pub(super) async fn own_entry(call: Call<'_>) -> Result<Reply, HttpError> {
    let gateway = gateway(call.sender, call.context).await?;
    let device = parameter(call.head, "targetDeviceId").unwrap_or_default();
    let module = parameter(call.head, "targetModuleId");
    read_entry(&gateway, &gateway.id, &device, module, call.context).await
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
