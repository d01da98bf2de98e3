//! `/keys`: the keys of the hub and their renewal [choice: Azure IoT Hub renews only the keys of policies and devices].
//! Requires a policy with all permissions. `docs/operations/keys.md` describes the steps.

use std::collections::BTreeSet;

use ironhub_api::replies::keys::KeyList;
use ironhub_api::requests::nodes::GetKeyUse;
use ironhub_domain::HubError;

use super::cluster::{ClusterControl, number};
use super::key_users;
use super::queries::{continuation, page_rows, reply};
use super::request::{parameter, typed_reply};
use crate::frontends::http::HttpContext;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{
    Access, Call, List, OBJECT, OWNER, Operation, Path, Subject,
};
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
        .doc("List the keys of the hub with their ages", OBJECT),
    Operation::new("POST", &["keys/{}/{}"], "renew_key", ACCESS, |call| Box::pin(change(call)))
        .at_leader()
        .doc("Renew a key, or end the old one", OBJECT)
        .changes(Subject::Hub),
    Operation::new("POST", &["keys/lock-out"], "lock_out_nodes", ACCESS, |call| {
        Box::pin(lock_out(call))
    })
    .at_leader()
    .doc("Lock out all nodes except some, and replace the join token and node-ca", OBJECT)
    .query(&[("keep", "Text")])
    .changes(Subject::Hub),
    Operation::new("GET", &["keys/hub-ca/devices"], "list_unverified_devices", ACCESS, |call| {
        Box::pin(devices(call))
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
    typed_reply(&state(call.context, cluster).await?)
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
        (HubKey::HubAuthority, KeyStep::Switch, false) => key_users::check_switch(context).await,
        (HubKey::HubAuthority, KeyStep::End, true) => key_users::check_unverified(context).await,
        (HubKey::Storage, KeyStep::End, _) => {
            key_users::check_signed_urls(context, state.created).await
        }
        _ => Ok(()),
    }
}

/// `POST /keys/lock-out?keep=1,2`: returns when no node that is kept accepts the old keys.
async fn lock_out(call: Call<'_>) -> Result<Reply, HttpError> {
    let cluster = cluster(&call)?;
    let keep = parameter(call.head, "keep").unwrap_or_default();
    let keep = keep.split(',').map(|node| number("each node in keep", node));
    let keep = Vec::from_iter(keep.collect::<Result<BTreeSet<u64>, _>>()?);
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
    Ok(reply(key_users::list_unverified(call.context, page_rows(headers)?, continuation).await?))
}
