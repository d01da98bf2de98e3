//! Starts the scope of a partition when this node begins to lead it, and ends it with the term.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::ids::PartitionId;

use crate::clock;
use crate::defects::Defect;
use crate::leader::actor::Directory;
use crate::leader::devices::sweep::{reset_stale_connections, sweep};
use crate::leader::event_source::trimming::trim;
use crate::leader::system::stored_settings::follow_tags;
use crate::leader::{HubState, Leader};

/// Interval between checks for idle actors.
const PASSIVATE_EVERY: Duration = Duration::from_secs(5);

/// Follows the leadership of a partition, until dropped. `run` starts with each term, and is dropped at its end.
pub(crate) async fn follow<F: Future<Output = ()>>(
    state: &HubState,
    id: PartitionId,
    run: impl Fn() -> F,
) {
    let partition = state.partition(id);
    let mut leadership = partition.leadership();
    while let Ok(term) =
        leadership.wait_for(|leadership| leadership.leading).await.map(|leadership| leadership.term)
    {
        state.lead(id, Some(term));
        let work = async {
            run().await;
            pending::<()>().await;
        };
        let scope = partition.in_term(Some(term));
        tokio::select! {
            biased;
            () = scope.wait_for_end(), if !Defect::TaskOutlivesTerm.is_seeded() => {}
            () = work => {}
        }
        state.lead(id, None);
    }
}

impl Leader {
    /// Runs the background work of a device partition's leader, until dropped. Actors leave memory after `idle`, and nodes
    /// have `patience` to attach their sessions.
    pub(crate) async fn maintain_partition(
        &self,
        partition: PartitionId,
        idle: Duration,
        patience: Duration,
    ) {
        let Ok(directory) = self.state.directory_at(partition) else { return };
        let context = directory.context();
        tokio::join!(
            sweep(&directory),
            reset_stale_connections(&self.state, &directory, patience),
            passivate(&directory, idle),
            trim(&self.state, context.partition()),
            follow_tags(context),
            self.configurator().review_partition(partition),
        );
    }
}

async fn passivate(directory: &Arc<Directory>, idle: Duration) {
    loop {
        clock::sleep_aligned(PASSIVATE_EVERY).await;
        directory.passivate(idle);
    }
}
