//! Executes queries over the replicas of this node (service-protocols.md 2.7). `domain::query` defines the
//! language.
//!
//! A scan reads one partition after the other, each in the order of its keys. Its position is therefore a single key,
//! and the next page continues after this key, regardless of changes in between. Records are read a few hundred at a
//! time on the blocking pool, and only those parts that the query needs. At most one page is in memory.
//!
//! [`access_path`] determines how the rows of a partition are found, [`device_row`] reads the parts of a row, [`scan`]
//! iterates over partitions and rows, and [`continuation`] encodes the position between two pages.
//!
//! Jobs and configurations also find their targets here ([`Queries::targets`]).

mod access_path;
mod continuation;
mod count_plan;
mod device_row;
mod filter;
mod job_rows;
mod page;
mod policy_limits;
mod scan;
mod selection;
mod steps;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::query::{Aggregator, Query, Target};
use tokio::sync::Semaphore;

use crate::leader::context::PartitionContext;
use crate::partition::reader::hub_error;
use crate::partition::records;
pub(crate) use continuation::Continuation;
use continuation::TokenKey;
use count_plan::CountPlan;
use page::{GroupCollector, PageCollector};
use policy_limits::PolicyLimits;
use scan::{IdentityCollector, RowCounter, RowSink, Scan};
use selection::Selection;
use steps::{Caller, CountSink, ScanResult, StepKind, Steps};

pub use ironhub_api::views::{Cursor, QueryPage, QueryRow, RegistryCounts, RowKey};

/// Maximum number of concurrent scans for jobs and configurations; further ones wait.
const OWN_SCANS_MAX: usize = 4;

/// Executes queries. Its clones share their limits.
#[derive(Clone)]
pub struct Queries {
    contexts: Arc<[Arc<PartitionContext>]>,
    policy_limits: Arc<PolicyLimits>,
    own_scans: Arc<Semaphore>,
    steps: Arc<Steps>,
}

impl Default for Queries {
    fn default() -> Self {
        Self {
            contexts: Arc::default(),
            policy_limits: Arc::default(),
            own_scans: Arc::new(Semaphore::new(OWN_SCANS_MAX)),
            steps: Arc::default(),
        }
    }
}

impl Queries {
    /// A clone that reads these device partitions, in their order. There must be at least one.
    pub(crate) fn of(&self, contexts: impl Iterator<Item = Arc<PartitionContext>>) -> Self {
        Self { contexts: contexts.collect(), ..self.clone() }
    }

    pub(crate) fn contexts(&self) -> &[Arc<PartitionContext>] {
        &self.contexts
    }

    /// Returns one page of a query result with at most `rows_max` rows, which must not be 0. `continuation` comes from
    /// the previous page. If a scan takes long, a page can have fewer rows or none, and still a continuation. Groups
    /// are always returned as one page. `policy` is the shared access policy of the caller.
    ///
    /// Errors: `InvalidArgument` for an invalid query, or a continuation of another query. `Busy` if the policy has too
    /// many concurrent queries.
    pub async fn page(
        &self,
        policy: &str,
        text: &str,
        rows_max: usize,
        continuation: Option<&str>,
    ) -> Result<QueryPage, HubError> {
        let query = Query::parse(text)?;
        let key = self.token_key();
        let start = match continuation {
            Some(token) => key.open(token, text)?,
            None => Continuation { at: Cursor::default(), rows_left: query.top },
        };
        let permit = self.policy_limits.acquire(policy)?;
        let memory = permit.begin_page();
        let caller = Caller::Service(permit);
        let selection = Selection::Query(query.clone());
        match query.aggregator() {
            Some(aggregator) => self.collect_groups(&query, aggregator, &caller).await,
            None => {
                let scan = Scan::new(self.contexts.clone(), selection, start.at);
                let collector = PageCollector::new(&query, rows_max, start.rows_left, memory);
                let ScanResult { sink, at } =
                    self.steps.run(scan, collector, &caller, true).await?;
                let rows_left = sink.rows_left();
                let next = at.filter(|_| rows_left != Some(0));
                let token = next.map(|at| key.seal(&Continuation { at, rows_left }, text));
                Ok(sink.page(token))
            }
        }
    }

