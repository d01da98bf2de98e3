//! Starts the scope of a partition when this node begins to lead it, and ends it with the term.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::PARTITIONS_MAX;

use crate::clock;
use crate::defects::Defect;
use crate::leader::actor::Directory;
use crate::leader::devices::notice_expiry::expire_notices;
use crate::leader::devices::presence::store_presences;
use crate::leader::devices::sweep::{reset_stale_connections, sweep};
use crate::leader::devices::troubles::expire_troubles;
use crate::leader::event_source::trimming::trim;
use crate::leader::system::stored_settings::follow_tags;
use crate::leader::{HubState, Leader};

/// Interval between checks for idle actors.
const PASSIVATE_EVERY: Duration = Duration::from_secs(5);

/// Follows the leadership of a partition, until dropped. `run` starts with each term, and is dropped at its end.
pub(crate) async fn follow<F: Future<Output = ()>>(
    state: &Arc<HubState>,
    id: PartitionId,
    run: impl Fn() -> F,
) {
    let partition = state.partition(id);
    let mut leadership = partition.leadership();
    while let Ok(term) =
        leadership.wait_for(|leadership| leadership.leading).await.map(|leadership| leadership.term)
    {
        let scope = partition.in_term(Some(term));
        let work = async {
            if id != PartitionId::System {
                Box::pin(Leader::new(state.clone()).splits().prepare_term(&scope, term)).await;
            }
            state.lead(id, Some(term));
            run().await;
            pending::<()>().await;
        };

        tokio::select! {
            biased;
            () = scope.wait_for_end(), if !Defect::TaskOutlivesTerm.is_seeded() => {}
            () = work => {}
        }
        state.lead(id, None);
    }
}

impl Leader {
    /// Follows the leadership of all device partitions, also of later ones, on the current thread. See [`Self::maintain_partition`].
    pub(crate) async fn follow_partitions(self, idle: Duration, patience: Duration) {
        for id in PartitionId::devices(PARTITIONS_MAX) {
            self.state.wait_for_layout(|layout| id.exists(layout.total())).await;
            let leader = self.clone();
            actix_rt::spawn(async move {
                follow(&leader.state, id, || leader.maintain_partition(id, idle, patience)).await;
            });
        }
    }

    /// Runs the background work of a device partition's leader, until dropped. Actors leave memory after `idle`, and nodes
    /// have `patience` to attach their sessions.
    pub(crate) async fn maintain_partition(
        &self,
        partition: PartitionId,
        idle: Duration,
        patience: Duration,
    ) {
        // Until then, its records are copies that nothing may change.
        self.state.wait_for_layout(|layout| partition.exists(layout.active)).await;
        let Ok(directory) = self.state.directory_at(partition) else { return };
        let context = directory.context();
        tokio::join!(
            sweep(&directory),
            store_presences(&directory),
            expire_troubles(context),
            expire_notices(context),
            reset_stale_connections(&self.state, &directory, patience),
            passivate(&directory, idle),
            trim(&self.state, context.partition()),
            follow_tags(context),
            self.run_shard(context.clone(), patience),
            self.splits().end_outdated_term(context),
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
