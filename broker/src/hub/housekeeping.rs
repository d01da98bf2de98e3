//! Figures and metrics of the hub.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ironhub_cluster::storage::StorageError;

use super::{Environment, Figures};
use crate::leader::context::PartitionContext;

use crate::metrics;
use crate::net::admission::Gate;
use crate::partition::records;
use crate::router::HubState;

/// Interval between updates of the hub's figures.
const FIGURES_EVERY: Duration = Duration::from_millis(200);
/// Shortest interval between counts of the queued messages.
const QUEUED_EVERY: Duration = Duration::from_secs(2);
/// The pause after a count is at least this many times as long as the count, so that it uses little of one core.
const QUEUED_PAUSE: u32 = 50;

/// Starts to update the figures and metrics of the hub, on the current thread.
pub(super) fn start(environment: &Environment, state: &Arc<HubState>, gate: &Arc<Gate>) {
    actix_rt::spawn(count(state.clone(), gate.clone(), environment.figures.clone()));
    actix_rt::spawn(count_queued(state.clone()));
}

/// Updates the figures of the hub.
async fn count(state: Arc<HubState>, gate: Arc<Gate>, figures: Arc<Figures>) {
    loop {
        figures.connections.store(gate.open(), Ordering::Relaxed);
        metrics::connections::open(gate.open());
        metrics::device::active(state.directories().iter().map(|directory| directory.len()).sum());
        crate::clock::sleep_aligned(FIGURES_EVERY).await;
    }
}

/// Updates the number of queued cloud-to-device messages.
async fn count_queued(state: Arc<HubState>) {
    // The partitions of the last count, with their applied indexes.
    let mut counted = None;
    loop {
        let start = Instant::now();
        let mut led: Vec<_> =
            state.directories().iter().map(|directory| directory.context().clone()).collect();
        led.retain(|context| context.partition().has_lead());
        let indexes: Vec<_> =
            led.iter().map(|context| (context.id(), read_applied(context))).collect();
        if counted.as_ref() != Some(&indexes) {
            match tokio::task::spawn_blocking(move || sum_queued(&led)).await {
                Ok(Ok(count)) => {
                    metrics::device::c2d_queued(count);
                    counted = Some(indexes);
                }
                Ok(Err(error)) => tracing::warn!(%error, "failed to count the queued messages"),
                // The hub ends.
                Err(_) => return,
            }
        }
        tokio::time::sleep((start.elapsed() * QUEUED_PAUSE).max(QUEUED_EVERY)).await;
    }
}

fn read_applied(context: &PartitionContext) -> u64 {
    *context.partition().applied_index().borrow()
}

fn sum_queued(contexts: &[Arc<PartitionContext>]) -> Result<u64, StorageError> {
    contexts.iter().map(|context| records::count_c2d_queued(context.store(), context.id())).sum()
}
