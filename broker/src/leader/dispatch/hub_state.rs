//! The state of the hub on this node.

use std::sync::Arc;

use actix_rt::ArbiterHandle;
use arc_swap::{ArcSwap, ArcSwapOption};
use ironhub_cluster::placement::partition_of;
use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::Stream;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::call_order::CallOrder;
use super::facts::{LoadedFacts, NodeServices};
use crate::defects::Defect;
use crate::leader::actor::Directory;
use crate::leader::context::{NodeFacts, PartitionContext};
use crate::leader::delivery::Health;
use crate::leader::event_source::Cursors;
use crate::leader::provisioning::ProvisioningState;
use crate::leader::query::QueryLimits;
use crate::leader::system::SystemScope;
use crate::links::{Links, Network};
use crate::partition::reader::hub_error;
use crate::partition::{EventReader, Partition, SystemChanges, Watermarks, records};

/// The state that exists once on each node: facts for all devices, links to the other nodes, and the *scope* of each partition that it
/// leads. A scope is everything that belongs to one term: a [`Directory`] with its actors, or the [`SystemScope`].
pub struct HubState {
    facts: Arc<NodeFacts>,
    store: Arc<dyn StateStore>,
    pub(in crate::leader) watermarks: Watermarks,
    /// The system partition, and then all device partitions.
    partitions: Vec<Partition>,
    /// One for each device partition. It has no actors while another node leads.
    directories: Vec<ArcSwap<Directory>>,
    pub(in crate::leader) system: ArcSwapOption<SystemScope>,
    workers: Vec<ArbiterHandle>,
    pub(crate) links: Arc<Links>,
    /// One for each partition.
    pub(in crate::leader) orders: Vec<CallOrder>,
    pub(in crate::leader) query_limits: QueryLimits,
    /// Locked while the configurations are checked for a new term, so that a node scans one partition at a time.
    pub(in crate::leader) twin_review: tokio::sync::Mutex<()>,
    pub(crate) health: Health,
    pub(crate) cursors: Cursors,
    pub(crate) provisioning: ProvisioningState,
    /// Set while the frontends run.
    pub(crate) services: ArcSwapOption<Box<dyn NodeServices>>,
    /// Locked while facts are loaded, so that an older state never replaces a newer one.
    pub(in crate::leader) loaded: Mutex<LoadedFacts>,
    /// Counts the changes of each kind of document.
    documents: [watch::Sender<u64>; DocumentKind::ALL.len()],
    /// Counts the changes of credentials: shared access policies, certificate authorities and the storage key.
    credential_changes: watch::Sender<u64>,
    event_log_changes: watch::Sender<u64>,
}

impl HubState {
    /// Creates the state of a node that leads nothing yet. `workers` run the actors.
    pub(crate) fn new(
        facts: Arc<NodeFacts>,
        store: Arc<dyn StateStore>,
        watermarks: Watermarks,
        partitions: Vec<Partition>,
        workers: Vec<ArbiterHandle>,
        network: Arc<dyn Network>,
    ) -> Arc<Self> {
        let directories = partitions[1..].iter().map(|partition| {
            let context =
                PartitionContext::new(partition.in_term(None), store.clone(), facts.clone(), false);
            ArcSwap::from_pointee(Directory::new(context, workers[0].clone()))
        });
        Arc::new(Self {
            directories: directories.collect(),
            links: Links::new(network, facts.partitions),
            orders: partitions.iter().map(|_| CallOrder::default()).collect(),
            system: ArcSwapOption::empty(),
            query_limits: QueryLimits::default(),
            twin_review: Default::default(),
            health: Health::default(),
            cursors: Cursors::default(),
            provisioning: ProvisioningState::default(),
            services: ArcSwapOption::empty(),
            loaded: Mutex::default(),
            documents: DocumentKind::ALL.map(|_| watch::Sender::new(0)),
            credential_changes: watch::Sender::new(0),
            event_log_changes: watch::Sender::new(0),
            facts,
            store,
            watermarks,
            partitions,
            workers,
        })
    }

    /// Replaces the scope of a partition: this node leads it in `term`, or does not lead it. Work of the former scope that is
    /// still running has no effect, because its commands are refused.
    pub(crate) fn lead(&self, id: PartitionId, term: Option<u64>) {
        let partition = self.partition(id).in_term(term);
        match id {
            PartitionId::System => {
                self.system.store(term.map(|term| SystemScope::new(self, partition, term)))
            }
            PartitionId::Device(_) => {
                // The sessions of this node survive the election of its own replica, too.
                let awaits_sessions = term.is_some()
                    && partition.has_peers()
                    && !Defect::DisconnectedAtMove.is_seeded();
                let store = self.store.clone();
                let context =
                    PartitionContext::new(partition, store, self.facts.clone(), awaits_sessions);
                let directory = Directory::new(context, self.worker(id).clone());
                self.directories[id.device_index()].store(Arc::new(directory));
            }
        }
        self.links.leaders.announce(id, term, None);
    }

