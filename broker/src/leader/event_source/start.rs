//! The first start of an Event Hubs group in a partition. Later ones need no care, because the hub then keeps the events for it.

use ironhub_api::replies::Json;
use ironhub_api::requests::losses::RecordLoss;
use ironhub_domain::event::StartPosition;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::Stream;

use super::EventLogs;
use super::readers::Reader;
use crate::partition::records;

impl EventLogs<'_> {
    /// Returns the position at which a receiver starts. It reports a checkpoint whose following events are deleted as a loss.
    pub(crate) async fn check_start(
        self,
        stream: Stream,
        group: &str,
        partition: PartitionId,
        position: StartPosition,
    ) -> StartPosition {
        let known = self.find_positions(stream, group);
        let has_read = |id| known.iter().any(|known| known.partition == id);
        match position {
            _ if has_read(partition) => {}
            // The client has no checkpoint after a doubling, and would skip the events of the devices that have moved.
            StartPosition::Latest if self.list_ancestors(partition).any(has_read) => {
                return StartPosition::Earliest;
            }
            // Programs use the number 0 for the earliest event.
            StartPosition::Sequence { value: value @ 1.., inclusive } => {
                let next = value.saturating_add((!inclusive).into());
                self.report_expired(stream, group, partition, next).await;
            }
            _ => {}
        }
        position
    }

    /// The partitions that had the devices of this one before doublings.
    fn list_ancestors(self, partition: PartitionId) -> impl Iterator<Item = PartitionId> {
        let own = partition.number().unwrap_or_default();
        let first =
            records::hub(self.leader.state.store()).ok().flatten().map(|hub| hub.partitions);
        let counts = std::iter::successors(first, |count| count.checked_mul(2));
        counts
            .take_while(move |count| *count <= own)
            .map(move |count| PartitionId::Device(own % count))
    }

    async fn report_expired(
        self,
        stream: Stream,
        group: &str,
        partition: PartitionId,
        next: u64,
    ) -> Option<()> {
        let (log, _) = self.find_backlog(partition, stream, u64::MAX).await.ok()?;
        let mut logs = self.leader.inspector().list_endpoints().into_iter();
        let mut groups = self.leader.system_records().consumer_groups().ok()?.into_iter();
        let reader = Reader::Group {
            log: logs.find(|(_, own, _)| *own == stream)?.0,
            name: groups.find(|known| known.is_named(group))?.name,
        };
        let report = reader.report_loss(stream, partition, &log, next..log.first_sequence)?;
        self.leader.try_call(RecordLoss { report: Json(report) }).await.ok()
    }
}
