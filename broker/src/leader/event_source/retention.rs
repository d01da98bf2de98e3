//! Deletes events, on the system leader: it alone knows all readers, and can ask all disks.
//!
//! In each round, the leader of a partition plans its deletions. The losses of the readers are stored before the events are
//! deleted, so that no crash hides one. [`ironhub_domain::partition::retention`] has the rule.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_api::replies::Json;
use ironhub_api::requests::losses::RecordLoss;
use ironhub_api::requests::retention::{FindGiveWay, GiveWay, PlanTrims, PlannedTrim, TrimEvents};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::loss::LossReport;
use ironhub_domain::partition::Stream;
use ironhub_domain::version::ClusterVersion;
use tokio::time::{Instant, sleep};

use super::EventLogs;
use super::readers::{GroupReader, Reader};
use crate::leader::inspection::BACKLOGS_AT_ONCE;
use crate::metrics::hub::GaugeSet;

/// Interval between two rounds while the disks have room.
pub(super) const RETENTION_EVERY: Duration = Duration::from_secs(30);
/// Interval between two looks at the disks while events outlive their retention time, and delay of the first round.
const DISKS_EVERY: Duration = Duration::from_secs(2);

/// The events that stay after a round.
#[derive(Default)]
struct Remainder {
    /// For each reader that has any, its events beyond the retention time.
    overdue: BTreeMap<String, u64>,
    /// For each endpoint, its unsent dead letters.
    dead_letters: BTreeMap<String, u64>,
    /// Whether any events could give way, or a partition has not answered.
    may_give_way: bool,
}

impl Remainder {
    fn add(&mut self, other: Self) {
        for (sums, counts) in
            [(&mut self.overdue, other.overdue), (&mut self.dead_letters, other.dead_letters)]
        {
            counts.into_iter().for_each(|(name, count)| *sums.entry(name).or_default() += count);
        }
        self.may_give_way |= other.may_give_way;
    }
}

impl EventLogs<'_> {
    /// Runs the rounds, until dropped.
    pub(in crate::leader) async fn apply_retention(self) {
        let gauges = GaugeSet::new();
        let mut settings = self.leader.facts().settings.subscribe();
        let (mut due, mut may_give_way) = (Instant::now(), true);
        loop {
            tokio::select! {
                () = sleep(if may_give_way { DISKS_EVERY } else { RETENTION_EVERY }) => {}
                Ok(()) = settings.changed() => due = Instant::now(),
            }
            if self.leader.cluster_version() < ClusterVersion::V0_3 {
                continue;
            }
            let nodes = self.leader.call_nodes(|node| FindGiveWay { node }).await;
            let short = Vec::from_iter(nodes.replies.into_values().flatten());
            if short.is_empty() && Instant::now() < due {
                continue;
            }
            due = Instant::now() + RETENTION_EVERY;
            match self.run_round(&short).await {
                Ok(remainder) => {
                    gauges.set_retention(&remainder.overdue, &remainder.dead_letters);
                    may_give_way = remainder.may_give_way;
                }
                Err(error) => tracing::warn!(%error, "failed to delete old events"),
            }
        }
    }

    async fn run_round(self, short: &[GiveWay]) -> Result<Remainder, HubError> {
        let groups = self.list_group_readers().await?;
        let trims = Vec::from_iter(
            self.leader.device_partitions().map(|id| self.trim_partition(id, &groups, short)),
        );
        let mut results = stream::iter(trims).buffer_unordered(BACKLOGS_AT_ONCE);
        let mut all = Remainder::default();
        while let Some(result) = results.next().await {
            all.add(result.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to delete old events; the next round retries");
                Remainder { may_give_way: true, ..Remainder::default() }
            }));
        }
        Ok(all)
    }

    async fn trim_partition(
        self,
        partition: PartitionId,
        groups: &[GroupReader],
        short: &[GiveWay],
    ) -> Result<Remainder, HubError> {
        let mut positions = Vec::new();
        let mut unread = BTreeMap::<Stream, u64>::new();
        for group in groups {
            let (next, hold) = self.locate(group, partition).await?;
            positions.push((group.log, group.reader.clone(), next));
            if let Some(hold) = hold {
                unread
                    .entry(group.log)
                    .and_modify(|first| *first = hold.min(*first))
                    .or_insert(hold);
            }
        }
        let short = short.iter().filter(|node| node.partitions.contains(&partition));
        let held_from = short.map(|node| node.before).max().unwrap_or_default();
        let request = PlanTrims { partition, unread: unread.into_iter().collect(), held_from };
        let routes = self.leader.facts().routes.load_full();
        let mut remainder = Remainder::default();
        for plan in self.leader.try_call(request).await? {
            let PlannedTrim { mark, log, .. } = plan;
            let groups = positions.iter().filter(|(log, ..)| *log == mark.stream);
            let mut readers =
                Vec::from_iter(groups.map(|(_, reader, next)| (reader.clone(), *next)));
            if let Some(((endpoint, is_dead), next)) =
                routes.find_waiting(mark.stream).zip(plan.undelivered)
            {
                let name = endpoint.name.clone();
                if is_dead {
                    *remainder.dead_letters.entry(name.clone()).or_default() +=
                        log.count_from(next.max(mark.sequence));
                }
                readers.push((
                    if is_dead { Reader::DeadLetters(name) } else { Reader::Endpoint(name) },
                    next,
                ));
            }
            for (reader, next) in readers {
                if let Some(report) = report_loss(&reader, next, partition, &plan) {
                    self.leader.call(RecordLoss { report: Json(report) }).await?;
                }
                let overdue = log.count(next.max(mark.sequence)..plan.first_unexpired);
                if overdue > 0 {
                    *remainder.overdue.entry(reader.subject()).or_default() += overdue;
                }
            }
            remainder.may_give_way |= mark.sequence < plan.first_unexpired;
            if mark.sequence > log.first_sequence {
                self.leader.try_call(TrimEvents { partition, mark }).await?;
            }
        }
        Ok(remainder)
    }
}

/// The events that a deletion takes from a reader whose next event is `next`.
fn report_loss(
    reader: &Reader,
    next: u64,
    partition: PartitionId,
    PlannedTrim { mark, log, .. }: &PlannedTrim,
) -> Option<LossReport> {
    reader.report_loss(mark.stream, partition, log, next.max(log.first_sequence)..mark.sequence)
}

#[cfg(test)]
mod tests {
    use ironhub_domain::partition::{EventLog, NewBatch, RestoreTime, TrimMark};
    use ironhub_domain::time::UnixMs;

    use super::*;

    #[test]
    fn a_loss_counts_the_deleted_events_after_the_reader_without_the_gap_of_a_restore() {
        let mut log = EventLog { first_sequence: 2, next_sequence: 9, ..EventLog::default() };
        log.skip_lost_numbers(RestoreTime(UnixMs(5)));
        log.append(NewBatch { count: 3, bytes: 30, last_event_at: 20, stamped: UnixMs(0) })
            .unwrap();
        for (next, kept, lost) in
            [(0, 5, 3), (4, 5, 1), (5, 5, 0), (7, 5, 0), (7, log.next_sequence, 5)]
        {
            let mark = TrimMark { stream: Stream::BUILT_IN, sequence: kept, offset: 0 };
            let plan = PlannedTrim { mark, log, first_unexpired: kept, undelivered: None };
            let report =
                report_loss(&Reader::Endpoint("db".into()), next, PartitionId::Device(0), &plan);
            assert_eq!(report.map_or(0, |report| report.numbers.count()), lost, "{next} {kept}");
        }
    }
}
