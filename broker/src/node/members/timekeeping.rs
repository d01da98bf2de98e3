//! Stores the history of the hub's clock with the list of nodes, so that its running time continues after a stop.

use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::clock_history::ClockHistory;

use crate::clock;
use crate::node::cluster::Cluster;

/// Interval between checks whether the clock has jumped.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The running time that a crash can lose, in milliseconds. Messages and events then stay that much longer.
const UNSAVED_MS_MAX: u64 = 10_000;

/// Continues the history when this node begins to lead: its own if that is current, or else the stored one with a new run.
pub(crate) async fn resume(cluster: &Cluster, mut stored: ClockHistory) -> Result<(), HubError> {
    if clock::is_current(&stored) {
        return Ok(());
    }
    // The number of the run is stored before any node uses it, so that no two runs have the same one.
    let reserve = cluster.members().change(|hub| {
        stored.clone_from(&hub.clock);
        hub.clock.start(clock::machine_clock());
        Ok(true)
    });
    match reserve.await {
        // A node must start even if its log is full.
        Ok(_) | Err(HubError::StorageFull) => clock::begin_run(stored),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Stores the history at intervals and after each jump, while this node leads the system partition.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut saved = ClockHistory::default();
    loop {
        clock::sleep_aligned(CHECK_EVERY).await;
        let leads = cluster.replicas().leads_system();
        let Some(history) = clock::history().filter(|_| leads) else { continue };
        let unsaved = history.now().running.0.abs_diff(saved.now().running.0);
        if (unsaved >= UNSAVED_MS_MAX || !history.has_same_spans(&saved)) && save(&cluster).await {
            saved = history;
        }
    }
}

/// Stores the current history. Returns false if that is not possible now.
pub(crate) async fn save(cluster: &Cluster) -> bool {
    let change = cluster.members().change::<HubError>(|hub| {
        let current = clock::history().filter(|_| clock::is_current(&hub.clock));
        Ok(current.map(|history| hub.clock = history).is_some())
    });
    let stored = change.await;
    stored.inspect_err(|error| tracing::debug!(%error, "failed to store how the clock ran")).is_ok()
}
