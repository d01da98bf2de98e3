//! The partitions of this node.

use std::sync::Arc;

use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, IdentityId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::Directories;
use super::configurations::Counts;
use super::notices::NoticeQueues;
use crate::leader::actor::Directory;
use crate::leader::context::NodeFacts;
use crate::leader::query::Queries;
use crate::partition::reader::hub_error;
use crate::partition::{Partition, SystemChanges, records};
use ironhub_api::views::DeviceView;

/// The state of the hub on this node: facts for all devices, one directory for each device partition, and the system
/// partition.
pub struct HubState {
    facts: Arc<NodeFacts>,
    directories: Directories,
    system: Partition,
    notices: NoticeQueues,
    queries: Queries,
    counts: Counts,
    /// Counts the changes of each kind of document.
    documents: [watch::Sender<u64>; DocumentKind::ALL.len()],
    /// Counts the changes of credentials: shared access policies, certificate authorities and the storage key.
    credential_changes: watch::Sender<u64>,
    event_log_changes: watch::Sender<u64>,
    /// Locked while a job event is stored, so that no event is stored twice.
    job_event_lock: tokio::sync::Mutex<()>,
    /// Locked while facts are loaded from the system partition, so that an older state never replaces a newer one.
    refresh: Mutex<()>,
    /// Locked while an import or export is created, because only one may run at a time.
    transfers: tokio::sync::Mutex<()>,
    /// Locked while a gateway gets a parent.
    hierarchy: tokio::sync::Mutex<()>,
}

impl HubState {
    pub(crate) fn new(
        facts: Arc<NodeFacts>,
        directories: Directories,
        system: Partition,
    ) -> Arc<Self> {
        let contexts: Vec<_> =
            directories.iter().map(|directory| directory.context().clone()).collect();
        let queries = Queries::new(contexts.clone());
        let notices = NoticeQueues::new(contexts, facts.settings.clone());
        let documents = DocumentKind::ALL.map(|_| watch::Sender::new(0));
        Arc::new(Self {
            facts,
            directories,
            system,
            notices,
            queries,
            counts: Counts::default(),
            documents,
            refresh: Mutex::default(),
            credential_changes: watch::Sender::new(0),
            event_log_changes: watch::Sender::new(0),
            job_event_lock: tokio::sync::Mutex::default(),
            transfers: tokio::sync::Mutex::default(),
            hierarchy: tokio::sync::Mutex::default(),
        })
    }

    /// The records that this node has applied.
    pub(crate) fn store(&self) -> &dyn StateStore {
        // There is at least one partition, and all partitions share the store.
        self.directories[0].context().store()
    }

    /// Rebuilds the state that depends on changed records of the system partition, and notifies its watchers. Every node
    /// that runs the hub calls this after it has applied changes, also those that another node requested.
    pub(super) fn follow(&self, before: &SystemChanges, now: &SystemChanges) {
        if let Err(error) = self.refresh_credentials() {
            tracing::error!(%error, "failed to read policies and certificate authorities");
        }
        for kind in DocumentKind::ALL {
            let at = kind as usize;
            if before.documents[at] != now.documents[at] {
                self.refresh_documents(kind);
                self.watcher(kind).send_modify(|count| *count += 1);
            }
        }
        if before.consumer_groups != now.consumer_groups {
            self.event_logs_changed();
        }
    }

    /// Lets changed documents take effect. The node that requested a change calls this before it replies, so that the
    /// caller finds the new state.
    pub(super) fn refresh_documents(&self, kind: DocumentKind) {
        let refreshed = match kind {
            DocumentKind::Configuration => self.refresh_configurations(),
            DocumentKind::Routing => self.refresh_routes(),
            DocumentKind::Settings => self.refresh_settings(),
            DocumentKind::Job
            | DocumentKind::Transfer
            | DocumentKind::Cluster
            | DocumentKind::SharedFile => Ok(()),
        };
        if let Err(error) = refreshed {
            tracing::error!(?kind, %error, "failed to read changed documents");
        }
    }

    pub(super) fn watch_documents(&self, kind: DocumentKind) -> watch::Receiver<u64> {
        self.watcher(kind).subscribe()
    }

    fn watcher(&self, kind: DocumentKind) -> &watch::Sender<u64> {
        &self.documents[kind as usize]
    }

