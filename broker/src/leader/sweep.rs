//! Periodic maintenance of message queues: expired locks are released and expired messages removed, also for inactive
//! devices. After a start of the node, stale connection states are reset.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;

use super::HubState;
use super::actor::Directory;
use crate::clock;
use crate::partition::{index, records};

/// Interval between searches for queues with expired locks or messages.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of queues that one round processes for each partition. The next round continues after them, because queues
/// with messages that may have expired stay due.
const QUEUES_AT_ONCE: usize = 256;
/// Maximum number of queues that are processed at the same time.
const UNDER_WAY_MAX: usize = 16;

/// Processes the queues of this node's partitions until dropped. Each queue is processed by the actor of its device,
/// which also delivers the released messages.
pub(crate) async fn sweep(hub: Arc<HubState>) {
    // Each partition has its own loop, so that a slow one does not delay the others.
    join_all(hub.directories().iter().map(|directory| async move {
        let mut last = None;
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            if let Err(error) = sweep_partition(directory, &mut last).await {
                tracing::warn!(%error, "failed to process expired C2D messages");
            }
        }
    }))
    .await;
}

/// Marks all identities as disconnected that were connected when the node stopped, unless they have already
/// reconnected.
pub(crate) async fn reset_stale_connections(hub: Arc<HubState>) {
    join_all(hub.directories().iter().map(|directory| async move {
        if let Err(error) = reset_partition_connections(directory).await {
            tracing::warn!(%error, "failed to reset stale connection states");
        }
    }))
    .await;
}

async fn reset_partition_connections(directory: &Directory) -> Result<(), HubError> {
    if !directory.context().partition().has_lead() {
        return Ok(());
    }
    let Some(value) = index::index_value(&"Connected".into()) else { return Ok(()) };
    let mut after = None;
    loop {
        let connected = directory.context().read(|store, group| {
            let place = (index::CONNECTION_STATE, value.as_slice());
            records::list_indexed(store, group, place, after.as_ref(), QUEUES_AT_ONCE)
        })?;
        let Some(last) = connected.last() else { return Ok(()) };
        after = Some(last.clone());
        stream::iter(connected)
            .for_each_concurrent(UNDER_WAY_MAX, |identity| async move {
                if let Err(error) = reset_connection(directory, identity).await {
                    tracing::debug!(%error, "failed to check a connection state");
                }
            })
            .await;
    }
}

/// Marks the identity as disconnected if its record says "connected" but it has no live session. The record of a device is
/// checked when its actor starts.
async fn reset_connection(directory: &Directory, identity: IdentityId) -> Result<(), HubError> {
    let device = directory.handle(&identity.device)?;
    device
        .ask(move |actor, reply, ctx| {
            if let Some(module) = &identity.module {
                actor.restore_presence(Some(module), ctx);
            }
            let _ = reply.send(Ok(()));
        })
        .await
}

/// Processes the queues that are due after `last`, and replaces it.
async fn sweep_partition(
    directory: &Directory,
    last: &mut Option<(UnixMs, IdentityId)>,
) -> Result<(), HubError> {
    let context = directory.context();
    if !context.partition().is_led() {
        return Ok(());
    }
    let due = context
        .read(|store, group| records::c2d_due(store, group, clock::now(), last, QUEUES_AT_ONCE))?;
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
