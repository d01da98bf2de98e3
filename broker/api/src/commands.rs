//! The replicated commands. The first byte is the kind, which is the number of the variant, and the rest is its content.

use std::ops::RangeInclusive;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::blob::{BlobAction, BlobChange};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{
    Command, EnqueueC2d, IdentityPut, JobCommand, PatchReported, PutWithTwin, UpdateTwin,
};
use ironhub_domain::time::{RunningMs, UnixMs};
use ironhub_domain::topics::{Retained, RouteChange, Serial};

use crate::wire::{BUFFER_BYTES, Choice, Inline, Packed, Payload, Required};

/// The kind of a batch of events for the built-in endpoint. It is not a [`Command`].
pub const APPEND_EVENTS: u8 = 0x01;
/// The kind of a command with its events, or of events for several event logs.
pub const BUNDLE: u8 = 0x03;
/// The kinds of the variants of [`SplitStep`].
pub const SPLIT_STEPS: RangeInclusive<u8> = 0x70..=0x73;
/// The kinds of the variants of [`TopicCommand`].
pub const TOPIC_COMMANDS: RangeInclusive<u8> = 0x78..=0x7c;
const BLOB: u8 = 0x60;
/// A [`Command::Blob`] that deletes a blob, its uncommitted blocks, or a container.
const DELETE_BLOB: u8 = 0x61;
const PUT_DOCUMENT: u8 = 0x18;
/// A [`Command::PutDocument`] that a nearly full disk must accept. Without the running time in the list of nodes, no data expires.
/// Without the layout, a split cannot end. Without their groups, Kafka consumers cannot read the events before these expire.
/// Unread events are deleted only after their loss is stored.
const PUT_ESSENTIAL_DOCUMENT: u8 = 0x62;

choice!(Command {
    0x02 TrimEvents(..mark),
    0x04 DeleteStream(stream),
    0x05 MoveCursor { 1 stream, 2 sequence },
    0x06 SetEventTime { 1 stream, 2 time },
    0x07 StartStream { 1 stream, 2 time },
    0x08 PutDevice(..put),
    0x09 DeleteDevice { 1 id, 2 precondition },
    0x0a SkipEventNumbers { 1 stream, 2 time },
    0x0b SkipNoticeNumbers { 1 time },
    0x10 PutHub(..hub),
    0x11 PutPolicies(..policies),
    0x12 PutConsumerGroup(..group),
    0x13 DeleteConsumerGroup(name),
    0x14 PutAuthority { 1 authority as Required, 2 precondition },
    0x15 DeleteAuthority { 1 name, 2 precondition },
    0x16 PutPolicy { 1 policy as Inline, 4 before },
    0x17 DeletePolicy(name),
    0x18 PutDocument { 1 kind, 2 document as Required, 3 mode as Inline },
    0x19 DeleteDocument { 1 kind, 2 id, 3 precondition },
    0x1a SetIndexedTags(paths),
    0x20 UpdateTwin(..update),
    0x21 PatchReported(..patch),
    0x22 MarkDesiredSeen { 1 identity, 2 version },
    0x23 SkipIdentityNumbers { 1 identity, 2 time },
    0x24 NoteUnconfirmed { 1 identity, 2 unconfirmed as Required },
    0x28 UpdatePresence { 1 identity, 2 presence as Required },
    0x29 NoteTroubles(troubles),
    0x2a ExpireTroubles { 1 identities, 2 now },
    0x30 EnqueueC2d(..enqueue),
    0x31 LockC2d { 1 identity, 2 tokens, 3 holder, 4 now, 5 skip },
    0x32 SettleC2d { 1 identity, 2 lock, 3 settlement, 4 deliveries_max, 5 now },
    0x33 ReleaseC2d { 1 identity, 2 now, 3 delivery_policy, 4 keep },
    0x34 SweepC2d { 1 identity, 2 now, 3 delivery_policy },
    0x35 PurgeC2d { 1 identity, 2 now },
    0x38 PutSession { 1 identity, 2 session },
    0x39 OpenUpload { 1 device, 2 ticket as Required, 3 now },
    0x3a CloseUpload { 1 device, 2 correlation_id, 3 result as Inline, 4 notify, 5 now },
    0x3b DropNotices { 1 kind, 2 sequences as Packed },
    0x40 PutModule(..put),
    0x41 DeleteModule { 1 device, 2 module, 3 precondition },
    0x42 PutWithTwin(..put),
    // The variants of `JobCommand` are kinds themselves.
    0x50 Job(..command),
    0x60 Blob(..command),
});

