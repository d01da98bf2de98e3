//! The commands of a partition and their outcomes.

use crate::HubError;
use crate::auth::{Authority, Policy, PolicySet};
use crate::blob::{BlobCommand, BlobOutcome, BlobRefusal};
use crate::c2d::{C2dMessage, Delivery, DeliveryPolicy, Holder, LockToken, Settlement};
use crate::configuration::Assignments;
use crate::device::{DeviceIdentity, ModuleIdentity, Presence, StoredSession};
use crate::document::{Document, DocumentKind};
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::limits::TwinLimits;
use crate::notice::NoticeKind;
use crate::partition::event_log::{BatchPosition, Stream, TrimMark};
use crate::partition::hub::{ConsumerGroup, HubInfo};
use crate::partition::job_command::JobCommand;
use crate::registry::{IfMatch, PutDevice, PutMode, PutModule, TwinImport};
use crate::time::UnixMs;
use crate::twin::{Object, TwinChange, TwinUpdate};
use crate::upload::{UploadResult, UploadTicket};

/// A replicated change of the records. It contains all times and random values, because applying it must not depend on
/// anything else.
///
/// Batches of events are not commands: the state machine numbers them with
/// [`EventLog::append`](crate::partition::EventLog::append) without decoding them.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    PutDevice(Box<PutDevice>),
    /// Creates or updates an identity together with its twin. Changes nothing if one of the two fails.
    PutWithTwin(Box<PutWithTwin>),
    /// Deletes a device with its modules, twins, queues and jobs.
    DeleteDevice {
        id: DeviceId,
        precondition: IfMatch,
    },
    /// Deletes the oldest events of a log.
    TrimEvents(TrimMark),
    /// Deletes the log of an endpoint.
    DeleteStream(Stream),
    /// Lets the times of new events continue at an earlier time than that of the last event, because the clock was ahead.
    /// Proposed only if all nodes know it, because it is newer than the others.
    SetEventTime {
        stream: Stream,
        /// The right time.
        time: UnixMs,
    },
    /// Moves the cursor of a log: the position up to which its events were delivered to the endpoint.
    MoveCursor {
        stream: Stream,
        /// The first event that is not delivered.
        sequence: u64,
    },
    /// Stores the properties of a new hub in the system partition. Later commands have no effect.
    PutHub(HubInfo),
    /// Stores the policies of a new hub in the system partition. Later commands have no effect.
    PutPolicies(PolicySet),
    /// Creates or updates a shared access policy. Fails with `PreconditionFailed` if the policy has changed since the
    /// command was proposed.
    PutPolicy {
        policy: Policy,
        /// The policy when the command was proposed; `None` if it did not exist.
        before: Option<Policy>,
    },
    DeletePolicy(String),
    /// Creates or updates a document in the system partition.
    PutDocument {
        kind: DocumentKind,
        document: Document,
        /// Whether the document must exist or not.
        mode: PutMode,
    },
    /// Deletes a document in the system partition.
    DeleteDocument {
        kind: DocumentKind,
        id: String,
        precondition: IfMatch,
    },
    /// Updates the connection state of a device or module.
    UpdatePresence {
        identity: IdentityId,
        presence: Presence,
    },
    /// Sets the indexed tags, for example `location.building`. If they have changed, the partition builds the index
    /// again.
    SetIndexedTags(Vec<String>),
    /// Creates a consumer group if it does not exist.
    PutConsumerGroup(ConsumerGroup),
    DeleteConsumerGroup(String),
    PutAuthority {
        /// The new authority. If it exists, `created` is ignored.
        authority: Box<Authority>,
        precondition: IfMatch,
    },
    DeleteAuthority {
        name: String,
        precondition: IfMatch,
    },
    PutModule(Box<PutModule>),
    /// Deletes a module with its twin, queue and jobs.
    DeleteModule {
        device: DeviceId,
        module: ModuleId,
        precondition: IfMatch,
    },
    /// Changes the tags or the desired properties.
    UpdateTwin(Box<UpdateTwin>),
    PatchReported(Box<PatchReported>),
    /// Records that a device or module has received its desired properties.
    MarkDesiredSeen {
        identity: IdentityId,
        /// The `$version` that it has received.
        version: u64,
    },
    /// Creates, updates or deletes rows of a job.
    Job(JobCommand),
    /// Changes a container or a small blob of the hub's own storage.
    Blob(Box<BlobCommand>),
    EnqueueC2d(Box<EnqueueC2d>),
    /// Locks the oldest messages that are not locked.
    LockC2d {
        /// The owner of the queue.
        identity: IdentityId,
        /// New lock tokens. Their number is the maximum number of messages to lock.
        tokens: Vec<LockToken>,
        /// The owner of the locks.
        holder: Holder,
        now: UnixMs,
    },
    /// Completes, rejects or abandons a locked message.
    SettleC2d {
        /// The owner of the queue.
        identity: IdentityId,
        lock: LockToken,
        settlement: Settlement,
        /// An abandoned message is removed after this number of deliveries, 1 to 100.
        deliveries_max: u32,
        now: UnixMs,
    },
    /// Releases the locks of a session that has ended.
    ReleaseC2d {
        /// The owner of the queue.
        identity: IdentityId,
        /// Determines which deliveries are counted.
        delivery_policy: DeliveryPolicy,
        now: UnixMs,
    },
    /// Removes expired locks and messages.
    SweepC2d {
        /// The owner of the queue.
        identity: IdentityId,
        /// Determines which deliveries are counted.
        delivery_policy: DeliveryPolicy,
        now: UnixMs,
    },
    /// Removes all messages.
    PurgeC2d {
        /// The owner of the queue.
        identity: IdentityId,
        now: UnixMs,
    },
    /// Stores or deletes a persistent MQTT session.
    PutSession {
        identity: IdentityId,
        /// The session; `None` deletes it.
        session: Option<StoredSession>,
    },
    OpenUpload {
        device: DeviceId,
        ticket: UploadTicket,
        now: UnixMs,
    },
    CloseUpload {
        device: DeviceId,
        correlation_id: String,
        /// The result that the device reported.
        result: UploadResult,
        /// Whether to create a file upload notification.
        notify: bool,
        now: UnixMs,
    },
    /// Deletes notifications that a service has completed or that have expired.
    DropNotices {
        /// The queue of the notifications.
        kind: NoticeKind,
        sequences: Vec<u64>,
    },
}