    /// Loads the shared access policies and certificate authorities from the applied records, and notifies watchers if
    /// they changed.
    pub(super) fn refresh_credentials(&self) -> Result<(), HubError> {
        let _one_at_a_time = self.refresh.lock();
        // There is no record before the first start is complete.
        let policies = records::policies(self.store()).map_err(hub_error)?;
        let policies = policies.filter(|policies| *policies != **self.facts.policies.load());
        let authorities = records::authorities(self.store()).map_err(hub_error)?;
        let same_authorities = authorities == **self.facts.authorities.load();
        if policies.is_none() && same_authorities {
            return Ok(());
        }
        if let Some(policies) = policies {
            self.facts.policies.store(Arc::new(policies));
        }
        self.facts.authorities.store(Arc::new(authorities));
        self.credentials_changed();
        Ok(())
    }

    /// Locks the storing of job events.
    pub(super) async fn lock_job_events(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.job_event_lock.lock().await
    }

    pub(super) fn credentials_changed(&self) {
        self.credential_changes.send_modify(|count| *count += 1);
    }

    pub(super) fn watch_credentials(&self) -> watch::Receiver<u64> {
        self.credential_changes.subscribe()
    }

    pub(super) fn event_logs_changed(&self) {
        self.event_log_changes.send_modify(|count| *count += 1);
    }

    pub(super) fn watch_event_logs(&self) -> watch::Receiver<u64> {
        self.event_log_changes.subscribe()
    }

    pub(super) fn transfers(&self) -> &tokio::sync::Mutex<()> {
        &self.transfers
    }

    pub(super) fn hierarchy(&self) -> &tokio::sync::Mutex<()> {
        &self.hierarchy
    }

    /// Notifications for services.
    pub(super) fn notices(&self) -> &NoticeQueues {
        &self.notices
    }

    /// The metrics of configurations.
    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Locks the loading of facts from the system partition.
    pub(super) fn refreshing(&self) -> MutexGuard<'_, ()> {
        self.refresh.lock()
    }

    /// Queries of this node's partitions.
    pub(super) fn queries(&self) -> &Queries {
        &self.queries
    }

    /// The partition with the data of the hub itself.
    pub(super) fn system(&self) -> &Partition {
        &self.system
    }

    pub(crate) fn facts(&self) -> &NodeFacts {
        &self.facts
    }

    pub(crate) fn directories(&self) -> &[Directory] {
        &self.directories
    }

    pub(crate) fn directory(&self, device: &DeviceId) -> &Directory {
        // There is at least one partition, and the hash is lower than their number.
        &self.directories
            [partition_of(device.as_str().as_bytes(), self.directories.len() as u32) as usize]
    }

    /// The first `top` devices behind `after` by id, from all partitions. All are shown as disconnected. Reads the disk, so
    /// it must not run on a worker thread.
    pub(super) fn list(
        &self,
        top: usize,
        mut after: Option<DeviceId>,
    ) -> Result<Vec<DeviceView>, HubError> {
        // Ids are spread evenly, so twice its share from each partition usually fills the list in one round.
        let share = top.min(2 * top / self.directories.len() + 16);
        let mut all = Vec::new();
        while all.len() < top {
            let mut found = Vec::new();
            // The lowest id behind which a partition has not been read.
            let mut end: Option<DeviceId> = None;
            for directory in &self.directories {
                let context = directory.context();
                let group = context.partition().group();
                let page = records::list_devices(context.store(), group, after.as_ref(), share)
                    .map_err(hub_error)?;
                let last = page.get(share - 1).map(|device| device.id.clone());
                end = end.into_iter().chain(last).min();
                found.extend(page);
            }
            all.extend(found.into_iter().filter(|it| end.as_ref().is_none_or(|end| it.id <= *end)));
            if end.is_none() {
                break;
            }
            after = end;
        }
        all.sort_by(|a, b| a.id.cmp(&b.id));
        all.truncate(top);
        all.into_iter().map(|identity| self.offline(identity)).collect()
    }

    /// The view of a device that has no active actor on this node.
    pub(super) fn offline(&self, identity: DeviceIdentity) -> Result<DeviceView, HubError> {
        let context = self.directory(&identity.id).context();
        let id = IdentityId::device(identity.id.clone());
        let c2d_count = context.c2d_count(&id)?;
        let presence = context.presence(&id)?;
        Ok(DeviceView {
            c2d_count,
            last_activity: presence.last_activity,
            connection_updated: presence.connection_updated,
            ..DeviceView::offline(identity)
        })
    }
}
