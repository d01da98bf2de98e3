//! Collects one page of a query from the leaders of the partitions.

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use ironhub_api::requests::reads::{PageLimits, ScanOutput, ScanPartition, SelectionText};
use ironhub_api::views::{Cursor, QueryRow};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;

use super::policy_limits::PageMemory;
use super::steps::{Caller, StepKind};
use super::{Queries, READS_AT_ONCE, list_starts, start_of};

/// Approximate maximum size of a page as JSON. A page that reaches it is full.
const JSON_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A page is also full if its parsed rows need this much memory.
const MEMORY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// An unfinished page.
pub(super) struct Pager<'a> {
    queries: Queries<'a>,
    policy: &'a str,
    text: &'a str,
    rows_max: usize,
    rows: Vec<QueryRow>,
    json_bytes: usize,
    memory: PageMemory,
}

impl<'a> Pager<'a> {
    pub(super) fn new(
        queries: Queries<'a>,
        policy: &'a str,
        text: &'a str,
        rows_max: usize,
    ) -> Self {
        let memory = queries.limits.policies.begin_page(policy);
        Self { queries, policy, text, rows_max, rows: Vec::new(), json_bytes: 0, memory }
    }

    /// Returns the rows from `at` on, and the position of the next page unless this is the last one.
    ///
    /// Each request costs a round trip and a quorum read. So while partitions end after one request, more and more of them are asked
    /// at the same time. Rows keep their order: the replies after a partition that has not ended are discarded.
    pub(super) async fn collect(
        mut self,
        partitions: &[PartitionId],
        mut at: Cursor,
        caller: &Caller,
    ) -> Result<(Vec<QueryRow>, Option<Cursor>), HubError> {
        let leader = self.queries.leader;
        let mut width = 1;
        loop {
            let starts = Vec::from_iter(list_starts(partitions, at.clone()).take(width));
            if starts.is_empty() {
                return Ok((self.rows, None));
            }
            let Some(kind) = caller.wait_for_turn().await.ok().filter(|_| !caller.is_late()) else {
                return Ok((self.rows, Some(at)));
            };
            let mut replies = FuturesOrdered::new();
            for from in &starts {
                replies.push_back(leader.call(self.create_request(
                    from.clone(),
                    starts.len(),
                    kind,
                )));
            }
            width = if at.after.is_none() { READS_AT_ONCE.min(2 * width) } else { 1 };
            for from in &starts {
                let reply = replies.next().await.transpose()?;
                let Some(reply) =
                    reply.filter(|reply| self.rows.len() + reply.rows.len() <= self.rows_max)
                else {
                    width = 1;
                    break;
                };
                caller.note(&reply);
                self.rows.extend(reply.rows);
                self.json_bytes += reply.json_bytes;
                self.memory.add(reply.memory_bytes);
                match reply.next {
                    None => at = start_of(from.partition.next()),
                    next if reply.is_full && (starts.len() == 1 || self.room() == 0) => {
                        return Ok((self.rows, next));
                    }
                    Some(next) => {
                        (at, width) = (next, 1);
                        break;
                    }
                }
            }
        }
    }

    /// The number of further rows that the page can take.
    fn room(&self) -> usize {
        let is_full = self.json_bytes >= JSON_BYTES_MAX || self.memory.is_full(MEMORY_BYTES_MAX);
        if is_full { 0 } else { self.rows_max - self.rows.len() }
    }

    /// One of `count` requests that share the remaining bytes of the page.
    fn create_request(&self, from: Cursor, count: usize, kind: StepKind) -> ScanPartition {
        let limits = PageLimits {
            policy: self.policy.to_owned(),
            rows: self.room(),
            json_bytes: JSON_BYTES_MAX.saturating_sub(self.json_bytes) / count,
            memory_bytes: MEMORY_BYTES_MAX.saturating_sub(self.memory.bytes()) / count,
        };
        let selection = SelectionText::Query(self.text.to_owned());
        ScanPartition {
            from,
            selection,
            output: ScanOutput::Rows(limits),
            is_short: kind == StepKind::Short,
        }
    }
}
