//! Shows people what a device does and where its messages go. Nothing here changes a record.
//!
//! | module | answers |
//! | --- | --- |
//! | `watch` | What happens between this device and the hub now? |
//! | `search` | Which messages has it sent? |
//! | `trace` | Why was this message delivered, or not? |
//! | `preview` | the previews of messages for all of them |

mod preview;
mod search;
mod trace;
mod watch;

use std::future::ready;

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_api::replies::inspection::{C2dQueue, QueuedMessage};
use ironhub_api::requests::inspection::Position;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{Destination, EndpointKind};
use tokio::sync::Semaphore;

use super::{Leader, run_blocking};
use crate::clock;

/// Event logs that one request measures at the same time.
pub(super) const BACKLOGS_AT_ONCE: usize = 16;

/// Limits the threads that read the disk for people, so that devices do not notice them.
static READS: Semaphore = Semaphore::const_new(2);

async fn read_disk<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, HubError> + Send + 'static,
) -> Result<T, HubError> {
    let permit = READS.acquire().await;
    run_blocking(move || {
        let _permit = permit;
        read()
    })
    .await?
}

/// Finds messages, and shows their path and the state of their destinations.
#[derive(Clone, Copy)]
pub(crate) struct Inspector<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn inspector(&self) -> Inspector<'_> {
        Inspector { leader: self }
    }
}

impl Inspector<'_> {
    pub(super) async fn list_c2d(self, device: DeviceId) -> Result<C2dQueue, HubError> {
        self.leader.existing_actor(&device)?;
        let context = self.leader.state.context(&device);
        let identity = IdentityId::device(device);
        read_disk(move || {
            let queue = context.load_c2d_queue(&identity)?;
            let now = clock::hub_time();
            let mut messages = Vec::new();
            for entry in queue.entries.iter().filter(|entry| !entry.has_expired(now)) {
                let message = context.load_c2d_message(&identity, entry.sequence)?;
                let Some(message) = message else { continue };
                messages.push(QueuedMessage {
                    sequence_number: entry.sequence,
                    message_id: entry.message_id.clone(),
                    enqueued_time: entry.enqueued,
                    expiry_time: entry.expires,
                    delivery_count: entry.delivery_count,
                    is_locked: entry.lock.is_some(),
                    properties: preview::write_properties(&message.properties, preview::SHORT),
                    body: preview::write_body(&message.body, message.body.len(), preview::SHORT),
                });
            }
            Ok(C2dQueue { messages })
        })
        .await
    }

    pub(super) async fn positions(
        self,
        partition: Option<PartitionId>,
        is_brief: bool,
    ) -> Result<Vec<Position>, HubError> {
        let streams = self.leader.facts().routes.load().all_streams();
        let mut positions = self.leader.state.cursors.positions();
        positions.retain(|position| {
            // Another node may deliver now.
            let is_current = position.readers > 0 || !position.group.is_empty();
            is_current
                && streams.contains(&position.stream)
                && partition.is_none_or(|p| p == position.partition)
        });
        if is_brief {
            return Ok(positions);
        }
        let measured = stream::iter(positions).map(|position| async move {
            let Position { partition, stream, next, .. } = position;
            let (log, oldest) =
                self.leader.event_logs().find_backlog(partition, stream, next).await?;
            Ok(Position { waiting: log.count_from(next), oldest, ..position })
        });
        // The status names the partitions without a leader. They must not hide the positions in all others.
        let measured = measured.buffered(BACKLOGS_AT_ONCE).filter(|position| {
            ready(partition.is_some() || !matches!(position, Err(HubError::NoLeader { .. })))
        });
        measured.try_collect().await
    }

    /// The name, the event log and the kind of each endpoint. The built-in one comes first.
    pub(crate) fn list_endpoints(self) -> Vec<(String, Stream, EndpointKind)> {
        let routes = self.leader.facts().routes.load();
        let built_in = routes.table().name(Destination::BuiltIn).to_owned();
        let others = routes
            .endpoint_streams()
            .map(|(endpoint, stream)| (endpoint.name.clone(), stream, endpoint.kind.clone()));
        [(built_in, Stream::BUILT_IN, EndpointKind::EventLog)].into_iter().chain(others).collect()
    }

    /// Whether any of the partitions that answer has ever stored a message.
    pub(crate) async fn has_messages(self) -> bool {
        let streams = self.leader.facts().routes.load().all_streams();
        let logs = streams
            .into_iter()
            .flat_map(|stream| self.leader.device_partitions().map(move |id| (id, stream)));
        let logs = stream::iter(Vec::from_iter(logs))
            .map(|(id, stream)| self.leader.event_logs().find_backlog(id, stream, u64::MAX));
        logs.buffer_unordered(BACKLOGS_AT_ONCE)
            .any(|log| ready(log.is_ok_and(|(log, _)| log.next_sequence > 0)))
            .await
    }
}
