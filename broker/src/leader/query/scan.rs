//! Iterates over the rows of a partition that this node leads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::requests::reads::{ScanOutput, ScanPartition, ScanReply};
use ironhub_api::views::{Cursor, RowKey};
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::query::Row;

use super::Queries;
use super::access_path::{AccessPath, Candidate};
use super::count_plan::CountPlan;
use super::device_row::Parts;
use super::filter::Filter;
use super::page::{GroupCollector, PageCollector, SortedCollector};
use super::selection::Selection;
use super::steps::{CountSink, StepKind};
use crate::leader::context::PartitionContext;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// Approximate number of rows of one step. A step always runs to its end, even if the caller no longer waits.
pub(super) const STEP_ROWS: usize = 512;
/// Time limit for evaluating the rows of one step, because a condition on long arrays can be slow.
const STEP_TIME_MAX: Duration = Duration::from_millis(10);
/// Cost of reading a chunk, in rows.
const CHUNK_ROWS: usize = 16;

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

impl Queries<'_> {
    /// Continues a scan in a partition that this node leads.
    pub(in crate::leader) async fn scan_partition(
        self,
        request: ScanPartition,
    ) -> Result<ScanReply, HubError> {
        let ScanPartition { from: Cursor { partition, after }, selection, output, is_short } =
            request;
        let selection = Selection::parse(&selection)?;
        let plan = CountPlan::of(&selection, &output).filter(|_| after.is_none());
        let context = self.leader.state.context_at(partition)?;
        let scan = Scan { context, selection, after, read: 0, access_path: None };
        let kind = if is_short { StepKind::Short } else { StepKind::Scan };
        let steps = &self.limits.steps;
        let mismatch =
            || HubError::Internal("the output of a scan does not match its query".into());
        match (output, &scan.selection) {
            (ScanOutput::Identities(max), _) => {
                steps.run(scan, IdentityCollector { found: Vec::new(), max }, kind).await
            }
            (ScanOutput::Count, _) => self.count_into(RowCounter(0), plan, scan, kind).await,
            (ScanOutput::Groups, Selection::Query(query)) => {
                let collector =
                    GroupCollector::new(query, query.aggregator().ok_or_else(mismatch)?);
                self.count_into(collector, plan, scan, kind).await
            }
            (ScanOutput::Rows(limits), Selection::Query(query)) => {
                let memory = self.limits.policies.begin_page(&limits.policy);
                let collector = PageCollector::new(query, limits, memory);
                steps.run(scan, collector, kind).await
            }
            (ScanOutput::Sorted(page), Selection::Query(query)) => {
                let collector = SortedCollector::new(query, page).ok_or_else(mismatch)?;
                steps.run(scan, collector, kind).await
            }
            (
                ScanOutput::Groups | ScanOutput::Rows(_) | ScanOutput::Sorted(_),
                Selection::Target(_),
            ) => Err(mismatch()),
        }
    }

    /// Counts rows with counters and indexes if possible, or else by reading them.
    async fn count_into<T: CountSink + RowSink + Into<ScanReply> + Send + 'static>(
        self,
        mut sink: T,
        plan: Option<CountPlan>,
        mut scan: Scan,
        kind: StepKind,
    ) -> Result<ScanReply, HubError> {
        if let Some(plan) = plan {
            let kind = if plan.reads_index() { StepKind::Scan } else { StepKind::Short };
            let step =
                self.limits.steps.one(kind, move || (scan.count(&plan, &mut sink), scan, sink));
            let is_complete;
            (is_complete, scan, sink) = step.await?;
            if is_complete? {
                return Ok(sink.into());
            }
        }
        self.limits.steps.run(scan, sink, kind).await
    }
}

/// A running scan.
pub(super) struct Scan {
    context: Arc<PartitionContext>,
    selection: Selection,
    /// The last row that was processed.
    after: Option<RowKey>,
    /// The number of rows that were read.
    read: usize,
    /// Chosen in the first step.
    access_path: Option<AccessPath>,
}

impl Scan {
    /// Completes the reply after the last step.
    pub(super) fn add_position(self, reply: ScanReply, progress: Progress) -> ScanReply {
        let next = (progress != Progress::Ended)
            .then(|| Cursor { partition: self.context.id(), after: self.after });
        ScanReply { next, is_full: progress == Progress::Full, read: self.read, ..reply }
    }

    /// Counts all rows with counters and indexes. Returns false, and counts nothing, if they are not sufficient.
    fn count(&self, plan: &CountPlan, sink: &mut dyn CountSink) -> Result<bool, HubError> {
        let counts = plan.devices(&self.context, &self.selection).map_err(hub_error)?;
        for count in counts.iter().flatten().filter(|count| self.selection.is_met(*count)) {
            sink.add_count(count, count.rows)?;
        }
        Ok(counts.is_some())
    }

    /// Processes about [`STEP_ROWS`] rows. Reads from the disk.
    pub(super) fn step(&mut self, sink: &mut dyn RowSink) -> Result<Progress, HubError> {
        let access_path = self.access_path.take().map_or_else(|| self.choose_access_path(), Ok)?;
        let access_path = &*self.access_path.insert(access_path);
        let context = &*self.context;
        let mut rows_left = STEP_ROWS;
        while rows_left > 0 {
            // Without a condition, read only the rows that the sink accepts, and one more that shows whether there are
            // others.
            let max = if self.selection.is_all() {
                sink.room().saturating_add(1).min(STEP_ROWS)
            } else {
                STEP_ROWS
            };
            let started = Instant::now();
            let chunk = context.read(|store, partition| {
                access_path.chunk(
                    store,
                    partition,
                    self.selection.source(),
                    self.after.as_ref(),
                    max,
                )
            })?;
            self.read += chunk.candidates.len();
            rows_left = rows_left.saturating_sub(chunk.candidates.len() + CHUNK_ROWS);
            // Allow at least the time that reading took, because the remaining rows must be read again.
            let until = Instant::now() + started.elapsed().max(STEP_TIME_MAX);
            let mut filter = Filter::new(&self.selection, context, sink, until);
            let taken = if matches!(access_path, AccessPath::Scan) {
                filter.in_one_pass(chunk.candidates)
            } else {
                filter.one_by_one(chunk.candidates)
            };
            if let Some(last) = filter.last {
                self.after = Some(last);
            }
            match (taken?, chunk.read_to) {
                (SinkStatus::Full, _) => return Ok(Progress::Full),
                (SinkStatus::TimeOver, _) => return Ok(Progress::More),
                (SinkStatus::Ready, None) => return Ok(Progress::Ended),
                (SinkStatus::Ready, read_to) => self.after = read_to,
            }
        }
        Ok(Progress::More)
    }

    fn choose_access_path(&self) -> Result<AccessPath, HubError> {
        let paths = self.context.read(records::indexed_tags)?;
        let indexed: Vec<Vec<String>> =
            paths.iter().map(|path| path.split('.').map(str::to_owned).collect()).collect();
        Ok(AccessPath::new(self.selection.plan(&indexed), self.selection.source(), |device| {
            self.context.facts().layout.load().partition_of(KeyHash::of(device.as_str()))
                == self.context.id()
        }))
    }
}

/// Collects identities.
struct IdentityCollector {
    found: Vec<IdentityId>,
    max: usize,
}

impl From<IdentityCollector> for ScanReply {
    fn from(collector: IdentityCollector) -> Self {
        Self { identities: collector.found, ..Self::default() }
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
struct RowCounter(u64);

impl From<RowCounter> for ScanReply {
    fn from(RowCounter(count): RowCounter) -> Self {
        Self { count, ..Self::default() }
    }
}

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
