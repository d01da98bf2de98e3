//! Replies that combine several records, and credentials.

use std::borrow::Cow;
use std::sync::Arc;

use ironhub_domain::auth::SimilarIds;
use ironhub_domain::auth::{CredentialMark, PeerCertificate};
use ironhub_domain::c2d::LockToken;
use ironhub_domain::device::{DeviceIdentity, GroupTag, ModuleIdentity, StoredSession};
use ironhub_domain::device_log::Client;
use ironhub_domain::edge::ScopePosition;
use ironhub_domain::event::AuthMethod;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::job::{DeviceJob, JobId};
use ironhub_domain::notice::Notice;
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::{Object, Twin};

/// The credentials of a client.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// The SAS token as text.
    pub token: Option<String>,
    /// The client certificate of the TLS connection.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// The connection on which they arrived. With it, a refusal is written to the device log.
    pub client: Option<Client>,
    /// Set by the leader of the device, before its actor checks the token.
    pub similar_ids: SimilarIds,
}
message!(Credentials { 1 token, 2 certificate, 3 client } skip { similar_ids });

impl Credentials {
    /// Credentials that consist of a token only.
    pub fn token(token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..Self::default() }
    }
}

/// The result of a successful login.
#[derive(Clone, Debug)]
pub struct Connected {
    /// The authentication method.
    pub auth: AuthMethod,
    /// The verified credential, which can be checked again later.
    pub credential: CredentialMark,
    /// When the token expires, or `None` for other credentials.
    pub token_expires: Option<UnixMs>,
    /// The stored session that was resumed.
    pub resumed: Option<StoredSession>,
    /// The `$edgeHub` to which the credential belongs, if a gateway connects the identity.
    pub gateway: Option<Box<IdentityId>>,
    /// The enrollment group that has created the device.
    pub group: Option<GroupTag>,
}
message!(Connected { 1 auth, 2 credential, 3 token_expires, 4 resumed, 5 gateway, 6 group });

/// The login of an adapter of the gateway API as an edge device. The adapter may connect the identities below this device
/// without their credentials.
#[derive(Clone, Debug)]
pub struct EdgeDeviceLogin {
    /// The edge device.
    pub device: DeviceId,
    /// The verified credential, which can be checked again later.
    pub credential: CredentialMark,
    /// When the token of the adapter expires, or `None` for a certificate.
    pub expires: Option<UnixMs>,
}
message!(EdgeDeviceLogin { 1 device, 2 credential, 3 expires });

/// A device and its presence.
#[derive(Clone, Debug)]
pub struct DeviceView {
    /// The registered identity.
    pub identity: DeviceIdentity,
    /// Whether the device has a live session.
    pub connected: bool,
    /// Time of the last message or connect, or 0.
    pub last_activity: UnixMs,
    /// Time of the last connect or disconnect, or 0.
    pub connection_updated: UnixMs,
    /// Number of messages in its C2D queue.
    pub c2d_count: u32,
}
message!(DeviceView {
    1 identity, 2 connected, 3 last_activity, 4 connection_updated, 5 c2d_count
});

/// A module and its presence.
#[derive(Clone, Debug)]
pub struct ModuleView {
    /// The registered identity.
    pub identity: ModuleIdentity,
    /// Whether the module has a live session.
    pub connected: bool,
    /// Time of the last message or connect, or 0.
    pub last_activity: UnixMs,
    /// Time of the last connect or disconnect, or 0.
    pub connection_updated: UnixMs,
    /// Number of messages in its C2D queue.
    pub c2d_count: u32,
}
message!(ModuleView {
    1 identity, 2 connected, 3 last_activity, 4 connection_updated, 5 c2d_count
});

/// A twin with the other fields of its document, for services.
#[derive(Clone, Debug)]
pub struct TwinView {
    /// The device with its presence. For the twin of a module, the presence is that of the module.
    pub device: DeviceView,
    /// The module, for the twin of a module.
    pub module: Option<ModuleIdentity>,
    /// The twin.
    pub twin: Twin,
    /// Number of messages in the C2D queue of the identity.
    pub c2d_count: u32,
    /// The model id that the client announced.
    pub model_id: Option<String>,
}
message!(TwinView { 1 device, 2 module, 3 twin, 4 c2d_count, 5 model_id });

