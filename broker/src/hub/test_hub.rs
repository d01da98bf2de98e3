//! The hub for the tests of this crate, and a session that records what the hub sends to it. The actors and the
//! replication engine are real; the disk and the store are in memory.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use actix_rt::{Arbiter, System};
use ironhub_cluster::log::{LogOptions, SegmentLog};
use ironhub_cluster::partition::{NoPeers, Node, NodeConfig};
use ironhub_cluster::storage::StateStore;
use ironhub_cluster::testing::{MemoryStore, SimDisk};
use ironhub_cluster::{GroupId, NodeId};
use ironhub_domain::auth::{Authority, PeerCertificate, PolicySet, SymmetricKeys, Verdict};
use ironhub_domain::c2d::{AckMode, C2dMessage, Delivery, LockToken};
use ironhub_domain::event::Event;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::partition::Stream;
use ironhub_domain::registry::{
    AuthenticationRequest, DeviceRequest, IfMatch, ModuleRequest, PutMode,
};
use ironhub_domain::time::UnixMs;
use ironhub_domain::twin::{DesiredNotice, TwinUpdate};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::config::LiveSettings;
use crate::leader::actor::Directory;
use crate::leader::actor::{ConnectRequest, SessionSink};
use crate::leader::context::{NodeCondition, NodeFacts, PartitionContext};
use crate::leader::{HubState, Leader};
use crate::partition::{EventReader, LedStore, Partition, PartitionMachine, Watermarks};
use crate::router::{DeviceSession, Router};
use ironhub_api::session::{CloseReason, Features, MethodRequest, Push, SessionStart};
use ironhub_api::views::Credentials;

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
}

pub struct TestHub {
    pub router: Leader,
    pub state: Arc<HubState>,
    pub store: Arc<dyn StateStore>,
    pub watermarks: Watermarks,
    node: Node<PartitionMachine>,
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

    /// A hub for which one partition has no leader.
    pub async fn start_without(
        lost: Option<GroupId>,
        disks: &Disks,
        settings: HubSettings,
    ) -> Self {
        let options = LogOptions { segment_bytes: 1 << 20, ..LogOptions::default() };
        let log = SegmentLog::open(Arc::new(disks.log.clone()), options).unwrap();
        let store: Arc<dyn StateStore> = Arc::new(disks.store.clone());
        let watermarks = Watermarks::new(PARTITIONS);
        let machine =
            |group| (GroupId(group), PartitionMachine::new(GroupId(group), watermarks.clone()));
        let machines = (0..=PARTITIONS).map(machine).collect();
        let config = NodeConfig::single(NodeId(1));
        let node = Node::start(config, Arc::new(log), store.clone(), machines, NoPeers).unwrap();
        let mut partitions: Vec<_> =
            (0..=PARTITIONS).map(|group| Partition::new(node.partition(GroupId(group)))).collect();
        for partition in &mut partitions {
            partition.led().await.unwrap();
            if lost == Some(partition.group()) {
                *partition = partition.in_term(None);
            }
        }
        let store: Arc<dyn StateStore> = LedStore::new(store, partitions.clone());
        let policies = PolicySet::defaults(|| POLICY_KEY.to_owned());
        let facts = NodeFacts::new(
            HOST.into(),
            PARTITIONS,
            policies,
            Vec::new(),
            verify,
            LiveSettings::new(settings),
            NodeCondition::default(),
        );
        let directory = |partition: &Partition| {
            let context = PartitionContext::new(partition.clone(), store.clone(), facts.clone());
            Directory::new(context, Arbiter::current())
        };
        let directories = partitions[1..].iter().map(directory).collect();
        let state = HubState::new(facts.clone(), directories, partitions[0].clone());
        let router = Leader::new(state.clone());
        actix_rt::spawn(router.clone().follow_system(watermarks.subscribe_system()));
        Self { router, state, store, watermarks, node }
    }

    /// Returns when all active devices have checked their sessions.
    pub async fn review_sessions(&self) {
        for directory in self.state.directories() {
            directory.review_sessions().await;
        }
        // Actors process their messages in order, so this request is answered after the check.
        self.router.identity(&device().device).await.unwrap();
    }

    /// Creates the router for a frontend.
    pub fn frontend_router(&self) -> Router {
        Router::new(self.state.clone())
    }

    /// Waits until the built-in event log has at least `count` events, and returns all of them.
    pub async fn events(&self, count: usize) -> Vec<Event> {
        let mut readers = Vec::new();
        for group in (1..=PARTITIONS).map(GroupId) {
            let log = self.watermarks.subscribe(group, Stream::BUILT_IN).unwrap();
            readers.push(EventReader::new(self.store.clone(), group, Stream::BUILT_IN, log));
        }
        while readers.iter().map(|log| log.bounds().next_sequence).sum::<u64>() < count as u64 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        readers.iter().flat_map(|log| log.read(0, usize::MAX, usize::MAX).unwrap()).collect()
    }

    /// The system partition, for changes as other nodes make them.
    pub fn system(&self) -> Partition {
        Partition::new(self.node.partition(GroupId(0)))
    }

    /// Stops the node without notice to its sessions, like a power failure.
    pub fn stop(self) {
        self.node.stop();
    }

