//! The commands of a partition, and the rule that applies each of them.

use crate::auth::{Authority, Policy, PolicySet};
use crate::blob::{self, BlobCommand};
use crate::c2d::{DeliveryPolicy, Holder, LockToken, Settlement};
use crate::device::trouble::Trouble;
use crate::device::{Presence, StoredSession};
use crate::document::{Document, DocumentKind};
use crate::ids::{DeviceId, IdentityId, ModuleId};
use crate::notice::NoticeKind;
use crate::partition::apply::{
    ApplyResult, authorities, c2d, catch_refusal, devices, documents, hub, indexes, jobs, modules,
    policies, presence, put_with_twin, session_upload, streams, twins,
};
use crate::partition::event_log::{Stream, TrimMark};
use crate::partition::hub::{ConsumerGroup, HubInfo};
use crate::partition::job_command::JobCommand;
use crate::partition::outcome::Outcome;
use crate::partition::payloads::{EnqueueC2d, PatchReported, PutWithTwin, UpdateTwin};
use crate::partition::records::Records;
use crate::partition::restore::RestoreTime;
use crate::registry::{IfMatch, PutDevice, PutMode, PutModule};
use crate::time::{HubTime, UnixMs};
use crate::twin::Unconfirmed;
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
    /// Lets the numbers of a log that never had events start above those of all logs before `time`, as after a restore. Since version 0.3.
    StartStream {
        stream: Stream,
        time: UnixMs,
    },
    /// Lets the numbers of a log jump as after a restore at `time`. A repetition changes nothing. Since version 0.3.
    SkipEventNumbers {
        stream: Stream,
        time: UnixMs,
    },
    /// The same for feedback and file notifications.
    SkipNoticeNumbers {
        time: UnixMs,
    },
    /// The same for the versions and the ETag of a twin, and for its cloud-to-device messages.
    SkipIdentityNumbers {
        identity: IdentityId,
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
    /// Creates or updates a document.
    PutDocument {
        kind: DocumentKind,
        document: Document,
        /// Whether the document must exist or not.
        mode: PutMode,
    },
    /// Deletes a document.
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
    /// Stores the troubles of devices and modules. Since version 0.2.
    NoteTroubles(Vec<(IdentityId, Trouble)>),
    /// Ends those troubles of these identities that have expired. Since version 0.2.
    ExpireTroubles {
        identities: Vec<IdentityId>,
        now: UnixMs,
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
    /// Records that a session has ended without a proof that its missed changes have arrived. Since version 0.3.
    NoteUnconfirmed {
        identity: IdentityId,
        unconfirmed: Unconfirmed,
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
        /// Sequence numbers of messages that are held back.
        skip: Vec<u64>,
        /// The owner of the locks.
        holder: Holder,
        now: HubTime,
    },
    /// Completes, rejects or abandons a locked message.
    SettleC2d {
        /// The owner of the queue.
        identity: IdentityId,
        lock: LockToken,
        settlement: Settlement,
        /// An abandoned message is removed after this number of deliveries, 1 to 100.
        deliveries_max: u32,
        now: HubTime,
    },
    /// Releases the locks of sessions.
    ReleaseC2d {
        /// The owner of the queue.
        identity: IdentityId,
        /// Sequence numbers of messages that stay locked, because the live session has them.
        keep: Vec<u64>,
        /// Determines which deliveries are counted.
        delivery_policy: DeliveryPolicy,
        now: HubTime,
    },
    /// Removes expired locks and messages.
    SweepC2d {
        /// The owner of the queue.
        identity: IdentityId,
        /// Determines which deliveries are counted.
        delivery_policy: DeliveryPolicy,
        now: HubTime,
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

/// Applies a command. Deterministic: depends only on its arguments. An error means that the records cannot be read. If
/// a rule refuses the command, that is an outcome.
pub fn apply<R: Records>(command: Command, records: &mut R) -> Result<Outcome, R::Error> {
    Ok(catch_refusal(dispatch(command, records))?.unwrap_or_else(Outcome::Refused))
}

fn dispatch<R: Records>(command: Command, records: &mut R) -> ApplyResult<R> {
    match command {
        Command::PutDevice(put) => devices::put(&put, records).map(Outcome::Device),
        Command::PutWithTwin(put) => put_with_twin::put(*put, records),
        Command::DeleteDevice { id, precondition } => devices::delete(&id, &precondition, records),
        Command::TrimEvents(position) => Ok(streams::trim(position, records)),
        Command::DeleteStream(stream) => Ok(streams::delete(stream, records)),
        Command::SetEventTime { stream, time } => {
            let log = records.event_log(stream);
            log.last_enqueued = log.last_enqueued.min(time);
            Ok(Outcome::Done)
        }
        Command::StartStream { stream, time } => Ok(streams::start(stream, time, records)),
        Command::SkipEventNumbers { stream, time } => Ok(streams::skip(stream, time, records)),
        Command::SkipNoticeNumbers { time } => {
            records.skip_notice_numbers(RestoreTime(time))?;
            Ok(Outcome::Done)
        }
        Command::SkipIdentityNumbers { identity, time } => twins::skip(&identity, time, records),
        Command::MoveCursor { stream, sequence } => streams::move_cursor(stream, sequence, records),
        Command::PutHub(hub) => hub::put(&hub, records),
        Command::PutPolicies(policies) => hub::put_policies(&policies, records),
        Command::PutPolicy { policy, before } => policies::put(policy, before.as_ref(), records),
        Command::DeletePolicy(name) => policies::delete(&name, records),
        Command::PutDocument { kind, document, mode } => {
            documents::put(kind, document, &mode, records)
        }
        Command::DeleteDocument { kind, id, precondition } => {
            documents::delete(kind, &id, &precondition, records)
        }
        Command::UpdatePresence { identity, presence } => {
            presence::update(&identity, presence, records)
        }
        Command::NoteTroubles(troubles) => presence::note_troubles(troubles, records),
        Command::ExpireTroubles { identities, now } => {
            presence::expire_troubles(&identities, now, records)
        }
        Command::SetIndexedTags(paths) => indexes::set_indexed_tags(&paths, records),
        Command::PutConsumerGroup(group) => hub::put_consumer_group(group, records),
        Command::DeleteConsumerGroup(name) => hub::delete_consumer_group(&name, records),
        Command::PutAuthority { authority, precondition } => {
            authorities::put(*authority, &precondition, records)
        }
        Command::DeleteAuthority { name, precondition } => {
            authorities::delete(&name, &precondition, records)
        }
        Command::PutModule(put) => modules::put(&put, records).map(Outcome::Module),
        Command::DeleteModule { device, module, precondition } => {
            modules::delete(&device, &module, &precondition, records)
        }
        Command::UpdateTwin(update) => twins::update(*update, records),
        Command::PatchReported(patch) => twins::patch_reported(*patch, records),
        Command::MarkDesiredSeen { identity, version } => {
            twins::mark_desired_seen(&identity, version, records)
        }
        Command::NoteUnconfirmed { identity, unconfirmed } => {
            twins::note_unconfirmed(&identity, unconfirmed, records)
        }
        Command::Job(command) => jobs::apply(command, records),
        Command::Blob(command) => Ok(Outcome::Blob(blob::apply(*command, records.blobs())?)),
        Command::EnqueueC2d(enqueue) => c2d::enqueue(&enqueue, records),
        Command::LockC2d { identity, tokens, skip, holder, now } => {
            c2d::lock(&identity, &tokens, &skip, holder, now, records)
        }
        Command::SettleC2d { identity, lock, settlement, deliveries_max, now } => {
            c2d::settle(&identity, lock, settlement, deliveries_max, now, records)
        }
        Command::ReleaseC2d { identity, keep, delivery_policy, now } => {
            c2d::update_queue(&identity, now.clock, records, |queue| {
                queue.release(&keep, &delivery_policy, now)
            })
        }
        Command::SweepC2d { identity, delivery_policy, now } => {
            c2d::update_queue(&identity, now.clock, records, |queue| {
                queue.sweep(&delivery_policy, now)
            })
        }
        Command::PurgeC2d { identity, now } => {
            c2d::update_queue(&identity, now, records, |queue| (0, queue.purge()))
        }
        Command::PutSession { identity, session } => {
            session_upload::put_session(&identity, session.as_ref(), records)
        }
        Command::OpenUpload { device, ticket, now } => {
            session_upload::open(&device, ticket, now, records)
        }
        Command::CloseUpload { device, correlation_id, result, notify, now } => {
            session_upload::close(&device, &correlation_id, result, notify, now, records)
        }
        Command::DropNotices { kind, sequences } => {
            records.drop_notices(kind, &sequences)?;
            Ok(Outcome::Done)
        }
    }
}