choice!(JobCommand {
    0x50 Target { 1 job, 2 job_type, 3 identities, 4 now, 5 notes_generations },
    0x51 UpdateTwin { 1 job, 2 update as Required },
    0x52 UpdateDeviceJob { 1 job, 2 identity, 3 update as Inline, 5 now },
    0x53 UpdateRows { 1 job, 2 action, 3 after, 4 now },
});

choice!(IdentityPut { 1 Device(..put), 2 Module(..put) });
message!(PutWithTwin { 1 identity as Inline, 3 twin as Inline, 7 limits as Required });
message!(UpdateTwin {
    1 identity, 2 update as Inline, 4 precondition, 5 limits as Required, 6 now, 7 assigned
});
message!(PatchReported { 1 identity, 2 patch, 3 if_version, 4 limits as Required, 5 now, 6 number });
message!(EnqueueC2d { 1 identity, 2 message, 3 expires, 4 now });

/// A step of the split of a partition. It is not a [`Command`], because it handles records as bytes.
#[derive(Clone, Debug)]
pub enum SplitStep {
    /// In the child: replaces some records.
    Copy(RecordCopy),
    /// In the parent: gives up the devices of the child for good.
    Commit {
        /// The new modulus of the partition.
        modulus: u32,
    },
    /// In the parent: deletes records of these devices.
    Delete {
        /// The whole keys.
        keys: Vec<Bytes>,
    },
    /// In the parent: ends the deletion.
    Finish {
        /// Keys and values of the counters of the remaining records.
        counters: Vec<(Bytes, Bytes)>,
    },
}
choice!(SplitStep { 0x70 Copy(..copy), 0x71 Commit { 1 modulus }, 0x72 Delete { 1 keys }, 0x73 Finish { 1 counters } });

impl SplitStep {
    /// Encodes the step for the replicated log.
    pub fn encode(&self) -> Bytes {
        encode_variant(self.variant(), self)
    }

    /// Returns `None` if the command is damaged, or of another kind.
    pub fn decode(command: &Bytes) -> Option<Self> {
        let (&kind, content) = command.split_first()?;
        Self::read_variant(kind.into(), Payload::within(command, content))?.ok()
    }
}

/// Records for a new partition. The parts of one attempt can be repeated, and all but the last can arrive in any order.
#[derive(Clone, Debug)]
pub struct RecordCopy {
    /// Identifies the attempt: the term of the parent's leader.
    pub term: u64,
    /// The first key of the range that this part replaces, and the key after it. `None` in the last part, which has the counters.
    pub range: Option<(Bytes, Bytes)>,
    /// Keys and values.
    pub rows: Vec<(Bytes, Bytes)>,
}
message!(RecordCopy { 1 term, 2 range, 3 rows });

/// A change of the state of free topics. It is not a [`Command`], because it changes no fact and no device. Since version 0.2.
#[derive(Clone, Debug)]
pub enum TopicCommand {
    /// In a device partition: the commit of its shard. The values are encoded records, and `None` deletes one.
    Write {
        /// Of the type `TopicRow`.
        rows: Vec<(Serial, Option<Bytes>)>,
        /// Of the type `TopicMessage`.
        bodies: Vec<(Serial, Option<Bytes>)>,
    },
    /// In the system partition, like all that follow.
    ChangeRoutes(RouteChange),
    /// Stores retained messages. One without a payload deletes its topic.
    Retain {
        /// The partition of the publishers.
        source: PartitionId,
        /// With the serials of their envelopes, so that a repeated one replaces nothing.
        messages: Vec<(Serial, Retained)>,
    },
    /// Deletes retained messages.
    DeleteRetained {
        /// Their topics.
        topics: Vec<String>,
        /// Only those that have expired at this time.
        expired_at: Option<RunningMs>,
    },
    /// Lets the version of the routes jump as after a restore. A repetition changes nothing. Since version 0.3.
    SkipRouteVersions {
        /// The time of the loss.
        time: UnixMs,
    },
}

