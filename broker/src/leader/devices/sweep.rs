//! Periodic maintenance of message queues: expired locks are released and expired messages removed, also for inactive
//! devices. After a change of the leader, stale connection states are reset.

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::RunningMs;

use crate::clock;
use crate::leader::HubState;
use crate::leader::actor::Directory;
use crate::partition::{index, records};

/// Interval between searches for queues with expired locks or messages.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Time for which a partition without changes is searched in advance, in milliseconds. A longer range would contain more
/// deleted keys, which make the search slow.
const LOOK_AHEAD_MS: u64 = 20_000;
/// Interval between checks whether all nodes have attached their sessions.
const RESUMES_CHECK: Duration = Duration::from_millis(100);

/// Maximum number of queues that one round processes for each partition. The next round continues after them, so that
/// queues whose commands fail hold back no others.
const QUEUES_AT_ONCE: usize = 256;
/// Maximum number of queues that are processed at the same time.
const UNDER_WAY_MAX: usize = 16;

/// Processes the queues of a partition until dropped. Each queue is processed by the actor of its device, which also delivers
/// the released messages.
pub(in crate::leader) async fn sweep(directory: &Directory) {
    let applied = directory.context().partition().applied_index();
    let mut known_index = None;
    // No queue is due before this time, unless the partition changes.
    let mut idle_until = RunningMs(0);
    let mut last = None;
    loop {
        clock::sleep_aligned(SWEEP_EVERY).await;
        // Read before the records, so that a later change is noticed in the next round.
        let index = *applied.borrow();
        let now = clock::hub_time().running;
        if known_index.replace(index) != Some(index) {
            idle_until = RunningMs(0);
        } else if now >= idle_until {
            idle_until = look_ahead(directory, now);
        }
        if now < idle_until {
            last = None;
            continue;
        }
        if let Err(error) = sweep_partition(directory, &mut last).await {
            tracing::warn!(%error, "failed to process expired C2D messages");
        }
    }
}

/// Returns a time before which no queue of the partition is due. That is `now` if one is due soon, or after an error.
fn look_ahead(directory: &Directory, now: RunningMs) -> RunningMs {
    let until = RunningMs(now.0.saturating_add(LOOK_AHEAD_MS));
    let context = directory.context();
    let due = context.read(|store, id| records::c2d_due(store, id, until, &mut None, 1));
    if due.is_ok_and(|due| due.is_empty()) { until } else { now }
}

/// Waits until all nodes have attached their sessions, or have been silent for `patience`. Then marks the identities as
/// disconnected that are connected only according to their records.
pub(in crate::leader) async fn reset_stale_connections(
    hub: &HubState,
    directory: &Directory,
    patience: Duration,
) {
    let context = directory.context();
    let network = &hub.links.network;
    while context.awaits_sessions() {
        let nodes = [&network.others()[..], &[network.node()]].concat();
        if nodes.into_iter().all(|node| context.resumes().is_over(node, 0, None, patience)) {
            context.resumes().stop_waiting();
        } else {
            tokio::time::sleep(RESUMES_CHECK).await;
        }
    }
    if let Err(error) = reset_partition_connections(directory).await {
        tracing::warn!(%error, "failed to reset stale connection states");
    }
}

async fn reset_partition_connections(directory: &Directory) -> Result<(), HubError> {
    let Some(value) = index::index_value(&"Connected".into()) else { return Ok(()) };
    let mut after = None;
    loop {
        let connected = directory.context().read(|store, partition| {
            let place = (index::CONNECTION_STATE, value.as_slice());
            records::list_indexed(store, partition, place, after.as_ref(), QUEUES_AT_ONCE)
        })?;
        let Some(last) = connected.last() else { return Ok(()) };
        after = Some(last.clone());
        let began = Instant::now();
        stream::iter(connected)
            .for_each_concurrent(UNDER_WAY_MAX, |identity| async move {
                if let Err(error) = reset_connection(directory, identity).await {
                    tracing::debug!(%error, "failed to check a connection state");
                }
            })
            .await;
        directory.context().partition().pause_after(began).await;
    }
}

/// Marks the identity as disconnected if its record says "connected" but it has no live session.
async fn reset_connection(directory: &Directory, identity: IdentityId) -> Result<(), HubError> {
    let device = directory.handle(&identity.device)?;
    device
        .ask(move |actor, reply, ctx| {
            actor.stop_waiting(identity.module.as_ref(), CloseReason::NodeLost, ctx);
            let _ = reply.send(Ok(()));
        })
        .await
}

/// Processes the queues that are due after `last`, and replaces it.
async fn sweep_partition(
    directory: &Directory,
    last: &mut Option<(RunningMs, IdentityId)>,
) -> Result<(), HubError> {
    let context = directory.context();
    if !context.partition().is_led() {
        return Ok(());
    }
    let now = clock::hub_time().running;
    let due = context
        .read(|store, partition| records::c2d_due(store, partition, now, last, QUEUES_AT_ONCE))?;
    stream::iter(due)
        .for_each_concurrent(UNDER_WAY_MAX, |identity| async move {
            if let Err(error) = sweep_queue(directory, identity).await {
                tracing::debug!(%error, "failed to process an expired C2D queue");
            }
        })
        .await;
    Ok(())
}

async fn sweep_queue(directory: &Directory, identity: IdentityId) -> Result<(), HubError> {
    let device = directory.handle(&identity.device)?;
    device.ask(|actor, reply, ctx| actor.sweep_c2d(identity.module, reply, ctx)).await
}
