//! The tasks that run while this node leads a partition.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::auth::PolicySet;
use ironhub_domain::ids::PartitionId;
use tokio::sync::watch;

use super::Environment;
use crate::blob::Storage;
use crate::leader::Leader;
use crate::leader::dispatch::scopes;
use crate::metrics;
use crate::router::Router;
use crate::tasks::{jobs, transfer};

/// Pause after this node has failed to take over.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The parts that exist when the hub has started.
pub(super) struct Started {
    pub(super) blob: Arc<Storage>,
    pub(super) write_hub_env: Box<WritePolicies>,
}

type WritePolicies = dyn Fn(&PolicySet) -> anyhow::Result<()>;

/// Follows the leadership of all partitions, on the current thread.
pub(super) fn start(
    environment: &Environment,
    leader: &Leader,
    router: &Router,
    started: watch::Receiver<Option<Rc<Started>>>,
) {
    let idle = environment.config.passivate_after;
    let patience = environment.config.cluster.isolation;
    actix_rt::spawn(leader.clone().follow_partitions(idle, patience));
    let environment = environment.clone();
    let router = router.clone();
    let leader = leader.clone();
    actix_rt::spawn(async move {
        let lead = || lead_system(&environment, &leader, &router, started.clone());
        scopes::follow(leader.state(), PartitionId::System, lead).await;
    });
}

/// Does everything that exists once in a hub, until dropped.
async fn lead_system(
    environment: &Environment,
    leader: &Leader,
    router: &Router,
    mut started: watch::Receiver<Option<Rc<Started>>>,
) {
    let Some(leader) = leader.as_system_leader() else { return };
    let router = router.acting_as(leader.clone());
    let load_files = || {
        if let Some(Err(error)) =
            leader.state().services.load().as_ref().map(|services| services.load_shared_files())
        {
            tracing::error!(%error, "this node may use old keys");
        }
    };
    let _end = scopeguard::guard((), |()| {
        metrics::configurations::set_rolling_out(false);
        // This node may have changed a key without storing it.
        load_files();
    });
    while let Err(error) = environment.duties.take_over().await {
        tracing::error!(
            error = format!("{error:#}"),
            "failed to take over the hub, will try again"
        );
        tokio::time::sleep(RETRY_AFTER).await;
    }
    load_files();
    let Ok(Some(started)) = started.wait_for(Option::is_some).await.map(|started| started.clone())
    else {
        return;
    };
    let tasks = async {
        // Afterwards, no node accepts the requests of the former leader's tasks.
        while leader.spread_facts().await.is_err() {
            tokio::time::sleep(RETRY_AFTER).await;
        }
        let transfers = environment.config.data_dir.join("transfers");
        tokio::join!(
            leader.maintain_system(),
            jobs::run(router.clone()),
            transfer::run(router.clone(), started.blob.clone(), transfers),
        );
    };
    tokio::join!(tasks, follow_policies(&router, &started), environment.duties.publish_files());
}

async fn follow_policies(router: &Router, started: &Started) {
    let mut changes = router.watch_credentials();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        if let Err(error) = (started.write_hub_env)(&router.policies()) {
            tracing::error!(error = format!("{error:#}"), "failed to update hub.env");
        }
    }
}
