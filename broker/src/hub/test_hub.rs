//! The hub for the tests of this crate. The actors and the replication engine are real; the disk and the store are in memory.

mod client;
pub mod cluster;
mod late_input;
mod network;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use self::network::{WireEnd, Wires};
use actix_rt::{Arbiter, System};
use ironhub_api::requests::registry::PutDevice;
use ironhub_api::requests::twins::{SendC2d, UpdateTwin};
use ironhub_cluster::log::{LogOptions, SegmentLog};
use ironhub_cluster::partition::{Node, NodeConfig};
use ironhub_cluster::storage::StateStore;
use ironhub_cluster::testing::{MemoryStore, SimDisk};
use ironhub_domain::auth::{Authority, PeerCertificate, PolicySet, SymmetricKeys, Verdict};
use ironhub_domain::c2d::{AckMode, C2dMessage, Delivery};
use ironhub_domain::event::Event;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId, NodeId, PartitionId};
use ironhub_domain::partition::{KeyHash, PartitionLayout, Stream};
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ModuleRequest, PutMode,
};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::TwinUpdate;

use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::config::LiveSettings;
use crate::leader::context::{NodeCondition, NodeFacts};
use crate::leader::{HubState, Leader};
use crate::partition::{
    EventReader, GuardedStore, Partition, PartitionMachine, Partitions, Watermarks,
};
use crate::router::Router;
use crate::router::request::ConnectRequest;
use ironhub_api::session::SessionStart;
use ironhub_api::views::Credentials;

pub use client::{C2D, Client, DESIRED, METHODS, Sink};
pub use late_input::LateInput;

pub const HOST: &str = "hub1.example.test";
pub const KEY: &str = "a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=";
pub const OTHER_KEY: &str = "b2xvbG9sb2xvbG9sb2xvbG9sb2xvbG9sb2xvbG9sb2w=";
/// The key of the hub's policies. No identity has it, so a signature shows which key made it.
pub const POLICY_KEY: &str = "cG9saWN5cG9saWN5cG9saWN5cG9saWN5cG9saWN5cG8=";
const PARTITIONS: u32 = 2;

/// The data that survives a restart.
#[derive(Clone)]
pub struct Disks {
    log: SimDisk,
    store: MemoryStore,
}

impl Disks {
    pub fn new() -> Self {
        Self { log: SimDisk::new(1), store: MemoryStore::new() }
    }

    /// While the store is stalled, no command is applied or answered.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.store.set_backpressure(is_stalled);
    }
}

pub struct TestHub {
    pub leader: Leader,
    frontend: Router,
    pub state: Arc<HubState>,
    pub store: Arc<dyn StateStore>,
    pub watermarks: Watermarks,
    node: Arc<Node<PartitionMachine>>,
}

impl TestHub {
    /// A hub with the device `d` and its module `m`. Both have the key [`KEY`].
    pub async fn new() -> Self {
        Self::with(HubSettings::default()).await
    }

    pub async fn with(settings: HubSettings) -> Self {
        let hub = Self::start(&Disks::new(), settings).await;
        hub.create("d").await;
        hub.put_module(PutMode::Create, AuthenticationRequest::Sas(keys(KEY))).await;
        hub
    }

    pub async fn start(disks: &Disks, settings: HubSettings) -> Self {
        Self::start_without(None, disks, settings).await
    }

    /// A hub in which the partition of this device has no leader.
    pub async fn without_leader_of(device: &str) -> Self {
        let disks = Disks::new();
        Self::start(&disks, HubSettings::default()).await.stop();
        let partition = KeyHash::of(device).partition(PARTITIONS);
        Self::start_without(Some(partition), &disks, HubSettings::default()).await
    }

    /// A hub for which one partition has no leader.
    pub async fn start_without(
        lost: Option<PartitionId>,
        disks: &Disks,
        settings: HubSettings,
    ) -> Self {
        let config = NodeConfig::single(NodeId(1));
        let mut hub =
            Self::assemble(lost, disks, settings, config, Wires::default().end(NodeId(1)));
        for id in PartitionId::all(PARTITIONS).filter(|id| lost != Some(*id)) {
            let partition = hub.state.partition(id);
            partition.led().await.unwrap();
            hub.state.lead(id, partition.led_term());
        }
        hub.leader = hub.leader.as_system_leader().unwrap();
        hub.state.load_facts().unwrap();
        hub
    }

