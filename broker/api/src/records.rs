//! The records of a partition. The hub defines their keys in `partition/keys.rs`.

use bytes::Bytes;
use ironhub_domain::auth::{Authority, PolicySet};
use ironhub_domain::blob::{Blob, Container, FileRecord, Segment, StagedBlock, Staging, Usage};
use ironhub_domain::c2d::{C2dMessage, Queue};
use ironhub_domain::device::{DeviceIdentity, ModuleIdentity, Presence, StoredSession};
use ironhub_domain::document::Document;
use ironhub_domain::event::{D2cMessage, Origin};
use ironhub_domain::job::JobStatistics;
use ironhub_domain::notice::Notice;
use ironhub_domain::partition::{ConsumerGroup, EventLog, HubInfo, Stream};
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::{
    Retained, RetainedSummary, RetainedUsage, RouteState, Serial, TopicMessage, TopicRow,
};
use ironhub_domain::twin::Twin;
use ironhub_domain::upload::UploadTicket;

pub use crate::values::JobRow;
use crate::views::RegistryCounts;
use crate::wire::{BUFFER_BYTES, Format, Inline, Malformed, Payload, Plain, Schema};

/// A value that is stored on its own.
pub trait Record: Sized {
    /// The name in errors and in the schema.
    const NAME: &'static str;
    /// [`Inline`] if the record is this message, or [`Plain`] if it has the value in field 1.
    type Format: Format<Self>;

    /// Encodes the record.
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(BUFFER_BYTES);
        Self::Format::put(self, 1, &mut out);
        out
    }

    /// Decodes a `&[u8]`, or a `&Bytes` that payloads in the record then share.
    fn decode<'a>(bytes: impl Into<Payload<'a>>) -> Result<Self, Malformed> {
        bytes.into().with_fields(|fields| Self::Format::take(1, fields))
    }
}

macro_rules! records {
    ($($name:literal: $type:ty as $format:ident,)*) => {
        $(impl Record for $type {
            const NAME: &'static str = $name;
            type Format = $format;
        })*

        /// Adds all records to a schema.
        pub fn describe(schema: &mut Schema) {
            $(records!(@describe schema, $name, $type, $format);)*
        }

        /// Decodes the record with this name and encodes it again.
        #[cfg(test)]
        pub(crate) fn transcode(name: &str, bytes: &Bytes) -> Result<Vec<u8>, Malformed> {
            match name {
                $($name => <$type>::decode(bytes).map(|record| record.encode()),)*
                _ => Err(Malformed::new("unknown record")),
            }
        }
    };
    (@describe $schema:ident, $name:literal, $type:ty, Inline) => {
        $schema.add_root::<$type>($name)
    };
    (@describe $schema:ident, $name:literal, $type:ty, Plain) => {
        $schema.add_root_message($name, |message| <Plain as Format<$type>>::describe(1, "value", message))
    };
}

records! {
    "hub": HubInfo as Inline,
    "policies": PolicySet as Inline,
    "authorities": Vec<Authority> as Plain,
    "consumer groups": Vec<ConsumerGroup> as Plain,
    "document": Document as Inline,
    "count of documents": u64 as Plain,
    "event counters": EventLog as Inline,
    "cursor": DeliveryCursor as Inline,
    "origin of events": Origin as Inline,
    "event": D2cMessage as Inline,
    "identity": DeviceIdentity as Inline,
    "module": ModuleIdentity as Inline,
    "presence": Presence as Inline,
    "counts": RegistryCounts as Inline,
    "indexed tags": Vec<String> as Plain,
    "twin": Twin as Inline,
    "C2D queue": Queue as Inline,
    "C2D message": C2dMessage as Inline,
    "session": StoredSession as Inline,
    "uploads": Vec<UploadTicket> as Plain,
    "notice": Notice as Inline,
    "counters of notices": NoticeCounters as Inline,
    "job row": JobRow as Inline,
    "job counts": JobStatistics as Inline,
    "blob container": Container as Inline,
    "blob usage": Usage as Inline,
    "lease clock": UnixMs as Plain,
    "blob": Blob as Inline,
    "blob content": BlobContent as Inline,
    "uncommitted blocks": Staging as Inline,
    "uncommitted block": StagedBlock as Inline,
    "file": FileRecord as Inline,
    "state of splits": SplitState as Inline,
    "row of free topics": TopicRow as Inline,
    "queued message": TopicMessage as Inline,
    "state of routes": RouteState as Inline,
    "retained message": Retained as Inline,
    "summary of a retained message": RetainedSummary as Inline,
    "usage of retained messages": RetainedUsage as Inline,
    "position of retained messages": Serial as Plain,
}

/// The position up to which an event log was delivered to its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryCursor {
    /// The event log.
    pub stream: Stream,
    /// The first event that is not delivered.
    pub sequence: u64,
}
message!(DeliveryCursor { 1 stream, 2 sequence });

/// The progress of the splits in which a partition takes part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitState {
    /// As a child: the newest attempt to copy its records.
    pub copy_term: u64,
    /// As a child: this attempt is complete.
    pub is_copied: bool,
    /// As a parent: the modulus after its last split, or 0.
    pub modulus: u32,
    /// As a parent: it may still have records of the child.
    pub is_deleting: bool,
}
message!(SplitState { 1 copy_term, 2 is_copied, 3 modulus, 4 is_deleting });

/// The sequence numbers of one queue of notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoticeCounters {
    /// There are no older notices.
    pub first: u64,
    /// The number of the next notice.
    pub next: u64,
    /// The number of notices in the queue.
    pub count: u64,
}
message!(NoticeCounters { 1 first, 2 next, 3 count });

impl Default for NoticeCounters {
    fn default() -> Self {
        Self { first: 1, next: 1, count: 0 }
    }
}

/// The [`Content`](ironhub_domain::blob::Content) of a blob. An empty blob has no such record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobContent {
    /// The same as [`Blob::content_tag`].
    pub tag: String,
    /// The content of a small blob.
    pub content: Bytes,
    /// The files of any other blob.
    pub segments: Vec<Segment>,
}
message!(BlobContent { 1 tag, 2 content, 3 segments });
