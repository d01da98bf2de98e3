//! Executes queries (service-protocols.md 2.7). `domain::query` defines the
//! language.
//!
//! A scan reads one partition after the other, each in the order of its keys. Its position is therefore a single key,
//! and the next page continues after this key, regardless of changes in between. Records are read a few hundred at a
//! time on the blocking pool, and only those parts that the query needs. At most one page is in memory.
//!
//! The node that runs a query asks the leaders of the partitions for its parts: [`pager`] collects pages, and [`continuation`] encodes
//! the position between two of them. On a leader, [`scan`] iterates over the rows, [`access_path`] determines how they are found, and
//! [`device_row`] reads their parts.
//!
//! Jobs and configurations also find their targets here ([`Queries::targets`]).

mod access_path;
mod continuation;
mod count_plan;
mod device_row;
mod filter;
mod job_rows;
mod page;
mod pager;
mod policy_limits;
mod scan;
mod selection;
mod steps;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::requests::reads::{
    CountDevices, ScanOutput, ScanPartition, ScanReply, SelectionText,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::query::{Aggregator, Plan, Query, SortedPage, SortedRows};
use ironhub_domain::twin::Object;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Leader;
pub(crate) use continuation::Continuation;
use continuation::TokenKey;
use count_plan::CountPlan;
use pager::Pager;
use policy_limits::PolicyLimits;
use selection::Selection;
use steps::{Caller, StepKind, Steps};

pub use ironhub_api::views::{Cursor, QueryPage, QueryRow, RegistryCounts, RowKey};

/// Maximum number of concurrent scans for jobs and configurations; further ones wait.
const OWN_SCANS_MAX: usize = 4;
/// Partitions that one count scans at the same time. Each one can hold the maximum of groups in memory.
const SCANS_AT_ONCE: usize = 4;
/// Partitions that one query asks at the same time if each has little to read.
const READS_AT_ONCE: usize = 16;

/// The limits of all queries on a node.
pub(crate) struct QueryLimits {
    policies: PolicyLimits,
    own_scans: Arc<Semaphore>,
    steps: Steps,
}

impl Default for QueryLimits {
    fn default() -> Self {
        Self {
            policies: PolicyLimits::default(),
            own_scans: Arc::new(Semaphore::new(OWN_SCANS_MAX)),
            steps: Steps::default(),
        }
    }
}

/// Executes queries. They see every acknowledged change, and fail with `NoLeader` if they need a partition without a leader.
#[derive(Clone, Copy)]
pub(crate) struct Queries<'a> {
    leader: &'a Leader,
    limits: &'a QueryLimits,
}

impl Leader {
    pub(crate) fn queries(&self) -> Queries<'_> {
        Queries { leader: self, limits: &self.state.query_limits }
    }
}