/// Creates or updates an identity and its twin.
#[derive(Clone, Debug, PartialEq)]
pub struct PutWithTwin {
    pub identity: IdentityPut,
    /// The new twin. Its precondition applies only if the identity existed before.
    pub twin: TwinImport,
    pub limits: TwinLimits,
}

/// Creates or updates a device or a module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityPut {
    Device(PutDevice),
    Module(PutModule),
}

/// A change of the tags or desired properties.
#[derive(Clone, Debug, PartialEq)]
pub struct UpdateTwin {
    pub identity: IdentityId,
    pub update: TwinUpdate,
    /// The new state of all configurations. Only if configurations cause this change.
    pub assigned: Option<Assignments>,
    pub precondition: IfMatch,
    pub limits: TwinLimits,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PatchReported {
    pub identity: IdentityId,
    /// A JSON merge patch.
    pub patch: Object,
    /// The required `$version` of the reported properties.
    pub if_version: Option<u64>,
    pub limits: TwinLimits,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnqueueC2d {
    /// The receiver.
    pub identity: IdentityId,
    pub message: C2dMessage,
    /// The time at which the message expires: set by the sender, or the default TTL.
    pub expires: UnixMs,
    pub now: UnixMs,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The events were stored.
    Events(BatchPosition),
    Device(Box<DeviceIdentity>),
    /// The record was deleted.
    Deleted,
    Module(Box<ModuleIdentity>),
    DeviceWithTwin(Box<DeviceIdentity>, Box<TwinChange>),
    ModuleWithTwin(Box<ModuleIdentity>, Box<TwinChange>),
    Authority(Box<Authority>),
    Document(Document),
    Twin(Box<TwinChange>),
    /// The message is in the queue and has this sequence number.
    Enqueued(u64),
    /// The locked messages, the oldest first. There may be fewer than lock tokens.
    Locked(Vec<Delivery>),
    /// The number of changed or removed messages or rows.
    Affected(u32),
    /// Rows of a job were changed.
    JobRows {
        changed: u32,
        /// The last row that was processed; `None` if there are no more rows.
        last: Option<IdentityId>,
    },
    /// The result of a [`Command::Blob`].
    Blob(Result<BlobOutcome, BlobRefusal>),
    /// Success without a result.
    Done,
    /// A rule refused the command. Nothing has changed.
    Refused(HubError),
}
