//! `/keys`: the keys of the hub and their renewal [choice: Azure IoT Hub renews only the keys of policies and devices].
//! Requires a policy with all permissions. `docs/operations/keys.md` describes the steps.

use std::collections::BTreeSet;

use ironhub_api::replies::keys::KeyList;
use ironhub_api::requests::configurations::{CountConfiguration, ListConfigurations};
use ironhub_api::requests::nodes::GetKeyUse;
use ironhub_api::requests::registry::{CountRegistry, RunQuery};
use ironhub_api::views::{QueryPage, QueryRow};
use ironhub_domain::HubError;
use ironhub_domain::configuration::Content;
use ironhub_domain::console::Role;
use ironhub_domain::ids::NodeId;
use ironhub_domain::time::UnixMs;
use serde_json::Value;

use super::cluster::{ClusterControl, number};
use super::queries::{continuation, page_rows, reply};
use super::request::{parameter, typed_reply};
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, List, OBJECT, OWNER, Operation, Path, Subject,
};
use crate::frontends::http::{HttpContext, audit};
use crate::links::NodeReplies;

/// A key that all nodes share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HubKey {
    /// Admits new nodes.
    JoinToken,
    /// Signs the certificates of the nodes.
    NodeAuthority,
    /// Signs the server certificates for clients.
    HubAuthority,
    /// Signs access to the hub's own storage.
    Storage,
    /// Signs the certificates that the hub issues to devices.
    DeviceAuthority,
}

impl HubKey {
    pub const ALL: [Self; 5] = [
        Self::JoinToken,
        Self::NodeAuthority,
        Self::HubAuthority,
        Self::Storage,
        Self::DeviceAuthority,
    ];

    /// The name in commands and paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::JoinToken => "join-token",
            Self::NodeAuthority => "node-ca",
            Self::HubAuthority => "hub-ca",
            Self::Storage => "storage",
            Self::DeviceAuthority => "device-ca",
        }
    }
}

/// A step of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// Create a new key. The old one stays valid.
    Renew,
    /// Use the new authority for the server certificate.
    Switch,
    /// The same, although the hub has devices that may not trust it.
    ForceSwitch,
    /// Use the old one again.
    SwitchBack,
    /// Make the old key invalid.
    End,
    /// The same, even if nodes or devices may still need it.
    ForceEnd,
}

const STEPS: [(&str, KeyStep); 6] = [
    ("renew", KeyStep::Renew),
    ("switch", KeyStep::Switch),
    ("force-switch", KeyStep::ForceSwitch),
    ("switch-back", KeyStep::SwitchBack),
    ("end", KeyStep::End),
    ("force-end", KeyStep::ForceEnd),
];

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("keys"));

/// The operations on keys.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["keys"], "list_keys", ACCESS, |call| Box::pin(list(call)))
        .at_leader()
        .role(Role::Owner)
        .doc(
            "List the keys and certificates of the hub with their ages, without their secrets",
            OBJECT,
        ),
    Operation::new("POST", &["keys/{}/{}"], "renew_key", ACCESS, |call| Box::pin(change(call)))
        .at_leader()
        .doc("Renew a key, or end the old one", OBJECT)
        .changes(Subject::Hub, "Took the step {} of a key renewal"),
    Operation::new("POST", &["keys/lock-out"], "lock_out_nodes", ACCESS, |call| {
        Box::pin(lock_out(call))
    })
    .at_leader()
    .doc("Lock out all nodes except some, and replace the join token and node-ca", OBJECT)
    .query(&[("keep", "Text")])
    .changes(Subject::Hub, "Locked out nodes, and replaced their keys"),
    Operation::new("GET", &["keys/hub-ca/devices"], "list_unverified_devices", ACCESS, |call| {
        Box::pin(devices(call))
    })
    .doc(
        "List devices that have not accepted the new certificate authority yet",
        &[(200, List("Anything"))],
    ),
];
/// Selects the columns of [`list_unverified`].
const DEVICES: &str = "SELECT deviceId, connectionState, lastActivityTime FROM devices";
const PAGE_ROWS: usize = 1000;
/// Counting ends here, so that a large fleet gets its refusal before the request times out.
const COUNT_MAX: usize = 10_000;

fn cluster<'a>(call: &Call<'a>) -> Result<&'a dyn ClusterControl, HttpError> {
    call.context.cluster.as_deref().ok_or(HttpError::NotSupported("keys"))
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    typed_reply(&state(call.context, cluster(&call)?).await?)
}

