//! The state of the hub on this node.

use std::sync::{Arc, OnceLock};

use actix_rt::ArbiterHandle;
use arc_swap::{ArcSwap, ArcSwapOption, Guard};

use ironhub_cluster::storage::StateStore;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, PartitionId};
use ironhub_domain::partition::{KeyHash, PartitionLayout, PerPartition, Split, Stream};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::call_order::CallOrders;
use super::facts::{LoadedFacts, NodeServices};
use crate::defects::Defect;
use crate::leader::actor::Directory;
use crate::leader::context::{NodeFacts, PartitionContext};
use crate::leader::delivery::{Connectors, Health};
use crate::leader::event_source::{Cursors, EventTimes};
use crate::leader::provisioning::ProvisioningState;
use crate::leader::query::QueryLimits;
use crate::leader::system::SystemScope;
use crate::leader::topics::TopicState;
use crate::links::{Links, Network};
use crate::partition::reader::hub_error;
use crate::partition::{EventReader, Partition, Partitions, SystemChanges, Watermarks, records};

/// The state that exists once on each node: facts for all devices, links to the other nodes, and the *scope* of each partition that it
/// leads. A scope is everything that belongs to one term: a [`Directory`] with its actors, or the [`SystemScope`].
pub struct HubState {
    facts: Arc<NodeFacts>,
    store: Arc<dyn StateStore>,
    pub(in crate::leader) watermarks: Watermarks,
    partitions: Partitions,
    /// One for each device partition. It has no actors while another node leads.
    directories: PerPartition<ArcSwap<Directory>>,
    pub(in crate::leader) system: ArcSwapOption<SystemScope>,
    workers: Vec<ArbiterHandle>,
    pub(crate) links: Arc<Links>,
    pub(in crate::leader) orders: CallOrders,
    /// The split that this node attempts if it leads the parent in this term.
    pub(in crate::leader) planned_split: Mutex<Option<(Split, u64)>>,
    pub(in crate::leader) query_limits: QueryLimits,
    /// Locked while the configurations are checked for a new term, so that a node scans one partition at a time.
    pub(in crate::leader) twin_review: tokio::sync::Mutex<()>,
    pub(crate) health: Health,
    /// Set when the deliveries have started.
    pub(in crate::leader) connectors: OnceLock<Connectors>,
    pub(crate) cursors: Cursors,
    pub(in crate::leader) event_times: EventTimes,
    pub(crate) provisioning: ProvisioningState,
    pub(in crate::leader) topics: TopicState,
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
        partitions: Partitions,
        workers: Vec<ArbiterHandle>,
        network: Arc<dyn Network>,
    ) -> Arc<Self> {
        Arc::new(Self {
            directories: PerPartition::default(),
            links: Links::new(network),
            orders: CallOrders::default(),
            planned_split: Mutex::default(),
            system: ArcSwapOption::empty(),
            query_limits: QueryLimits::default(),
            twin_review: Default::default(),
            health: Health::default(),
            connectors: OnceLock::new(),
            cursors: Cursors::default(),
            event_times: EventTimes::default(),
            provisioning: ProvisioningState::default(),
            topics: TopicState::default(),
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
                    && (partition.has_peers() || self.layout().doubling.is_some())
                    && !Defect::DisconnectedAtMove.is_seeded();
                let store = self.store.clone();
                let context =
                    PartitionContext::new(partition, store, self.facts.clone(), awaits_sessions);
                let directory = Directory::new(context, self.worker(id).clone());
                self.slot(id).store(Arc::new(directory));
            }
        }
        self.links.leaders.announce(id, term, None);
    }

    fn slot(&self, id: PartitionId) -> &ArcSwap<Directory> {
        self.directories.get_or_init(id, || {
            let context = PartitionContext::new(
                self.partition(id).in_term(None),
                self.store.clone(),
                self.facts.clone(),
                false,
            );
            ArcSwap::from_pointee(Directory::new(context, self.worker(id).clone()))
        })
    }

    /// Whether requests and sessions may have to wait for another leader. A single node needs that only for splits.
    pub(crate) fn may_move(&self) -> bool {
        self.links.has_others() || self.layout().doubling.is_some()
    }

    pub(crate) fn layout(&self) -> Guard<Arc<PartitionLayout>> {
        self.facts.layout.load()
    }

    /// Waits until the layout meets a condition.
    pub(crate) async fn wait_for_layout(&self, condition: impl Fn(&PartitionLayout) -> bool) {
        // Cannot fail, because this struct has the sender.
        let _ = self
            .watch_documents(DocumentKind::Layout)
            .wait_for(|_| condition(&self.layout()))
            .await;
    }

    fn refresh_layout(&self) -> Result<(), HubError> {
        let Some((layout, _)) = records::layout(self.store()).map_err(hub_error)? else {
            return Ok(());
        };
        for child in self.layout().active..layout.active {
            self.slot(PartitionId::Device(child)).load().context().resumes().restart();
        }
        self.facts.layout.store(Arc::new(layout));
        Ok(())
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
    ) -> EventReader {
        EventReader::new(
            self.shared_store(),
            partition,
            stream,
            self.watermarks.subscribe(partition, stream),
        )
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
            DocumentKind::Layout => self.refresh_layout(),
            DocumentKind::Account | DocumentKind::TopicRules => self.refresh_topic_access(),
            DocumentKind::EnrollmentGroup
            | DocumentKind::LinkedHub
            | DocumentKind::DeviceAuthority => self.refresh_provisioning(kind),
            DocumentKind::Job
            | DocumentKind::Transfer
            | DocumentKind::Enrollment
            | DocumentKind::Registration
            | DocumentKind::Cluster
            | DocumentKind::Positions
            | DocumentKind::Change
            | DocumentKind::Loss
            | DocumentKind::KafkaGroup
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
        self.partitions.get(partition)
    }

    pub(crate) fn facts(&self) -> &Arc<NodeFacts> {
        &self.facts
    }

    /// Those of the partitions that have devices.
    pub(crate) fn directories(&self) -> Vec<Arc<Directory>> {
        PartitionId::devices(self.layout().active).map(|id| self.slot(id).load_full()).collect()
    }

    /// The directory of a device partition.
    pub(crate) fn directory_at(&self, partition: PartitionId) -> Result<Arc<Directory>, HubError> {
        let directory = (partition.device_index() < self.layout().total() as usize)
            .then(|| self.slot(partition).load_full());
        directory.ok_or_else(|| HubError::InvalidArgument(format!("no partition {partition}")))
    }

    pub(crate) fn context_at(
        &self,
        partition: PartitionId,
    ) -> Result<Arc<PartitionContext>, HubError> {
        Ok(self.directory_at(partition)?.context().clone())
    }

    pub(crate) fn partition_of(&self, device: &DeviceId) -> PartitionId {
        self.layout().partition_of(KeyHash::of(device.as_str()))
    }

    pub(crate) fn directory(&self, device: &DeviceId) -> Arc<Directory> {
        self.slot(self.partition_of(device)).load_full()
    }

    pub(crate) fn context(&self, device: &DeviceId) -> Arc<PartitionContext> {
        self.slot(self.partition_of(device)).load().context().clone()
    }
}