impl Queries<'_> {
    /// Returns one page of a query result with at most `rows_max` rows, which must not be 0. `continuation` comes from
    /// the previous page. If a scan takes long, a page can have fewer rows or none, and still a continuation. Groups
    /// are always returned as one page. `policy` is the shared access policy of the caller.
    ///
    /// Errors: `InvalidArgument` for an invalid query, or a continuation of another query. `Busy` if the policy has too
    /// many concurrent queries.
    pub(crate) async fn page(
        self,
        policy: &str,
        text: &str,
        rows_max: usize,
        continuation: Option<&str>,
    ) -> Result<QueryPage, HubError> {
        let query = Query::parse(text)?;
        let item_type = query.item_type().into();
        let key = TokenKey::of(&self.leader.policies());
        let layout = self.leader.facts().layout.load_full();
        let start = match continuation {
            Some(token) => key.open(token, text)?,
            None => Continuation {
                at: Cursor::default(),
                rows_left: query.top,
                partitions: layout.active,
            },
        };
        layout.check_token(start.partitions)?;
        let caller = Caller::of_service(self.limits.policies.acquire(policy)?);
        if let Some(groups) = query.aggregator() {
            let rows = self.collect_groups(text, groups, &caller).await?;
            let rows = rows.into_iter().map(QueryRow::Columns).collect();
            return Ok(QueryPage { item_type, rows, continuation: None });
        }
        let partitions = self.list_partitions(&Selection::Query(query));
        let rows_max = start.rows_left.map_or(rows_max, |top| top.min(rows_max as u64) as usize);
        let pager = Pager::new(self, policy, text, rows_max);
        let (rows, next) = pager.collect(&partitions, start.at, &caller).await?;
        let rows_left = start.rows_left.map(|top| top - rows.len() as u64);
        let next = next.filter(|_| rows_left != Some(0));
        let continuation = next
            .map(|at| key.seal(&Continuation { at, rows_left, partitions: layout.active }, text));
        Ok(QueryPage { item_type, rows, continuation })
    }

    /// Returns one page of a sorted result. It reads all rows that meet the condition.
    pub(crate) async fn sorted_page(
        self,
        policy: &str,
        text: &str,
        page: &SortedPage,
    ) -> Result<SortedRows, HubError> {
        self.collect_sorted(text, page, &Caller::of_service(self.limits.policies.acquire(policy)?))
            .await
    }

    /// Like [`Self::sorted_page`], for the hub itself.
    pub(crate) async fn sort(self, text: &str, page: &SortedPage) -> Result<SortedRows, HubError> {
        self.leader
            .repeat_after_split(|| async {
                self.collect_sorted(text, page, &self.own_caller().await?).await
            })
            .await
    }

    async fn collect_sorted(
        self,
        text: &str,
        page: &SortedPage,
        caller: &Caller,
    ) -> Result<SortedRows, HubError> {
        page.check(&Query::parse(text)?)?;
        let mut rows = SortedRows::default();
        let add = |reply: ScanReply| {
            rows.merge(page, reply.sorted.unwrap_or_default());
            Ok(())
        };
        self.scan_all(
            SelectionText::Query(text.to_owned()),
            ScanOutput::Sorted(page.clone()),
            caller,
            add,
        )
        .await?;
        Ok(rows)
    }

    /// Returns up to `max` targets of a job in the order of the scan, starting after `after`, and the position at which to
    /// continue, or `None` at the end. The position remains valid after a restart.
    pub(crate) async fn targets(
        self,
        condition: &str,
        after: Option<Cursor>,
        max: usize,
    ) -> Result<(Vec<IdentityId>, Option<Cursor>), HubError> {
        let _caller = self.own_caller().await?;
        let text = SelectionText::Job(condition.to_owned());
        let partitions = self.list_partitions(&Selection::parse(&text)?);
        let mut found = Vec::new();
        let mut at = after.unwrap_or_default();
        while let Some(from) = list_starts(&partitions, at).next() {
            at = start_of(from.partition.next());
            let output = ScanOutput::Identities(max - found.len());
            let request = ScanPartition { from, selection: text.clone(), output, is_short: false };
            let reply = self.leader.call(request).await?;
            found.extend(reply.identities);
            if reply.is_full {
                return Ok((found, reply.next));
            }
            at = reply.next.unwrap_or(at);
        }
        Ok((found, None))
    }

    /// The number of rows that a query returns. It is the value of a configuration metric (service-protocols.md 2.11).
    pub(crate) async fn count_rows(self, text: &str) -> Result<u64, HubError> {
        let query = Query::parse(text)?;
        if query.aggregator().is_none() {
            let count = self.count(SelectionText::Query(text.to_owned())).await?;
            return Ok(count.min(query.top.unwrap_or(u64::MAX)));
        }
        Ok(self.groups(text).await?.len() as u64)
    }

    /// The result of a query with aggregates, for the hub itself.
    pub(crate) async fn groups(self, text: &str) -> Result<Vec<Object>, HubError> {
        self.leader
            .repeat_after_split(|| async {
                let Some(groups) = Query::parse(text)?.aggregator() else { return Ok(Vec::new()) };
                self.collect_groups(text, groups, &self.own_caller().await?).await
            })
            .await
    }

    /// Like [`Self::groups`], but leaves out the partitions that do not answer. Each count is therefore a lower bound.
    pub(crate) async fn available_groups(self, text: &str) -> Result<Vec<Object>, HubError> {
        let Some(mut groups) = Query::parse(text)?.aggregator() else { return Ok(Vec::new()) };
        let (caller, text) = (self.own_caller().await?, SelectionText::Query(text.to_owned()));
        for partition in self.list_partitions(&Selection::parse(&text)?) {
            let add = |reply: ScanReply| Ok(groups.merge(reply.groups.0)?);
            let scan =
                self.scan_some(text.clone(), Some(partition), ScanOutput::Groups, &caller, add);
            if self.leader.state.links.leaders.get(partition).is_some()
                && let Err(error) = scan.await
            {
                tracing::debug!(%partition, %error, "a count omits a partition");
            }
        }
        Ok(groups.finish())
    }

    /// The number of rows that meet a condition.
    pub(crate) async fn count(self, text: SelectionText) -> Result<u64, HubError> {
        self.leader
            .repeat_after_split(|| async {
                let mut count = 0;
                let add = |reply: ScanReply| {
                    count += reply.count;
                    Ok(())
                };
                self.scan_all(text.clone(), ScanOutput::Count, &self.own_caller().await?, add)
                    .await?;
                Ok(count)
            })
            .await
    }

    async fn collect_groups(
        self,
        text: &str,
        mut groups: Aggregator,
        caller: &Caller,
    ) -> Result<Vec<Object>, HubError> {
        let add = |reply: ScanReply| Ok(groups.merge(reply.groups.0)?);
        self.scan_all(SelectionText::Query(text.to_owned()), ScanOutput::Groups, caller, add)
            .await?;
        Ok(groups.finish())
    }

    /// Scans several partitions at the same time, and passes the replies to `add` in no particular order.
    async fn scan_all(
        self,
        text: SelectionText,
        output: ScanOutput,
        caller: &Caller,
        add: impl FnMut(ScanReply) -> Result<(), HubError> + Send,
    ) -> Result<(), HubError> {
        self.scan_some(text, None, output, caller, add).await
    }

    /// Like [`Self::scan_all`], but can be limited to one partition.
    async fn scan_some(
        self,
        text: SelectionText,
        only: Option<PartitionId>,
        output: ScanOutput,
        caller: &Caller,
        add: impl FnMut(ScanReply) -> Result<(), HubError> + Send,
    ) -> Result<(), HubError> {
        let selection = Selection::parse(&text)?;
        let has_counters =
            CountPlan::of(&selection, &output).is_some_and(|plan| plan.reads_counters());
        let (text, output, add) = (&text, &output, &Mutex::new(add));
        let scan = |partition| async move {
            let mut next = Some(start_of(partition));
            while let Some(from) = next {
                let is_short = caller.wait_for_turn().await? == StepKind::Short;
                let request = ScanPartition {
                    from,
                    selection: text.clone(),
                    output: output.clone(),
                    is_short,
                };
                let reply = self.leader.call(request).await?;
                caller.note(&reply);
                next = reply.next.clone();
                add.lock()(reply)?;
            }
            Ok(())
        };
        let at_once = if has_counters { READS_AT_ONCE } else { SCANS_AT_ONCE };
        stream::iter(only.map_or_else(|| self.list_partitions(&selection), |only| vec![only]))
            .map(Ok)
            .try_for_each_concurrent(at_once, scan)
            .await
    }

    /// The partitions that can have rows, in ascending order. A query for certain devices needs no other leaders.
    fn list_partitions(self, selection: &Selection) -> Vec<PartitionId> {
        let Plan::Devices(ids) = selection.plan(&[]) else {
            return self.leader.device_partitions().collect();
        };
        let devices = ids.iter().filter_map(|id| DeviceId::new(id).ok());
        let mut partitions = Vec::from_iter(devices.map(|id| self.leader.state.partition_of(&id)));
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }

    /// The number of devices, disabled devices and connected devices of the hub.
    pub(crate) async fn counts(self) -> Result<RegistryCounts, HubError> {
        let mut sum = RegistryCounts::default();
        for part in self.leader.call_partitions(|partition| CountDevices { partition }).await? {
            sum.devices += part.devices;
            sum.disabled += part.disabled;
            sum.connected += part.connected;
        }
        Ok(sum)
    }

    /// Reads a limited number of records for a service, as a short read.
    pub(crate) async fn read<R: Send + 'static>(
        self,
        read: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, HubError> {
        self.limits.steps.one(StepKind::Short, read).await
    }

    async fn own_caller(self) -> Result<Caller, HubError> {
        let permit = self.limits.own_scans.clone().acquire_owned().await;
        Ok(Caller::Hub { _permit: permit.map_err(|_| HubError::ShuttingDown)? })
    }
}

/// The position before the first row of a partition.
pub(super) fn start_of(partition: PartitionId) -> Cursor {
    Cursor { partition, after: None }
}

/// For each of the partitions that a scan at this position has yet to read, the position at which it begins there.
fn list_starts(partitions: &[PartitionId], at: Cursor) -> impl Iterator<Item = Cursor> + Send {
    let rest = &partitions[partitions.partition_point(|partition| *partition < at.partition)..];
    rest.iter().copied().map(move |partition| {
        if partition == at.partition { at.clone() } else { start_of(partition) }
    })
}
