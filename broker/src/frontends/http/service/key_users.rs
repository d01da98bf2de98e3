//! Finds the devices that a step of a key's renewal can cut off, and refuses the step with their number.

use std::collections::BTreeSet;

use ironhub_api::requests::configurations::{CountConfiguration, ListConfigurations};
use ironhub_api::requests::nodes::GetKeyUse;
use ironhub_api::requests::registry::{CountRegistry, RunQuery};
use ironhub_api::views::{QueryPage, QueryRow};
use ironhub_domain::HubError;
use ironhub_domain::configuration::Content;
use ironhub_domain::time::UnixMs;
use serde_json::Value;

use crate::frontends::http::HttpContext;

/// Selects the columns of [`list_unverified`].
const DEVICES: &str = "SELECT deviceId, connectionState, lastActivityTime FROM devices";

const PAGE_ROWS: usize = 1000;

/// Counting ends here, so that a large fleet gets its refusal before the request times out.
const COUNT_MAX: usize = 10_000;

/// Returns a page of all devices without those that have logged in since the switch of hub-ca.
pub(super) async fn list_unverified(
    context: &HttpContext,
    rows_max: usize,
    continuation: Option<String>,
) -> Result<QueryPage, HubError> {
    let query = RunQuery { policy: String::new(), text: DEVICES.into(), rows_max, continuation };
    let mut page = context.router.call(query).await?;
    let devices: Vec<String> = page.rows.iter().filter_map(device_id).map(str::to_owned).collect();
    let nodes =
        context.router.call_nodes(|node| GetKeyUse { node, devices: devices.clone() }).await;
    // The devices of a missing node stay in the list, so the old key is kept. `GET /keys` names that node.
    let accepted: BTreeSet<String> =
        nodes.replies.into_values().flat_map(|node| node.accepted).collect();
    page.rows.retain(|row| device_id(row).is_some_and(|device| !accepted.contains(device)));
    Ok(page)
}

fn device_id(row: &QueryRow) -> Option<&str> {
    let QueryRow::Columns(columns) = row else { return None };
    columns.get("deviceId")?.as_str()
}

/// Before the switch, the hub cannot know which devices have the new authority.
pub(super) async fn check_switch(context: &HttpContext) -> Result<(), HubError> {
    let devices = context.router.call(CountRegistry {}).await?.devices;
    if devices == 0 {
        return Ok(());
    }
    Err(HubError::InvalidArgument(format!(
        "the hub cannot tell which of its {devices} devices have the new ca.pem, and those without it could no longer connect. \
         When they have it, use --force; --back reverses the switch"
    )))
}

pub(super) async fn check_unverified(context: &HttpContext) -> Result<(), HubError> {
    let mut count = 0;
    let mut continuation = None;
    loop {
        let page = list_unverified(context, PAGE_ROWS, continuation).await?;
        count += page.rows.len();
        continuation = page.continuation;
        if continuation.is_none() || count >= COUNT_MAX {
            break;
        }
    }
    if count == 0 {
        return Ok(());
    }
    let bound = if continuation.is_some() { "at least " } else { "" };
    let total = context.router.call(CountRegistry {}).await?.devices;
    Err(HubError::InvalidArgument(format!(
        "{bound}{count} of {total} devices have not connected since the switch, and may trust only the old hub-ca. Without it, \
         you cannot switch back for them. `ironhub key devices` lists them; wait for them, or use --force"
    )))
}

/// Refuses to end the storage key while configurations have URLs that it may have signed: those that were created before it
/// was `renewed`, or all if it is the current key.
pub(super) async fn check_signed_urls(
    context: &HttpContext,
    renewed: Option<UnixMs>,
) -> Result<(), HubError> {
    let mut affected = Vec::new();
    for configuration in context.router.call(ListConfigurations {}).await?.iter() {
        let (Content::Device(content) | Content::Module(content) | Content::Modules(content)) =
            &configuration.content;
        if renewed.is_none_or(|renewed| configuration.created <= renewed)
            && content.values().any(has_signed_url)
        {
            let count = CountConfiguration { configuration: configuration.clone() };
            let twins = context.router.call(count).await?.targeted.unwrap_or(0);
            affected.push(format!("{} ({twins} twins)", configuration.id));
        }
    }
    if affected.is_empty() {
        return Ok(());
    }
    Err(HubError::InvalidArgument(format!(
        "all URLs that the old storage key has signed would end, and these configurations contain signed URLs: {}. Renew the key \
         with `ironhub key renew storage` and replace them with new configurations before you end it, or use --force",
        affected.join(", ")
    )))
}

/// The hub's storage can have several names, so only Azure's is excluded.
fn has_signed_url(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            (text.contains("?sig=") || text.contains("&sig="))
                && !text.contains(".core.windows.net/")
        }
        Value::Array(items) => items.iter().any(has_signed_url),
        Value::Object(members) => members.values().any(has_signed_url),
        _ => false,
    }
}