    /// The thread of a device partition, which also runs its actors by default.
    pub(crate) fn worker(&self, partition: PartitionId) -> &ArbiterHandle {
        &self.workers[partition.device_index() % self.workers.len()]
    }

    /// The records that this node has applied.
    pub(crate) fn store(&self) -> &dyn StateStore {
        &*self.store
    }

    pub(crate) fn shared_store(&self) -> Arc<dyn StateStore> {
        self.store.clone()
    }

    /// A reader of an event log in the replica on this node.
    pub(in crate::leader) fn open_reader(
        &self,
        partition: PartitionId,
        stream: Stream,
    ) -> Result<EventReader, HubError> {
        let watermark = self.watermarks.subscribe(partition, stream);
        let watermark = watermark
            .ok_or_else(|| HubError::InvalidArgument(format!("partition {partition} not found")))?;
        Ok(EventReader::new(self.shared_store(), partition, stream, watermark))
    }

    /// Rebuilds the state that depends on changed records of the system partition, and notifies its watchers.
    pub(in crate::leader) fn follow(
        &self,
        before: Option<&SystemChanges>,
        now: &SystemChanges,
    ) -> Result<(), HubError> {
        self.refresh_credentials()?;
        for kind in DocumentKind::ALL {
            let at = kind as usize;
            if before.is_none_or(|before| before.documents[at] != now.documents[at]) {
                self.refresh_documents(kind)?;
                self.documents[at].send_modify(|count| *count += 1);
            }
        }
        if before.is_some_and(|before| before.consumer_groups != now.consumer_groups) {
            self.event_logs_changed();
        }
        Ok(())
    }

    fn refresh_documents(&self, kind: DocumentKind) -> Result<(), HubError> {
        match kind {
            DocumentKind::Configuration => self.refresh_configurations(),
            DocumentKind::Routing => self.refresh_routes(),
            DocumentKind::Settings => self.refresh_settings(),
            DocumentKind::EnrollmentGroup
            | DocumentKind::LinkedHub
            | DocumentKind::DeviceAuthority => self.refresh_provisioning(kind),
            DocumentKind::Job
            | DocumentKind::Transfer
            | DocumentKind::Enrollment
            | DocumentKind::Registration
            | DocumentKind::Cluster
            | DocumentKind::SharedFile => Ok(()),
        }
    }

    /// Notifies the receiver when this node has applied a change of a document of this kind.
    pub(crate) fn watch_documents(&self, kind: DocumentKind) -> watch::Receiver<u64> {
        self.documents[kind as usize].subscribe()
    }

    /// Loads the shared access policies and certificate authorities from the applied records, and notifies watchers if
    /// they changed.
    fn refresh_credentials(&self) -> Result<(), HubError> {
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

    pub(crate) fn credentials_changed(&self) {
        self.credential_changes.send_modify(|count| *count += 1);
    }

    pub(crate) fn watch_credentials(&self) -> watch::Receiver<u64> {
        self.credential_changes.subscribe()
    }

    pub(in crate::leader) fn event_logs_changed(&self) {
        self.event_log_changes.send_modify(|count| *count += 1);
    }

    pub(crate) fn watch_event_logs(&self) -> watch::Receiver<u64> {
        self.event_log_changes.subscribe()
    }

    /// A partition, in no particular term.
    pub(crate) fn partition(&self, partition: PartitionId) -> &Partition {
        &self.partitions[partition.index()]
    }

    pub(crate) fn facts(&self) -> &Arc<NodeFacts> {
        &self.facts
    }

    pub(crate) fn directories(&self) -> Vec<Arc<Directory>> {
        self.directories.iter().map(ArcSwap::load_full).collect()
    }

    /// The directory of a device partition.
    pub(crate) fn directory_at(&self, partition: PartitionId) -> Result<Arc<Directory>, HubError> {
        let directory = self.directories.get(partition.device_index()).map(ArcSwap::load_full);
        directory.ok_or_else(|| HubError::InvalidArgument(format!("no partition {partition}")))
    }

    pub(crate) fn context_at(
        &self,
        partition: PartitionId,
    ) -> Result<Arc<PartitionContext>, HubError> {
        Ok(self.directory_at(partition)?.context().clone())
    }

    pub(crate) fn partition_of(&self, device: &DeviceId) -> PartitionId {
        partition_of(device.as_str().as_bytes(), self.facts.partitions)
    }

    pub(crate) fn directory(&self, device: &DeviceId) -> Arc<Directory> {
        self.directories[self.partition_of(device).device_index()].load_full()
    }

    pub(crate) fn context(&self, device: &DeviceId) -> Arc<PartitionContext> {
        self.directories[self.partition_of(device).device_index()].load().context().clone()
    }
}
