//! `/keys`: the keys of the hub and their renewal [choice: Azure IoT Hub renews only the keys of policies and devices].
//! Requires a policy with all permissions. `docs/KEYS.md` describes the steps.

use ironhub_api::requests::registry::RunQuery;
use ironhub_api::views::QueryRow;
use ironhub_domain::HubError;
use serde_json::{Value, json};

use super::cluster::{ClusterCommand, ClusterControl};
use super::queries::{continuation, page_rows, reply};
use super::request::json_reply;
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
}

impl HubKey {
    pub const ALL: [Self; 4] =
        [Self::JoinToken, Self::NodeAuthority, Self::HubAuthority, Self::Storage];

    /// The name in commands and paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::JoinToken => "join-token",
            Self::NodeAuthority => "node-ca",
            Self::HubAuthority => "hub-ca",
            Self::Storage => "storage",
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
    /// Use the old one again.
    SwitchBack,
    /// Make the old key invalid.
    End,
    /// The same, even if a node does not know the new one.
    ForceEnd,
}

const STEPS: [(&str, KeyStep); 5] = [
    ("renew", KeyStep::Renew),
    ("switch", KeyStep::Switch),
    ("switch-back", KeyStep::SwitchBack),
    ("end", KeyStep::End),
    ("force-end", KeyStep::ForceEnd),
];

/// Selects the columns of [`devices`].
const DEVICES: &str = "SELECT deviceId, connectionState, lastActivityTime FROM devices";

/// The credentials that all operations here need.
const ACCESS: Access = Access::Policy(OWNER, Path("keys"));

/// The operations on keys.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("GET", &["keys"], "list_keys", ACCESS, |it| Box::pin(list(it)))
        .doc("List the keys of the hub with their ages", OBJECT),
    Operation::new("POST", &["keys/{}/{}"], "renew_key", ACCESS, |it| Box::pin(change(it)))
        .doc("Renew a key, or end the old one", OBJECT)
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
    for key in state["keys"].as_array_mut().into_iter().flatten() {
        if key["name"] == HubKey::Storage.name() && key["old"].is_object() {
            let storage = context.blob.as_ref().map(|storage| storage.endpoint());
            let used = storage.and_then(|storage| storage.old_key_used());
            key["old"]["lastUsed"] = json!(used.map(|time| time.iso8601()));
        }
        if key["switched"] == true {
            key["refusals"] = json!(context.login.certificate_refusals());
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
    let certificates = call.context.certificates.as_ref();
    if key == HubKey::HubAuthority && certificates.is_none() {
        let why = "the server certificate comes from the files of tls.cert and tls.key. Replace them; the hub reads them again";
        return Err(HubError::InvalidArgument(why.into()).into());
    }
    cluster.carry_out(ClusterCommand::ChangeKey { key, step }).await?;
    match (key, certificates, &call.context.blob) {
        (HubKey::HubAuthority, Some(certificates), _) => {
            certificates.reload().await;
            if step != KeyStep::Renew {
                call.context.login.observe_certificate(step == KeyStep::Switch);
            }
        }
        (HubKey::Storage, _, Some(storage)) => {
            let changed = match step {
                KeyStep::Renew => storage.endpoint().renew_key(true).await,
                _ => storage.endpoint().end_old_key().await,
            };
            changed.map_err(|error| HubError::Internal(format!("renewing the key: {error}")))?;
            // The connection strings in hub.env depend on the key.
            call.context.router.leader().credentials_changed();
        }
        _ => {}
    }
    cluster.carry_out(ClusterCommand::ShareFiles).await?;
    Ok(json_reply(&state(call.context, cluster).await?))
}

/// `GET /keys/hub-ca/devices`: a page of all devices without those that have logged in since the switch.
async fn devices(call: Call<'_>) -> Result<Reply, HttpError> {
    cluster(&call)?;
    let headers = &call.head.headers;
    let continuation = continuation(headers)?.map(str::to_owned);
    let policy = String::new();
    let rows_max = page_rows(headers)?;
    let query = RunQuery { policy, text: DEVICES.into(), rows_max, continuation };
    let mut page = call.context.router.call(query).await?;
    let login = &call.context.login;
    page.rows.retain(|row| match row {
        QueryRow::Columns(columns) => {
            let device = columns.get("deviceId").and_then(Value::as_str);
            !device.is_some_and(|device| login.has_accepted_certificate(device))
        }
        _ => false,
    });
    Ok(reply(page))
}