/// Notifications that a service receives together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoticeBatch {
    /// Identifies the delivery.
    pub lock: LockToken,
    /// Number of previous deliveries.
    pub delivery_count: u32,
    /// Up to 64 feedback records, or one file upload notification.
    pub notices: Vec<Notice>,
}
message!(NoticeBatch { 1 lock, 2 delivery_count, 3 notices });

/// One page of a query result.
#[derive(Clone, Debug)]
pub struct QueryPage {
    /// The type of the rows: `Twin`, `DeviceJob` or `Raw`.
    pub item_type: Cow<'static, str>,
    /// The rows.
    pub rows: Vec<QueryRow>,
    /// The token for the next page, or `None` for the last page.
    pub continuation: Option<String>,
}
message!(QueryPage { 1 item_type, 2 rows, 3 continuation });
through!(Cow<'static, str>, String, |text| text.clone().into_owned(), |text| Ok(Cow::Owned(text)));

/// A row of a query result.
#[derive(Clone, Debug)]
pub enum QueryRow {
    /// A complete twin.
    Twin(Box<TwinView>),
    /// A row of `devices.jobs`.
    Job(Box<DeviceJob>),
    /// The columns that the query selects, for a row or a group.
    Columns(Object),
}
choice!(QueryRow { 1 Twin(view), 2 Job(row), 3 Columns(columns) });

/// The number of identities in a partition, or in the hub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegistryCounts {
    /// All devices.
    pub devices: u64,
    /// Disabled devices.
    pub disabled: u64,
    /// Devices whose record says that they are connected.
    pub connected: u64,
}
message!(RegistryCounts { 1 devices, 2 disabled, 3 connected });

/// Some of the identities in the scope of an edge device.
#[derive(Clone, Debug)]
pub struct ScopeIdentities {
    /// The devices.
    pub devices: Vec<DeviceIdentity>,
    /// The modules.
    pub modules: Vec<ModuleIdentity>,
    /// Start of the next page; `None` after the last one.
    pub next: Option<ScopePosition>,
}
message!(ScopeIdentities { 1 devices, 2 modules, 3 next });
message!(ScopePosition { 1 part, 2 after });

/// An identity of the registry. The twin is omitted if it was never changed.
#[derive(Clone, Debug, PartialEq)]
pub enum RegistryEntry {
    /// A device.
    Device {
        /// The registered identity.
        identity: DeviceIdentity,
        /// Its twin.
        twin: Option<Twin>,
    },
    /// A module of the previous device.
    Module {
        /// The registered identity.
        identity: ModuleIdentity,
        /// Its twin.
        twin: Option<Twin>,
    },
}
choice!(RegistryEntry { 1 Device { 1 identity, 2 twin }, 2 Module { 1 identity, 2 twin } });

/// Some devices of a partition, each followed by its modules.
#[derive(Clone, Debug, Default)]
pub struct RegistryEntries {
    /// The identities.
    pub entries: Vec<RegistryEntry>,
    /// The last device, or `None` if there are no more.
    pub last: Option<DeviceId>,
}
message!(RegistryEntries { 1 entries, 2 last });

/// The position of a scan for targets: the partition, and the last row that was read. It remains valid after a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// A device partition.
    pub partition: PartitionId,
    /// The last row that was read; `None` before the first.
    pub after: Option<RowKey>,
}
message!(Cursor { 1 partition, 2 after });

impl Default for Cursor {
    fn default() -> Self {
        Self { partition: PartitionId::Device(0), after: None }
    }
}

/// The position of a row in its partition. Rows are sorted by their keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowKey {
    /// The job, for rows of `devices.jobs`.
    pub job: Option<JobId>,
    /// The device or module.
    pub identity: IdentityId,
}
message!(RowKey { 1 job, 2 identity });

impl From<IdentityId> for RowKey {
    fn from(identity: IdentityId) -> Self {
        Self { job: None, identity }
    }
}
