//! The leader of the system partition, which does everything that exists once in a hub.

pub(super) mod changes;
pub(super) mod documents;
mod doubling;
pub(super) mod hub;
mod losses;
pub(super) mod notice_queue;
pub(super) mod notices;
pub(super) mod routing;
pub(super) mod settings;
pub(crate) mod stored_settings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::ids::{NodeId, PartitionId};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use super::configurations::{Counts, RecentCounts};
use super::coordinator::GroupTable;
use super::{HubState, Leader};
use crate::partition::Partition;
use notices::NoticeQueues;

/// Work that a change of a leader may have interrupted is repeated when no leader has changed for this time.
pub(super) const QUIET_TIME: Duration = Duration::from_secs(1);

/// The state that exists while this node leads the system partition in one term.
pub(crate) struct SystemScope {
    pub(super) partition: Partition,
    pub(super) term: u64,
    pub(super) started: Instant,
    /// When each node last asked for a lease on the facts.
    pub(super) leases: parking_lot::Mutex<BTreeMap<NodeId, Instant>>,
    pub(super) notices: NoticeQueues,
    pub(super) counts: Counts,
    pub(super) rollouts: RecentCounts,
    pub(super) kafka_groups: GroupTable,
    /// The size of the changes that were stored in this term.
    change_bytes: watch::Sender<usize>,
    /// Locked while a job event is stored, so that no event is stored twice.
    pub(super) job_events: Mutex<()>,
    /// Locked while an import or export is created, because only one may run at a time.
    pub(super) transfers: Mutex<()>,
    /// Locked while a gateway gets a parent.
    pub(super) hierarchy: Mutex<()>,
    /// Locked while the positions of consumer groups are stored.
    pub(super) positions: Mutex<()>,
    /// Locked while a policy changes, because the command that deletes one has no condition.
    pub(super) policies: Mutex<()>,
    /// Locked while the rules or an account of free topics change.
    pub(super) topic_access: Mutex<()>,
    /// Locked while the layout of the partitions changes.
    layout: Mutex<()>,
    /// Locked while a loss changes.
    losses: Mutex<()>,
}

impl SystemScope {
    pub(super) fn new(state: &HubState, partition: Partition, term: u64) -> Arc<Self> {
        Arc::new(Self {
            partition,
            term,
            started: Instant::now(),
            leases: Default::default(),
            notices: NoticeQueues::new(state),
            counts: Counts::default(),
            rollouts: RecentCounts::default(),
            kafka_groups: GroupTable::default(),
            change_bytes: watch::Sender::new(0),
            job_events: Mutex::default(),
            transfers: Mutex::default(),
            hierarchy: Mutex::default(),
            positions: Mutex::default(),
            policies: Mutex::default(),
            topic_access: Mutex::default(),
            layout: Mutex::default(),
            losses: Mutex::default(),
        })
    }
}

impl Leader {
    /// This node in its role as the leader of the system partition, if it has it. Other leaders refuse its requests as soon as
    /// they know of a later term.
    pub(crate) fn as_system_leader(&self) -> Option<Self> {
        Some(Self { state: self.state.clone(), system: Some(self.state.system.load_full()?) })
    }

    pub(super) fn system(&self) -> Result<&SystemScope, HubError> {
        self.system.as_deref().ok_or(HubError::NoLeader { partition: PartitionId::System })
    }

    /// Whether this is the leader of the system partition, and its term has not ended.
    pub fn leads_system(&self) -> bool {
        self.system().is_ok_and(|system| system.partition.is_led())
    }

    /// Runs the background work of the system partition's leader, until dropped.
    pub(crate) async fn maintain_system(&self) {
        let forget = async {
            loop {
                let moved = self.wait_for_moves();
                if let Err(error) = self.system_records().forget_retired().await {
                    tracing::warn!(%error, "failed to delete the events of deleted endpoints");
                }
                moved.await;
            }
        };
        let Ok(coordinator) = self.coordinator() else { return };
        tokio::join!(
            forget,
            coordinator.keep_time(),
            self.configurator().keep_rolled_out(),
            self.configurator().follow_plans(),
            self.system_records().trim_changes(),
            self.system_records().follow_losses(),
            self.system_records().follow_doublings(),
            self.event_logs().keep_positions(),
            self.event_logs().apply_retention(),
            self.devices().measure_troubles(),
            self.retained().maintain(),
        );
    }

    /// Resolves when a leader has changed since this call, and all have been stable for a moment.
    pub(super) fn wait_for_moves(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.state.links.leaders.watch();
        async move {
            // The sender lives as long as the hub.
            let _ = changes.changed().await;
            loop {
                changes.mark_unchanged();
                sleep(QUIET_TIME).await;
                if !changes.has_changed().unwrap_or(false) {
                    return;
                }
            }
        }
    }
}

/// Reads and changes the documents, policies, routes and settings in the system partition.
#[derive(Clone, Copy)]
pub(crate) struct SystemRecords<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn system_records(&self) -> SystemRecords<'_> {
        SystemRecords { leader: self }
    }
}
