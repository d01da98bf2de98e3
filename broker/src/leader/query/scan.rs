//! Iterates over partitions and rows.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::views::Cursor;
use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::query::Row;

use super::access_path::{AccessPath, Candidate};
use super::device_row::Parts;
use super::filter::Filter;
use super::selection::Selection;
use super::steps::CountSink;
use crate::leader::context::PartitionContext;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Approximate number of rows of one step. A step always runs to its end, even if the caller no longer waits.
const STEP_ROWS: usize = 512;
/// Time limit for evaluating the rows of one step, because a condition on long arrays can be slow.
const STEP_TIME_MAX: Duration = Duration::from_millis(10);
/// Cost of starting with a partition, in rows.
const PARTITION_ROWS: usize = 16;

/// Receives the rows that meet the condition.
pub(super) trait RowSink {
    /// The records that the sink needs, in addition to those that the condition needs.
    fn parts(&self) -> Parts {
        Parts::NONE
    }

    /// The number of further rows that the sink can accept, if it is limited.
    fn room(&self) -> usize {
        usize::MAX
    }

    /// Accepts a row, or returns that the sink is full. Then the row is the first of the next page.
    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError>;
}

/// The state of a sink after a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SinkStatus {
    Ready,
    Full,
    /// The row was accepted, but the time of the step is over.
    TimeOver,
}

/// The progress after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// There are more rows to read.
    More,
    /// The sink is full.
    Full,
    /// All rows were read.
    Ended,
}

/// The index of the partition to which a device belongs.
fn partition(contexts: &[Arc<PartitionContext>], device: &DeviceId) -> usize {
    partition_of(device.as_str().as_bytes(), contexts.len() as u32).device_index()
}

/// A running scan.
pub(super) struct Scan {
    contexts: Arc<[Arc<PartitionContext>]>,
    selection: Selection,
    at: Cursor,
    /// The access path for the current partition.
    access_path: Option<AccessPath>,
}

impl Scan {
    pub(super) fn new(
        contexts: Arc<[Arc<PartitionContext>]>,
        selection: Selection,
        at: Cursor,
    ) -> Self {
        Self { contexts, selection, at, access_path: None }
    }

    pub(super) fn into_cursor(self) -> Cursor {
        self.at
    }

    /// Processes about [`STEP_ROWS`] rows. Reads from the disk.
    pub(super) fn step(&mut self, sink: &mut dyn RowSink) -> Result<Progress, HubError> {
        let mut rows_left = STEP_ROWS;
        while rows_left > 0 {
            let Some(context) = self.contexts.get(self.at.partition.device_index()).cloned() else {
                return Ok(Progress::Ended);
            };
            let access_path = match self.access_path.take() {
                Some(access_path) => access_path,
                None => self.choose_access_path(&context)?,
            };
            let store = context.store();
            let partition = context.id();
            let source = self.selection.source();
            let after = self.at.after.as_ref();
            // Without a condition, read only the rows that the sink accepts, and one more that shows whether there are
            // others.
            let max = if self.selection.is_all() {
                sink.room().saturating_add(1).min(STEP_ROWS)
            } else {
                STEP_ROWS
            };
            let started = Instant::now();
            let chunk =
                access_path.chunk(store, partition, source, after, max).map_err(hub_error)?;
            if self.selection.parts().presence || sink.parts().presence {
                let identities = chunk.candidates.iter().map(|row| row.key().identity);
                context.recent_activity().load(identities)?;
            }
            let is_dense = matches!(access_path, AccessPath::Scan);
            self.access_path = Some(access_path);
            rows_left = rows_left.saturating_sub(chunk.candidates.len() + PARTITION_ROWS);
            // Allow at least the time that reading took, because the remaining rows must be read again.
            let until = Instant::now() + started.elapsed().max(STEP_TIME_MAX);
            let mut filter = Filter::new(&self.selection, &context, sink, until);
            let taken = if is_dense {
                filter.in_one_pass(chunk.candidates)
            } else {
                filter.one_by_one(chunk.candidates)
            };
            if let Some(last) = filter.last {
                self.at.after = Some(last);
            }
            match taken? {
                SinkStatus::Ready => {}
                SinkStatus::Full => return Ok(Progress::Full),
                SinkStatus::TimeOver => return Ok(Progress::More),
            }
            match chunk.read_to {
                Some(key) => self.at.after = Some(key),
                None => {
                    self.at = Cursor { partition: self.at.partition.next(), after: None };
                    self.access_path = None;
                }
            }
        }
        let is_end = self.at.partition.device_index() >= self.contexts.len();
        Ok(if is_end { Progress::Ended } else { Progress::More })
    }

    fn choose_access_path(&self, context: &PartitionContext) -> Result<AccessPath, HubError> {
        let paths = match records::indexed_tags(context.store(), context.id()) {
            // A query for devices of other partitions does not read this one.
            Err(StorageError::NoLeader(_)) => Vec::new(),
            paths => paths.map_err(hub_error)?,
        };
        let indexed: Vec<Vec<String>> =
            paths.iter().map(|path| path.split('.').map(str::to_owned).collect()).collect();
        let here = self.at.partition.device_index();
        Ok(AccessPath::new(self.selection.plan(&indexed), self.selection.source(), |device| {
            partition(&self.contexts, device) == here
        }))
    }
}

/// Collects identities.
pub(super) struct IdentityCollector {
    pub(super) found: Vec<IdentityId>,
    max: usize,
}

impl IdentityCollector {
    pub(super) fn new(max: usize) -> Self {
        Self { found: Vec::new(), max }
    }
}

impl RowSink for IdentityCollector {
    fn room(&self) -> usize {
        self.max.saturating_sub(self.found.len())
    }

    fn push(&mut self, row: Candidate) -> Result<SinkStatus, HubError> {
        if self.found.len() >= self.max {
            return Ok(SinkStatus::Full);
        }
        self.found.push(row.key().identity);
        Ok(SinkStatus::Ready)
    }
}

/// Counts rows.
#[derive(Clone, Default)]
pub(super) struct RowCounter(pub(super) u64);

impl CountSink for RowCounter {
    fn add_count(&mut self, _row: &dyn Row, rows: u64) -> Result<(), HubError> {
        self.0 += rows;
        Ok(())
    }
}

impl RowSink for RowCounter {
    fn push(&mut self, _row: Candidate) -> Result<SinkStatus, HubError> {
        self.0 += 1;
        Ok(SinkStatus::Ready)
    }
}