    /// Starts a node that leads nothing yet.
    fn assemble(
        lost: Option<PartitionId>,
        disks: &Disks,
        settings: HubSettings,
        config: NodeConfig,
        network: WireEnd,
    ) -> Self {
        let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::default() };
        let log = SegmentLog::open(Arc::new(disks.log.clone()), options).unwrap();
        let store: Arc<dyn StateStore> = Arc::new(disks.store.clone());
        let watermarks = Watermarks::default();
        let machines = PartitionMachine::create_all(PARTITIONS, &watermarks);
        let node = Node::start(config, Arc::new(log), store.clone(), machines, network.clone());
        let node = Arc::new(node.unwrap());
        let partitions =
            Partitions::new(Partition::new(node.partition(PartitionId::System.group())));
        let replicas = partitions.clone();
        let store: Arc<dyn StateStore> = GuardedStore::new(store, move |id| {
            lost != Some(id) && (id == PartitionId::System || replicas.get(id).is_complete())
        });
        let policies = PolicySet::defaults(|| POLICY_KEY.to_owned());
        let facts = NodeFacts::new(
            HOST.into(),
            PartitionLayout::new(PARTITIONS),
            policies,
            Vec::new(),
            verify,
            LiveSettings::new(settings),
            NodeCondition::default(),
        );
        let workers = vec![Arbiter::current()];
        let state = HubState::new(
            facts,
            store.clone(),
            watermarks.clone(),
            partitions,
            workers,
            Arc::new(network),
        );
        let leader = Leader::new(state.clone());
        actix_rt::spawn(leader.clone().follow_system());
        let frontend = Router::start(state.clone(), Duration::from_secs(600));
        Self { leader, frontend, state, store, watermarks, node }
    }

    /// Starts the background work of the device partitions.
    pub fn maintain_partitions(&self) -> tokio::task::JoinHandle<()> {
        let leader = self.leader.clone();
        actix_rt::spawn(async move {
            let maintain = |id| leader.maintain_partition(id, Duration::MAX, Duration::ZERO);
            futures_util::future::join_all(leader.device_partitions().map(maintain)).await;
        })
    }

    /// Starts to apply configurations.
    pub fn roll_out(&self) {
        let leader = self.leader.clone();
        actix_rt::spawn(async move { leader.configurator().keep_rolled_out().await });
    }

    /// Returns when all active devices have checked their sessions.
    pub async fn review_sessions(&self) {
        for directory in self.state.directories() {
            directory.review_sessions().await;
        }
        // Actors process their messages in order, so this request is answered after the check.
        self.leader.registry().identity(&device().device).await.unwrap();
    }

    /// Creates the router for a frontend.
    pub fn frontend_router(&self) -> Router {
        self.frontend.clone()
    }

    /// Waits until the built-in event log has at least `count` events, and returns all of them.
    pub async fn events(&self, count: usize) -> Vec<Event> {
        let mut readers = Vec::new();
        for partition in PartitionId::devices(PARTITIONS) {
            let log = self.watermarks.subscribe(partition, Stream::BUILT_IN);
            readers.push(EventReader::new(self.store.clone(), partition, Stream::BUILT_IN, log));
        }
        while readers.iter().map(|log| log.bounds().next_sequence).sum::<u64>() < count as u64 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        readers.iter().flat_map(|log| log.read(0, usize::MAX, usize::MAX).unwrap()).collect()
    }

    /// The system partition, for changes as other nodes make them.
    pub fn system(&self) -> Partition {
        Partition::new(self.node.partition(PartitionId::System.group()))
    }

    /// Whether the engine of a single node has had a tick within the time of a lease.
    pub fn engine_is_ticking(&self) -> bool {
        self.node.partition(PartitionId::System.group()).is_leading()
    }

    /// Stops the node without notice to its sessions, like a power failure.
    pub fn stop(self) {
        self.node.stop();
    }

    pub async fn create(&self, device: &str) {
        let mut request = DeviceRequest::new(DeviceId::new(device).unwrap());
        request.authentication = AuthenticationRequest::Sas(keys(KEY));
        self.leader.call(PutDevice { mode: PutMode::Create, request }).await.unwrap();
    }

    pub async fn put_module(&self, mode: PutMode, authentication: AuthenticationRequest) {
        let device = DeviceId::new("d").unwrap();
        let id = ModuleId::new("m").unwrap();
        let request = ModuleRequest { device, id, authentication, managed_by: None };
        self.leader.registry().put_module(mode, request).await.unwrap();
    }

    pub async fn update_device(&self, change: impl FnOnce(&mut DeviceRequest)) {
        let mut request = DeviceRequest::new(DeviceId::new("d").unwrap());
        request.authentication = AuthenticationRequest::Sas(keys(KEY));
        change(&mut request);
        self.leader.call(PutDevice { mode: PutMode::Update(IfMatch::Any), request }).await.unwrap();
    }

    pub async fn connect(&self, identity: &IdentityId) -> Client {
        self.connect_as(identity, SessionStart::None).await
    }

    pub async fn connect_as(&self, identity: &IdentityId, start: SessionStart) -> Client {
        self.try_connect(identity, start).await.unwrap()
    }

    pub async fn try_connect(
        &self,
        identity: &IdentityId,
        start: SessionStart,
    ) -> Result<Client, ironhub_domain::HubError> {
        self.connect_with(identity, key_token(identity, KEY), start).await
    }

    pub async fn connect_with(
        &self,
        identity: &IdentityId,
        credentials: Credentials,
        start: SessionStart,
    ) -> Result<Client, ironhub_domain::HubError> {
        let sink = Arc::new(Sink::default());
        let request = ConnectRequest {
            identity: identity.clone(),
            credentials,
            start,
            model_id: None,
            protocol: "test",
            sink: sink.clone(),
        };
        let session = self.frontend.connect(request).await?;
        Ok(Client { session, sink })
    }

    pub async fn send_c2d(&self, identity: &IdentityId, body: &str) -> u64 {
        self.leader
            .call(SendC2d { identity: identity.clone(), message: message(body) })
            .await
            .unwrap()
    }

    pub async fn set_tags(&self, identity: &IdentityId, json: &str) {
        let body = format!(r#"{{"tags":{json}}}"#);
        let update = TwinUpdate::parse_patch(body.as_bytes()).unwrap();
        self.leader.devices().update_twin(identity, update, IfMatch::Any).await.unwrap();
    }

    pub async fn set_desired(&self, identity: &IdentityId, json: &str) -> u64 {
        let body = format!(r#"{{"properties":{{"desired":{json}}}}}"#);
        let update = TwinUpdate::parse_patch(body.as_bytes()).unwrap();
        let request = UpdateTwin { identity: identity.clone(), update, if_match: IfMatch::Any };
        let view = self.leader.call(request).await.unwrap();
        view.twin.desired.version
    }
}

/// Replaces the verification of signatures, which has its own tests. It accepts a certificate whose issuer is one of
/// the authorities.
fn verify(known: &[Authority], certificate: &PeerCertificate, _: UnixMs) -> Verdict {
    let issuer = certificate.chain.last();
    let vouches =
        |authority: &&Authority| authority.verified && issuer == Some(&authority.certificate);
    let certifier = known.iter().find(vouches);
    certifier
        .map(|authority| authority.thumbprint.clone())
        .ok_or_else(|| "no certificate authority signed it".into())
}

pub fn device() -> &'static IdentityId {
    static DEVICE: LazyLock<IdentityId> =
        LazyLock::new(|| IdentityId::device(DeviceId::new("d").unwrap()));
    &DEVICE
}