    pub async fn create(&self, device: &str) {
        let mut request = DeviceRequest::new(DeviceId::new(device).unwrap());
        request.authentication = AuthenticationRequest::Sas(keys(KEY));
        self.router.put(PutMode::Create, request).await.unwrap();
    }

    pub async fn put_module(&self, mode: PutMode, authentication: AuthenticationRequest) {
        let device = DeviceId::new("d").unwrap();
        let id = ModuleId::new("m").unwrap();
        let request = ModuleRequest { device, id, authentication, managed_by: None };
        self.router.put_module(mode, request).await.unwrap();
    }

    pub async fn update_device(&self, change: impl FnOnce(&mut DeviceRequest)) {
        let mut request = DeviceRequest::new(DeviceId::new("d").unwrap());
        request.authentication = AuthenticationRequest::Sas(keys(KEY));
        change(&mut request);
        self.router.put(PutMode::Update(IfMatch::Any), request).await.unwrap();
    }

    pub async fn connect(&self, identity: &IdentityId) -> Client {
        self.connect_as(identity, SessionStart::None).await
    }

    pub async fn connect_as(&self, identity: &IdentityId, start: SessionStart) -> Client {
        let sink = Arc::new(Sink::default());
        let request = ConnectRequest {
            identity: identity.clone(),
            credentials: key_token(identity, KEY),
            start,
            model_id: None,
            protocol: "test",
            sink: sink.clone(),
        };
        let session = self.router.connect(request).await.unwrap().into();
        Client { session, sink }
    }

    pub async fn send_c2d(&self, identity: &IdentityId, body: &str) -> u64 {
        self.router.send_c2d(identity, message(body)).await.unwrap()
    }

    pub async fn set_tags(&self, identity: &IdentityId, json: &str) {
        let body = format!(r#"{{"tags":{json}}}"#);
        let update = TwinUpdate::parse_patch(body.as_bytes()).unwrap();
        self.router.update_twin(identity, update, IfMatch::Any).await.unwrap();
    }

    pub async fn set_desired(&self, identity: &IdentityId, json: &str) -> u64 {
        let body = format!(r#"{{"properties":{{"desired":{json}}}}}"#);
        let update = TwinUpdate::parse_patch(body.as_bytes()).unwrap();
        let view = self.router.update_twin(identity, update, IfMatch::Any).await.unwrap();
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
        .map(|it| it.thumbprint.clone())
        .ok_or_else(|| "no certificate authority signed it".into())
}

pub struct Client {
    pub session: DeviceSession,
    pub sink: Arc<Sink>,
}

impl Client {
    pub fn want(&self, features: Features) {
        self.session.set_features(features);
    }

    pub fn want_c2d(&self, credit: u32) {
        self.want(Features { c2d: true, ..Features::default() });
        self.session.add_c2d_credit(credit);
    }

    /// The next `count` messages.
    pub async fn c2d(&self, count: usize) -> Vec<Delivery> {
        let mut deliveries = Vec::new();
        while deliveries.len() < count {
            match self.sink.next().await {
                Push::C2d(more) => deliveries.extend(more),
                other => panic!("{other:?}"),
            }
        }
        deliveries
    }

    pub async fn next_desired(&self) -> DesiredNotice {
        match self.sink.next().await {
            Push::Desired(notice) => notice,
            other => panic!("{other:?}"),
        }
    }

    pub async fn method(&self) -> MethodRequest {
        match self.sink.next().await {
            Push::Method(request) => request,
            other => panic!("{other:?}"),
        }
    }
}

pub const C2D: Features = Features { c2d: true, methods: false, desired: false };
pub const METHODS: Features = Features { c2d: false, methods: true, desired: false };
pub const DESIRED: Features = Features { c2d: false, methods: false, desired: true };

#[derive(Default)]
pub struct Sink {
    pushes: Mutex<VecDeque<Push>>,
    closed: Mutex<Option<CloseReason>>,
    changed: Notify,
    pub full: AtomicBool,
    /// The session ends by itself when the hub asks it to finish.
    pub finishes: AtomicBool,
}

impl SessionSink for Sink {
    fn finish(&self, reason: CloseReason) -> bool {
        let finishes = self.finishes.load(Ordering::Relaxed);
        if finishes {
            self.close(reason);
        }
        finishes
    }

    fn close(&self, reason: CloseReason) {
        self.closed.lock().get_or_insert(reason);
        self.changed.notify_one();
    }

    fn push(&self, push: Push) -> bool {
        if self.full.load(Ordering::Relaxed) {
            return false;
        }
        self.pushes.lock().push_back(push);
        self.changed.notify_one();
        true
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let locks = |push: &Push| match push {
            Push::C2d(messages) => messages.iter().map(|message| message.lock).collect(),
            Push::Desired(_) | Push::Method(_) => Vec::new(),
        };
        self.pushes.lock().iter().flat_map(locks).collect()
    }
}

impl Sink {
    pub async fn next(&self) -> Push {
        loop {
            if let Some(push) = self.pushes.lock().pop_front() {
                return push;
            }
            self.changed.notified().await;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.pushes.lock().is_empty()
    }

    pub fn close_reason(&self) -> Option<CloseReason> {
        *self.closed.lock()
    }

    pub async fn wait_for_close(&self) -> CloseReason {
        loop {
            if let Some(reason) = self.close_reason() {
                return reason;
            }
            self.changed.notified().await;
        }
    }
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
