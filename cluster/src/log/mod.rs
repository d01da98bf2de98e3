//! The write-ahead log of all groups of a node. Its trait is independent of a storage engine.
//!
//! One writer thread appends to [`segment`] files: one [`LogWrite`] carries the changes of all ready groups and costs
//! one `fdatasync`.

pub mod disk;
pub mod segment;

use std::collections::HashMap;

use bytes::Bytes;

pub use self::disk::{Disk, DiskFile, FileDisk};
pub use self::segment::{LogOptions, LogScan, SECRET_SEQUENCES, SegmentLog, WriteMark};
use crate::machine::{GroupId, ReplicaId};

/// The type of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// Commands of the state machine (or empty: a new leader's first entry).
    Normal = 0,
    /// A membership change (`ConfChange`, encoded by the partition engine).
    ConfChange = 1,
    /// A membership change by joint consensus (`ConfChangeV2`).
    ConfChangeV2 = 2,
}

/// One entry of one group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Position in the log, from 1.
    pub index: u64,
    /// Term of the leader that wrote it.
    pub term: u64,
    /// The type of `data`.
    pub kind: EntryKind,
    /// Opaque to the log.
    pub data: Bytes,
}

/// Raft's vote and commit position of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// The replica that this one voted for in `term`, or 0.
    pub vote: u64,
    /// Highest index known to be committed.
    pub commit: u64,
}

/// The *start* of a log: index and term of the entry just before its first one, which is the last compacted entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStart {
    /// Index of that entry; 0 if nothing was compacted.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// Changes of one group's log.
#[derive(Clone, Debug, Default)]
pub struct GroupWrite {
    /// Deletes the group's log before the other changes, because its replica is removed or replaced.
    pub remove: bool,
    /// The replica that the log belongs to, if it is new.
    pub replica: Option<ReplicaId>,
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// Discards all entries, so that the log continues after this position. Used when a snapshot was installed.
    pub reset_to: Option<LogStart>,
    /// Contiguous entries to append. They replace existing entries with the same or higher indexes.
    pub entries: Vec<LogEntry>,
}

/// One synced write: the changes of all ready groups.
#[derive(Clone, Debug, Default)]
pub struct LogWrite {
    /// Each group at most once.
    pub groups: Vec<(GroupId, GroupWrite)>,
}

/// A group's log on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupLog {
    /// The replica that the log belongs to. `None` means the node's first replica.
    pub replica: Option<ReplicaId>,
    /// Last durable hard state.
    pub hard_state: HardState,
    /// Where the log starts.
    pub start: LogStart,
    /// Last index on disk; equals `start.index` when the log is empty.
    pub last_index: u64,
    /// The newest votes or entries are lost, so the replica must not vote or acknowledge entries any more.
    pub is_damaged: bool,
}

/// Errors of the log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The disk is full. Nothing of this write is in the log, and the caller may retry it later.
    #[error(
        "no space left for the log (needs {needed} bytes): free disk space under the data directory"
    )]
    Full {
        /// Bytes that the write needed.
        needed: u64,
    },
    /// A write or sync failed. The content of the disk is unknown, even if a later sync succeeds, so the node must
    /// stop.
    #[error("log {operation} failed: {source}; the node cannot know what is on disk and must stop")]
    Fatal {
        /// The system call.
        operation: &'static str,
        /// The system's error.
        source: std::io::Error,
    },
    /// The log on disk is damaged in a way that a crash cannot explain.
    #[error("log segment {segment} is damaged at byte {offset}: {what}")]
    Damaged {
        /// File name.
        segment: String,
        /// Position in the file.
        offset: u64,
        /// Description.
        what: String,
    },
    /// A development version wrote the log in a format that cannot be read any more. Nothing was changed.
    #[error(
        "log segment {segment} was written by a development version of Ironhub whose format is no longer supported; \
         run `ironhub export` with that version, and import the devices into a hub with an empty data directory"
    )]
    ObsoleteFormat {
        /// File name.
        segment: String,
    },
    /// The entry was compacted.
    #[error("index {index} of partition {group} was compacted away")]
    Compacted {
        /// The group.
        group: GroupId,
        /// The requested index.
        index: u64,
    },
    /// The entry does not exist yet.
    #[error("index {index} of partition {group} is not in the log")]
    Unavailable {
        /// The group.
        group: GroupId,
        /// The requested index.
        index: u64,
    },
}

/// The log of all groups of one node.
///
/// Threads: `write` is called by one thread at a time; reads may come from any thread meanwhile. Reads see all
/// completed writes.
pub trait LogStore: Send + Sync + 'static {
    /// All groups with their durable state.
    fn groups(&self) -> Vec<(GroupId, GroupLog)>;

    /// The durable state of one group; `None` if the log has no such group.
    fn group(&self, group: GroupId) -> Option<GroupLog>;

    /// Whether the log had this group until it was removed.
    fn was_removed(&self, group: GroupId) -> bool;

    /// Appends and makes durable; when it returns `Ok`, the whole write survives a power cut.
    fn write(&self, write: &LogWrite) -> Result<(), LogError>;

    /// Reads the entries `low..high` of a group: at least one if `low` exists, and further ones up to `bytes_max`.
    fn entries(
        &self,
        group: GroupId,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<LogEntry>, LogError>;

    /// The term of one entry; also answers for the group's `LogStart` position.
    fn term(&self, group: GroupId, index: u64) -> Result<u64, LogError>;

    /// Deletes the entries up to and including `index`, whose effects must be flushed to the state store. Files are
    /// removed once no group needs them. This is not synced, so the entries may reappear after a crash.
    fn compact(&self, group: GroupId, index: u64) -> Result<(), LogError>;

    /// For each group that has entries before the newest `bytes_kept` bytes on disk, the index of the last such entry.
    fn find_surplus(&self, bytes_kept: u64) -> HashMap<GroupId, u64>;

    /// Whether the next write, even an empty one, deletes a file whose entries were compacted.
    fn has_surplus_segment(&self) -> bool;

    /// Deletes the log of a group whose replica was removed from this node.
    fn remove_group(&self, group: GroupId) -> Result<(), LogError> {
        let remove = GroupWrite { remove: true, ..GroupWrite::default() };
        self.write(&LogWrite { groups: vec![(group, remove)] })
    }

    /// Bytes on disk.
    fn bytes(&self) -> u64;

    /// Number of the last durable write. It grows with each write, also after a restart.
    fn writes(&self) -> u64;

    /// Lets the number of the next write jump by a secret amount, if a client could guess it. Version 0.2 began its logs with 1.
    fn conceal_writes(&self, random: u64);
}