choice!(TopicCommand {
    0x78 Write { 1 rows, 2 bodies }, 0x79 ChangeRoutes(..change), 0x7a Retain { 1 source, 2 messages },
    0x7b DeleteRetained { 1 topics, 2 expired_at }, 0x7c SkipRouteVersions { 1 time }
});

impl TopicCommand {
    /// Encodes the command for the replicated log.
    pub fn encode(&self) -> Bytes {
        encode_variant(self.variant(), self)
    }

    /// `command` is a part of `buffer`. Returns `None` if it is damaged, or of another kind.
    pub fn decode(buffer: &Bytes, command: &[u8]) -> Option<Self> {
        let (&kind, content) = command.split_first()?;
        Self::read_variant(kind.into(), Payload::within(buffer, content))?.ok()
    }
}

/// Whether an encoded command deletes data, or permits a later command to do so, such as the cursor of delivered events.
pub fn frees_space(command: &[u8]) -> bool {
    // TrimEvents, DeleteStream, MoveCursor, DeleteDevice, DeleteDocument, SweepC2d, PurgeC2d, DeleteModule, and the steps of a parent.
    matches!(
        command.first(),
        Some(
            &(0x02 | 0x04 | 0x05 | 0x09 | 0x19 | 0x34 | 0x35 | 0x41 | 0x71
                ..=0x73 | DELETE_BLOB | PUT_ESSENTIAL_DOCUMENT)
        )
    )
}

/// Encodes a command for the replicated log.
pub fn encode(command: &Command) -> Bytes {
    match command {
        Command::Job(job) => encode_variant(job.variant(), job),
        Command::Blob(blob) if is_deletion(&blob.action) => {
            encode_variant(DELETE_BLOB.into(), command)
        }
        Command::PutDocument {
            kind:
                DocumentKind::Cluster
                | DocumentKind::Layout
                | DocumentKind::KafkaGroup
                | DocumentKind::Loss,
            ..
        } => encode_variant(PUT_ESSENTIAL_DOCUMENT.into(), command),
        _ => encode_variant(command.variant(), command),
    }
}

fn encode_variant(kind: u32, command: &impl Choice) -> Bytes {
    let mut out = Vec::with_capacity(BUFFER_BYTES);
    out.push(kind as u8);
    command.write_variant(&mut out);
    out.into()
}

fn is_deletion(action: &BlobAction) -> bool {
    matches!(
        action,
        BlobAction::Delete(_)
            | BlobAction::Clear
            | BlobAction::Blob { change: BlobChange::Delete(_) | BlobChange::DropBlocks(_), .. }
    )
}

/// Decodes the result of [`encode`]. Payloads in the command share `buffer`, of which `command` is a part.
///
/// An unknown or damaged command is [`HubError::Internal`]. Other errors refuse a command with an invalid id.
pub fn decode_within(buffer: &Bytes, command: &[u8]) -> Result<Command, HubError> {
    let (&kind, content) = command.split_first().ok_or_else(|| unreadable("empty"))?;
    let content = Payload::within(buffer, content);
    let command = match kind {
        0x50..=0x5f => {
            JobCommand::read_variant(kind.into(), content).map(|decoded| decoded.map(Command::Job))
        }
        DELETE_BLOB => Command::read_variant(BLOB.into(), content),
        PUT_ESSENTIAL_DOCUMENT => Command::read_variant(PUT_DOCUMENT.into(), content),
        _ => Command::read_variant(kind.into(), content),
    };
    let command = command.ok_or_else(|| unreadable(&format!("unknown kind {kind:#04x}")))?;
    command.map_err(|error| error.refusal().cloned().unwrap_or_else(|| unreadable(error.why())))
}

/// Like [`decode_within`], for a command with its own buffer.
pub fn decode(command: &Bytes) -> Result<Command, HubError> {
    decode_within(command, command)
}

fn unreadable(why: &str) -> HubError {
    HubError::Internal(format!("invalid command: {why}"))
}