    /// Returns up to `max` targets in the order of the scan, starting after `after`, and the position at which to
    /// continue, or `None` at the end. The position remains valid after a restart.
    pub async fn targets(
        &self,
        target: &Target,
        after: Option<Cursor>,
        max: usize,
    ) -> Result<(Vec<IdentityId>, Option<Cursor>), HubError> {
        let caller = self.own_caller().await?;
        let selection = Selection::Target(target.clone());
        let scan = Scan::new(self.contexts.clone(), selection, after.unwrap_or_default());
        let ScanResult { sink, at } =
            self.steps.run(scan, IdentityCollector::new(max), &caller, false).await?;
        Ok((sink.found, at))
    }

    /// The number of targets.
    pub async fn count_targets(&self, target: &Target) -> Result<u64, HubError> {
        self.count(Selection::Target(target.clone())).await
    }

    /// The number of rows that a query returns. It is the value of a configuration metric (service-protocols.md 2.11).
    pub async fn count_rows(&self, query: &Query) -> Result<u64, HubError> {
        let top = query.top.unwrap_or(u64::MAX);
        match query.aggregator() {
            Some(aggregator) => {
                let caller = self.own_caller().await?;
                Ok(self.collect_groups(query, aggregator, &caller).await?.rows.len() as u64)
            }
            None => Ok(self.count(Selection::Query(query.clone())).await?.min(top)),
        }
    }

    async fn count(&self, selection: Selection) -> Result<u64, HubError> {
        let caller = self.own_caller().await?;
        let count_plan = CountPlan::of_rows(&selection);
        Ok(self.count_into(RowCounter::default(), count_plan, selection, &caller).await?.0)
    }

    /// Calculates the groups of a query, as one page.
    async fn collect_groups(
        &self,
        query: &Query,
        groups: Aggregator,
        caller: &Caller,
    ) -> Result<QueryPage, HubError> {
        let collector = GroupCollector::new(query, groups);
        let selection = Selection::Query(query.clone());
        Ok(self.count_into(collector, CountPlan::of_counts(query), selection, caller).await?.page())
    }

    /// Counts rows with counters and indexes if possible, or by reading all of them.
    async fn count_into<T: CountSink + RowSink + Clone + Send + 'static>(
        &self,
        sink: T,
        count_plan: Option<CountPlan>,
        selection: Selection,
        caller: &Caller,
    ) -> Result<T, HubError> {
        if let Some(count_plan) = count_plan
            && let Some(done) =
                self.count_without_scan(count_plan, selection.clone(), sink.clone()).await?
        {
            return Ok(done);
        }
        let scan = Scan::new(self.contexts.clone(), selection, Cursor::default());
        Ok(self.steps.run(scan, sink, caller, false).await?.sink)
    }

    /// Counts rows with counters and indexes. Returns `None` if they are not sufficient.
    async fn count_without_scan<T: CountSink + Send + 'static>(
        &self,
        count_plan: CountPlan,
        selection: Selection,
        mut counter: T,
    ) -> Result<Option<T>, HubError> {
        let shared = Arc::new((count_plan, selection));
        for context in &*self.contexts {
            let context = context.clone();
            let shared = shared.clone();
            let kind = if shared.0.reads_index() { StepKind::Scan } else { StepKind::Short };
            let step = self.steps.one(kind, move || -> Result<Option<T>, HubError> {
                let (count_plan, selection) = &*shared;
                let devices = count_plan.devices(&context, selection).map_err(hub_error)?;
                let Some(devices) = devices else { return Ok(None) };
                for value_count in
                    devices.iter().filter(|value_count| selection.is_met(*value_count))
                {
                    counter.add_count(value_count, value_count.rows)?;
                }
                Ok(Some(counter))
            });
            match step.await?? {
                Some(done) => counter = done,
                None => return Ok(None),
            }
        }
        Ok(Some(counter))
    }

    /// The number of devices, disabled devices and connected devices of the hub.
    pub fn counts(&self) -> Result<RegistryCounts, HubError> {
        let mut sum = RegistryCounts::default();
        for context in &*self.contexts {
            let part = context.read(records::counts)?;
            sum.devices += part.devices;
            sum.disabled += part.disabled;
            sum.connected += part.connected;
        }
        Ok(sum)
    }

    /// Reads a limited number of records for a service, as a short read.
    pub(crate) async fn read<R: Send + 'static>(
        &self,
        read: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, HubError> {
        self.steps.one(StepKind::Short, read).await
    }

    async fn own_caller(&self) -> Result<Caller, HubError> {
        let permit = self.own_scans.clone().acquire_owned().await;
        Ok(Caller::Hub { _permit: permit.map_err(|_| HubError::ShuttingDown)? })
    }

    fn token_key(&self) -> TokenKey {
        // There is at least one partition.
        TokenKey::of(&self.contexts[0].facts().policies.load())
    }
}
