//! Collects the changes of a shard for its next commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use crate::device_log::Report;
use crate::ids::PartitionId;
use crate::partition::{RestoreTime, Stream};
use crate::topics::{ChannelId, ConnectionId, DropReason, Output, Serial, TopicMessage, TopicRow};

/// Unused rows that one commit deletes.
const GARBAGE_ROWS_MAX: usize = 1024;

/// Changes that must be stored together, and the effects that wait for that.
#[derive(Default)]
pub struct Commit {
    /// `None` deletes a row.
    pub rows: BTreeMap<Serial, Option<TopicRow>>,
    pub bodies: BTreeMap<Serial, Option<Arc<TopicMessage>>>,
    /// From [`Host::route`](super::Host::route).
    pub events: Vec<(Stream, Bytes)>,
    pub outputs: Vec<(ChannelId, ConnectionId, Output)>,
    /// For each further [forward](super::TopicShard::accept) that has ended: its source, and the envelopes that it has postponed.
    pub forwards: Vec<(PartitionId, Vec<Serial>)>,
    pub published: u64,
    pub drops: BTreeMap<DropReason, u64>,
    pub reports: Vec<Report>,
}

#[derive(Default)]
pub(super) struct Changes {
    pub(super) commit: Commit,
    /// An upper bound for the size of the commit in bytes. Work that stores nothing counts too.
    pub(super) cost: usize,
    /// The sessions whose records have changed.
    pub(super) sessions: BTreeSet<Serial>,
    last: Serial,
    /// Rows without a meaning, and whether each has a body.
    garbage: VecDeque<(Serial, bool)>,
}

impl Changes {
    pub(super) fn new(last: Serial) -> Self {
        Self { last, ..Self::default() }
    }

    pub(super) fn last(&self) -> Serial {
        self.last
    }

    /// Returns whether the serials had not made this jump yet.
    pub(super) fn skip_serials(&mut self, time: RestoreTime) -> bool {
        time.raise_once(&mut self.last.0)
    }

    pub(super) fn next_serial(&mut self) -> Serial {
        self.last.0 += 1;
        self.last
    }

    pub(super) fn put(&mut self, key: Serial, row: TopicRow, cost: usize) {
        self.cost += cost;
        self.commit.rows.insert(key, Some(row));
    }

    pub(super) fn delete(&mut self, key: Serial) {
        self.cost += 32;
        self.commit.rows.insert(key, None);
    }

    /// Deletes a row in this commit or a later one.
    pub(super) fn discard(&mut self, key: Serial, has_body: bool) {
        self.garbage.push_back((key, has_body));
    }

    pub(super) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Takes at least as many rows as the commit writes, so that garbage cannot pile up.
    pub(super) fn collect_garbage(&mut self) {
        let count = self.garbage.len().min(GARBAGE_ROWS_MAX + self.commit.rows.len());
        for (key, has_body) in self.garbage.drain(..count) {
            self.commit.rows.insert(key, None);
            self.commit.bodies.extend(has_body.then_some((key, None)));
        }
    }

    pub(super) fn count_drop(&mut self, reason: DropReason) {
        *self.commit.drops.entry(reason).or_default() += 1;
    }
}