/// Adds the facts that only the running hub has.
async fn state(context: &HttpContext, cluster: &dyn ClusterControl) -> Result<KeyList, HttpError> {
    let mut keys = cluster.list_keys().await?;
    let NodeReplies { replies, missing } =
        context.router.call_nodes(|node| GetKeyUse { node, devices: Vec::new() }).await;
    for key in &mut keys {
        if let Some(old) = key.old.as_mut().filter(|_| key.name == HubKey::Storage.name()) {
            old.last_used = replies.values().filter_map(|node| node.old_storage_key).max();
        }
        if key.switched == Some(true) {
            let refusals = key.refusals.get_or_insert_default();
            for (address, attempts) in replies.values().flat_map(|node| &node.refusals) {
                *refusals.entry(address.clone()).or_default() += attempts;
            }
        }
    }
    Ok(KeyList { keys, locked_out: None, missing_nodes: missing })
}

/// `POST /keys/{key}/{step}`: returns when the change is stored for all nodes.
async fn change(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let key = HubKey::ALL.into_iter().find(|key| key.name() == call.id());
    let step = STEPS.into_iter().find(|(name, _)| *name == call.name()).map(|(_, step)| step);
    let (Some(key), Some(step)) = (key, step) else {
        let key = call.id();
        let step = call.name();
        return Err(
            HubError::InvalidArgument(format!("no key {key:?} with the step {step:?}")).into()
        );
    };
    if key == HubKey::HubAuthority && !call.context.makes_certificates {
        let why = "the server certificate comes from the files of tls.cert and tls.key. Replace them; the hub reads them again";
        return Err(HubError::InvalidArgument(why.into()).into());
    }
    check_devices(call.context, cluster, key, step).await?;
    cluster.change_key(key, step).await?;
    if key == HubKey::DeviceAuthority {
        call.context.router.change_device_authority(step == KeyStep::Renew).await?;
    }
    if let (HubKey::Storage, Some(storage)) = (key, &call.context.blob) {
        let changed = match step {
            KeyStep::Renew => storage.endpoint().renew_key(true).await,
            _ => storage.endpoint().end_old_key().await,
        };
        changed.map_err(|error| HubError::Internal(format!("renewing the key: {error}")))?;
    }
    share_files(call.context, cluster).await?;
    let action = match step {
        KeyStep::Renew => "Renewed the key",
        KeyStep::Switch | KeyStep::ForceSwitch => "Switched to the new key",
        KeyStep::SwitchBack => "Switched back to the old key",
        KeyStep::End | KeyStep::ForceEnd => "Ended the old key",
    };
    Ok(audit::describe(
        &format!("{action} {}", key.name()),
        typed_reply(&state(call.context, cluster).await?)?,
    ))
}

/// Refuses a step that can cut off devices, unless it is forced.
async fn check_devices(
    context: &HttpContext,
    cluster: &dyn ClusterControl,
    key: HubKey,
    step: KeyStep,
) -> Result<(), HubError> {
    let keys = cluster.list_keys().await?;
    let Some(state) = keys.iter().find(|state| state.name == key.name() && state.old.is_some())
    else {
        return Ok(());
    };
    match (key, step, state.switched == Some(true)) {
        (HubKey::HubAuthority, KeyStep::Switch, false) => check_switch(context).await,
        (HubKey::HubAuthority, KeyStep::End, true) => check_unverified(context).await,
        (HubKey::Storage, KeyStep::End, _) => check_signed_urls(context, state.created).await,
        _ => Ok(()),
    }
}

/// `POST /keys/lock-out?keep=1,2`: returns when no node that is kept accepts the old keys.
async fn lock_out(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let keep = parameter(call.head, "keep").unwrap_or_default();
    let keep = keep.split(',').map(|node| number("each node in keep", node));
    let keep = Vec::from_iter(keep.collect::<Result<BTreeSet<NodeId>, _>>()?);
    let locked_out = Some(cluster.lock_out(&keep).await?);
    share_files(call.context, cluster).await?;
    typed_reply(&KeyList { locked_out, ..state(call.context, cluster).await? })
}

/// Returns when all nodes use the changed keys and certificates in the data directory of this one.
pub(super) async fn share_files(
    context: &HttpContext,
    cluster: &dyn ClusterControl,
) -> Result<(), HubError> {
    // The connection strings in hub.env depend on the storage key.
    context.router.credentials_changed();
    context.router.load_own_files().await?;
    cluster.share_files().await?;
    context.router.spread_facts().await
}

/// `GET /keys/hub-ca/devices`: a page of all devices without those that have logged in since the switch.
async fn devices(call: Call<'_>) -> Result<Reply, HttpError> {
    cluster(&call)?;
    let headers = &call.head.headers;
    let continuation = continuation(headers)?.map(str::to_owned);
    Ok(reply(list_unverified(call.context, page_rows(headers)?, continuation).await?))
}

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
        "all URLs that the old storage key has signed would end, and these rollouts contain signed URLs: {}. Renew the key \
         with `ironhub key renew storage` and replace them with new rollouts before you end it, or use --force",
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
