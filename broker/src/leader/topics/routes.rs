//! Keeps the routes of all partitions in the memory of this node.
//!
//! Their version is part of the lease on the facts. A change is answered when every node has learned the new version or has lost its
//! lease, and a node matches messages only with a lease and with the routes of that version.

use std::sync::atomic::{AtomicU64, Ordering};

use ironhub_api::commands::TopicCommand;
use ironhub_domain::HubError;
use ironhub_domain::topics::{RouteChange, RouteTable};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{START_TIME, TopicState};
use crate::leader::{Leader, run_blocking};
use crate::partition::topics;

#[derive(Default)]
pub(super) struct KnownRoutes {
    pub(super) table: RwLock<RouteTable>,
    version: watch::Sender<u64>,
    required: AtomicU64,
}

impl TopicState {
    pub(in crate::leader) fn require_routes(&self, version: u64) {
        self.routes.required.fetch_max(version, Ordering::SeqCst);
    }
}

impl Leader {
    pub(in crate::leader) async fn change_topic_routes(
        &self,
        change: RouteChange,
    ) -> Result<(), HubError> {
        self.system()?.partition.commit(TopicCommand::ChangeRoutes(change).encode()).await?;
        self.spread_facts().await
    }

    /// Waits until this node has all routes whose change was answered before this call.
    pub(super) async fn wait_for_topic_routes(&self) -> Result<(), HubError> {
        self.wait_for_facts().await?;
        let routes = &self.state.topics.routes;
        let required = routes.required.load(Ordering::SeqCst);
        routes
            .version
            .subscribe()
            .wait_for(|version| *version >= required)
            .await
            .map(drop)
            .map_err(|_| HubError::ShuttingDown)
    }

    /// Follows the replica of the system partition, until dropped.
    pub(in crate::leader) async fn follow_topic_routes(&self) {
        let (feed, routes) = (&self.state.watermarks.routes, &self.state.topics.routes);
        let mut changed = feed.watch();
        feed.forget();
        while changed.changed().await.is_ok() {
            if let Some(updates) = feed.take() {
                for (version, change) in
                    updates.into_iter().filter(|(version, _)| *version > *routes.version.borrow())
                {
                    if version != *routes.version.borrow() + 1 {
                        // After a jump, the table may have routes of a lost history.
                        feed.forget();
                        break;
                    }
                    routes.table.write().apply(&change);
                    routes.version.send_replace(version);
                }
                continue;
            }
            let store = self.state.shared_store();
            match run_blocking(move || topics::read_route_table(&*store)).await {
                // A new replica can be behind the former one.
                Ok(Ok((version, _))) if version < *routes.version.borrow() => {}
                Ok(Ok((version, table))) => {
                    *routes.table.write() = table;
                    routes.version.send_replace(version);
                }
                _ => {
                    sleep(START_TIME).await;
                    feed.forget();
                }
            }
        }
    }
}
