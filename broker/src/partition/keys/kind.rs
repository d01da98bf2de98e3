//! The kinds of records. Each one needs a rule for the split of its partition, so only this file can define them.

use SplitRule::{Count, Keep, Move, Share};

/// The byte of a key that follows the partition. 0 belongs to the replication engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::partition) struct Kind(u8);

impl Kind {
    pub(super) fn byte(self) -> u8 {
        self.0
    }
}

/// The effect of a split on the records of a kind.
#[derive(Clone, Copy)]
pub(in crate::partition) enum SplitRule {
    /// They stay in the parent.
    Keep,
    /// The child gets a copy.
    Share,
    /// Each belongs to the partition of the device id or registration id in its key.
    Move(IdPosition),
    /// Both partitions count their records again; see `Tally`.
    Count,
}

/// The place of an id in a key: after the kind, `bytes` further bytes, and `texts` texts that end with a zero byte.
#[derive(Clone, Copy)]
pub(in crate::partition) struct IdPosition {
    bytes: usize,
    texts: usize,
}

impl IdPosition {
    pub(in crate::partition) fn find(self, key: &[u8]) -> Option<&[u8]> {
        key.get(5 + self.bytes..)?.split(|byte| *byte == 0).nth(self.texts)
    }
}

const FIRST: IdPosition = IdPosition { bytes: 0, texts: 0 };

macro_rules! kinds {
    ($($byte:literal $name:ident: $rule:expr,)*) => {
        $(pub(in crate::partition) const $name: Kind = Kind($byte);)*

        pub(in crate::partition) const SPLIT_RULES: &[(Kind, SplitRule)] = &[$(($name, $rule)),*];
    };
}

kinds! {
    0x01 EVENT_LOG: Keep,
    0x02 HUB: Keep,
    0x03 POLICIES: Keep,
    0x04 CONSUMER_GROUPS: Keep,
    0x05 AUTHORITIES: Keep,
    0x06 COUNTS: Count,
    0x07 INDEXED_TAGS: Share,
    0x08 DOCUMENT: Move(IdPosition { bytes: 1, texts: 0 }),
    0x09 CURSOR: Keep,
    0x0a SPLIT_STATE: Keep,
    0x10 DEVICE: Move(FIRST),
    0x11 PRESENCE: Move(FIRST),
    0x1e DOCUMENT_COUNT: Count,
    0x20 TWIN: Move(FIRST),

    0x30 QUEUE: Move(FIRST),
    0x31 MESSAGE: Move(FIRST),
    0x32 DUE: Move(IdPosition { bytes: 8, texts: 0 }),
    0x33 SESSION: Move(FIRST),
    0x34 UPLOADS: Move(FIRST),
    // Like events, notices are numbered by their partition, and a service may hold them.
    0x35 NOTICE_COUNTERS: Keep,
    0x36 NOTICE: Keep,
    0x37 FEEDBACK_OF: Keep,

    0x40 MODULE: Move(FIRST),
    0x50 JOB_ROW: Move(IdPosition { bytes: 0, texts: 1 }),
    0x51 JOB_COUNTS: Count,
    0x60 INDEX: Move(IdPosition { bytes: 0, texts: 2 }),

    0x70 CONTAINER: Keep,
    0x71 USAGE: Keep,
    0x72 BLOB: Keep,
    0x73 CONTENT: Keep,
    0x74 DELETED_CONTAINER: Keep,
    0x75 LEASE_CLOCK: Keep,
    0x76 STAGING: Keep,
    0x77 BLOCK: Keep,
    0x78 FILE: Keep,
    // Each shard deletes the rows of the other one when it loads them.
    0x80 TOPIC_ROW: Share,
    0x81 TOPIC_BODY: Share,
    // These are in the system partition.
    0x82 TOPIC_ROUTES_VERSION: Keep,
    0x83 TOPIC_ROUTE_STATE: Keep,
    0x84 TOPIC_ROUTE: Keep,
    0x85 RETAINED: Keep,
    0x86 RETAINED_USAGE: Keep,
    0x87 RETAINED_POSITION: Keep,
    0x88 RETAINED_SUMMARY: Keep,
}

/// In the event area: rows of the built-in endpoint.
pub(super) const EVENT_ROW: Kind = Kind(0x01);
/// In the event area: rows of all other event logs.
pub(super) const STREAM_ROW: Kind = Kind(0x02);
