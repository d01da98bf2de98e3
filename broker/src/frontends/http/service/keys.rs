//! `/keys`: the keys of the hub and their renewal [choice: Azure IoT Hub renews only the keys of policies and devices].
//! Requires a policy with all permissions. `docs/operations/keys.md` describes the steps.

use std::collections::{BTreeMap, BTreeSet};

use ironhub_api::requests::nodes::GetKeyUse;
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::cluster::{ClusterCommand, ClusterControl, number};
use super::key_users;
use super::queries::{continuation, page_rows, reply};
use super::request::{json_reply, parameter};
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, List, OBJECT, OWNER, Operation, Path, Subject,
};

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
    Operation::new("GET", &["keys"], "list_keys", ACCESS, |it| Box::pin(list(it)))
        .at_leader()
        .doc("List the keys of the hub with their ages", OBJECT),
    Operation::new("POST", &["keys/{}/{}"], "renew_key", ACCESS, |it| Box::pin(change(it)))
        .at_leader()
        .doc("Renew a key, or end the old one", OBJECT)
        .changes(Subject::Hub),
    Operation::new("POST", &["keys/lock-out"], "lock_out_nodes", ACCESS, |it| {
        Box::pin(lock_out(it))
    })
    .at_leader()
    .doc("Lock out all nodes except some, and replace the join token and node-ca", OBJECT)
    .query(&[("keep", "Text")])
    .changes(Subject::Hub),
    Operation::new("GET", &["keys/hub-ca/devices"], "list_unverified_devices", ACCESS, |it| {
        Box::pin(devices(it))
    })
    .doc(
        "List devices that have not accepted the new certificate authority yet",
        &[(200, List("Anything"))],
    ),
];

fn cluster<'a>(call: &Call<'a>) -> Result<&'a dyn ClusterControl, HttpError> {
    call.context.cluster.as_deref().ok_or(HttpError::NotSupported("keys"))
}

async fn list(call: Call<'_>) -> Result<Reply, HttpError> {
    Ok(json_reply(&state(call.context, cluster(&call)?).await?))
}

/// Adds the facts that only the running hub has.
async fn state(context: &HttpContext, cluster: &dyn ClusterControl) -> Result<Value, HttpError> {
    let mut state = cluster.carry_out(ClusterCommand::ListKeys).await?;
    let nodes = context.router.call_nodes(|node| GetKeyUse { node, devices: Vec::new() }).await;
    for key in state["keys"].as_array_mut().into_iter().flatten() {
        if key["name"] == HubKey::Storage.name() && key["old"].is_object() {
            let used = nodes.iter().filter_map(|node| node.old_storage_key).max();
            key["old"]["lastUsed"] = json!(used.map(|time| time.iso8601()));
        }
        if key["switched"] == true {
            let mut refusals = BTreeMap::<&str, u64>::new();
            for (address, attempts) in nodes.iter().flat_map(|node| &node.refusals) {
                *refusals.entry(address).or_default() += attempts;
            }
            key["refusals"] = json!(refusals);
        }
    }
    Ok(state)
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
    cluster.carry_out(ClusterCommand::ChangeKey { key, step }).await?;
    if key == HubKey::DeviceAuthority {
        call.context.router.leader().change_device_authority(step == KeyStep::Renew).await?;
    }
    if let (HubKey::Storage, Some(storage)) = (key, &call.context.blob) {
        let changed = match step {
            KeyStep::Renew => storage.endpoint().renew_key(true).await,
            _ => storage.endpoint().end_old_key().await,
        };
        changed.map_err(|error| HubError::Internal(format!("renewing the key: {error}")))?;
    }
    share_files(call.context, cluster).await?;
    Ok(json_reply(&state(call.context, cluster).await?))
}

/// Refuses a step that can cut off devices, unless it is forced.
async fn check_devices(
    context: &HttpContext,
    cluster: &dyn ClusterControl,
    key: HubKey,
    step: KeyStep,
) -> Result<(), HubError> {
    let keys = cluster.carry_out(ClusterCommand::ListKeys).await?;
    let mut keys = keys["keys"].as_array().into_iter().flatten();
    let Some(state) = keys.find(|it| it["name"] == key.name() && it["old"].is_object()) else {
        return Ok(());
    };
    match (key, step, state["switched"] == true) {
        (HubKey::HubAuthority, KeyStep::Switch, false) => key_users::check_switch(context).await,
        (HubKey::HubAuthority, KeyStep::End, true) => key_users::check_unverified(context).await,
        (HubKey::Storage, KeyStep::End, _) => {
            let renewed = state["created"].as_str().and_then(UnixMs::parse_iso8601);
            key_users::check_signed_urls(context, renewed).await
        }
        _ => Ok(()),
    }
}

/// `POST /keys/lock-out?keep=1,2`: returns when no node that is kept accepts the old keys.
async fn lock_out(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let keep = parameter(call.head, "keep").unwrap_or_default();
    let keep = keep.split(',').map(|node| number("each node in keep", node));
    let keep = keep.collect::<Result<BTreeSet<u64>, _>>()?.into_iter().collect();
    let lost = cluster.carry_out(ClusterCommand::LockOut { keep }).await?;
    share_files(call.context, cluster).await?;
    let mut state = state(call.context, cluster).await?;
    state["lockedOut"] = lost;
    Ok(json_reply(&state))
}

/// Returns when all nodes use the changed keys and certificates in the data directory of this one.
pub(super) async fn share_files(
    context: &HttpContext,
    cluster: &dyn ClusterControl,
) -> Result<(), HubError> {
    // The connection strings in hub.env depend on the storage key.
    context.router.leader().credentials_changed();
    context.router.leader().load_own_files().await?;
    cluster.carry_out(ClusterCommand::ShareFiles).await?;
    context.router.leader().spread_facts().await
}

/// `GET /keys/hub-ca/devices`: a page of all devices without those that have logged in since the switch.
async fn devices(call: Call<'_>) -> Result<Reply, HttpError> {
    cluster(&call)?;
    let headers = &call.head.headers;
    let continuation = continuation(headers)?.map(str::to_owned);
    Ok(reply(key_users::list_unverified(call.context, page_rows(headers)?, continuation).await?))
}