pub fn module() -> &'static IdentityId {
    static MODULE: LazyLock<IdentityId> = LazyLock::new(|| module_of("m"));
    &MODULE
}

pub fn keys(key: &str) -> SymmetricKeys {
    SymmetricKeys { primary: key.into(), secondary: key.into() }
}

pub fn key_token(identity: &IdentityId, key: &str) -> Credentials {
    let module = identity.module.as_ref().map(|m| format!("/modules/{m}")).unwrap_or_default();
    let resource = format!("{HOST}/devices/{}{module}", identity.device);
    Credentials::token(token(&resource, "", key, KeyForm::Decoded, expiry_from_now()).unwrap())
}

pub fn message(body: &str) -> C2dMessage {
    C2dMessage {
        ack: AckMode::Full,
        body: bytes::Bytes::copy_from_slice(body.as_bytes()),
        ..C2dMessage::default()
    }
}

pub fn bodies(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries.iter().map(|d| std::str::from_utf8(&d.message.body).unwrap()).collect()
}

/// Runs a test on one thread, as actors require. The time limit only ends tests that hang.
pub fn run<F: Future<Output = ()>>(test: impl FnOnce() -> F) {
    let limited = async { tokio::time::timeout(Duration::from_secs(300), test()).await };
    System::new().block_on(limited).expect("the test ends within the time limit");
}

pub fn module_of(name: &str) -> IdentityId {
    IdentityId::module(DeviceId::new("d").unwrap(), ModuleId::new(name).unwrap())
}
