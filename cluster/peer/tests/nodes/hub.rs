//! A hub for tests: its authority, its members, and nodes that record what they receive.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use ironhub_cluster::partition::limits::TICK;
use ironhub_cluster::partition::{
    Defects, Envelope, HubId, MessageKind, NodeReport, PeerMessage, Sender, Transport, Wakeup,
};
use ironhub_cluster::{GroupId, NodeId};
use ironhub_peer::join::{Grant, JoinRequest, JoinToken, Refusal};
use ironhub_peer::{
    Authority, ClusterPort, Engine, Handler, Identity, Member, Members, PeerTransport, PortConfig,
    Secrets,
};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Generous, because the machine may be busy.
pub const PATIENCE: Duration = Duration::from_secs(30);
pub const TOKEN: &str = "correct horse battery staple, and some more";

pub fn authority() -> Authority {
    Authority::generate().unwrap()
}

pub fn secrets(authorities: Vec<Authority>, tokens: &[&str]) -> Arc<Secrets> {
    let tokens = tokens.iter().map(|token| JoinToken::new(token).unwrap()).collect();
    Arc::new(Secrets { authorities, tokens })
}

/// Listens on a free port.
pub fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Some tests hold thousands of connections.
fn raise_file_limit() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls get a valid struct.
    unsafe {
        assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit), 0);
        limit.rlim_cur = limit.rlim_max.min(65_536).max(limit.rlim_cur);
        assert_eq!(libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit), 0);
    }
}

/// Waits until the condition holds.
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < PATIENCE, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// The state that all members of a hub share.
#[derive(Clone)]
pub struct TestHub {
    pub id: HubId,
    pub secrets: Arc<watch::Sender<Arc<Secrets>>>,
    pub members: Arc<watch::Sender<Arc<Members>>>,
    pub defects: Defects,
}

impl TestHub {
    pub fn new() -> Self {
        raise_file_limit();
        let members = Arc::new(watch::Sender::default());
        let secrets = secrets(vec![authority()], &[TOKEN]);
        let secrets = Arc::new(watch::Sender::new(secrets));
        Self { id: HubId([7; 16]), secrets, members, defects: Defects::default() }
    }

    /// The same hub, as a node with these secrets sees it.
    pub fn seen_with(&self, secrets: Arc<Secrets>) -> Self {
        Self { secrets: Arc::new(watch::Sender::new(secrets)), ..self.clone() }
    }

    pub fn identity(&self, node: u64, incarnation: u64) -> Identity {
        Identity { hub: self.id, node: NodeId(node), incarnation }
    }

    /// Makes a node a member, or changes it.
    pub fn admit(&self, node: u64, incarnation: u64, address: impl ToString) {
        let member = Member { address: address.to_string(), incarnation };
        self.members.send_modify(|members| {
            Arc::make_mut(members).nodes.insert(NodeId(node), member);
        });
    }

    pub fn remove(&self, node: u64) {
        self.members.send_modify(|members| {
            Arc::make_mut(members).nodes.remove(&NodeId(node));
        });
    }

    /// Starts a member on a new port.
    pub fn start(&self, node: u64) -> TestNode {
        let (listener, address) = listener();
        self.admit(node, 1, address);
        self.start_on(listener, self.identity(node, 1))
    }

    pub fn start_on(&self, listener: TcpListener, identity: Identity) -> TestNode {
        self.start_with(listener, identity, String::new(), Vec::new())
    }

    /// Starts a node that tells the others its `address`, and has a join list.
    pub fn start_with(
        &self,
        listener: TcpListener,
        identity: Identity,
        address: String,
        join: Vec<String>,
    ) -> TestNode {
        let handler = Arc::new(TestHandler {
            hub: self.clone(),
            leader: Mutex::new(identity.node),
            node: identity.node,
            requests: Mutex::default(),
            refusal: Mutex::default(),
        });
        let config = PortConfig {
            identity,
            secrets: self.secrets.subscribe(),
            members: self.members.subscribe(),
            address,
            join,
            program: "0.0.1".into(),
        };
        let port = ClusterPort::start(listener, config, Arc::clone(&handler) as _).unwrap();
        let engine = Arc::new(Recorder::default());
        port.attach(&engine);
        let (outgoing, queued) = mpsc::channel();
        let wakeup = Arc::new(Wakeup::new().unwrap());
        let transport = port.transport().with_defects(self.defects);
        let thread = (transport, Arc::clone(&engine), Arc::clone(&wakeup));
        std::thread::spawn(move || run_engine(thread.0, &thread.1, &thread.2, &queued));
        TestNode { identity, port, engine, handler, outgoing, wakeup }
    }
}

/// An envelope for a node, and the receiver of the result.
type Outgoing = (NodeId, Envelope, mpsc::Sender<bool>);

/// Uses the transport like the engine thread, until the node is dropped.
fn run_engine(
    mut transport: PeerTransport,
    engine: &Recorder,
    wakeup: &Wakeup,
    queued: &mpsc::Receiver<Outgoing>,
) {
    loop {
        match queued.try_recv() {
            Ok((to, envelope, result)) => result.send(transport.send(to, envelope)).unwrap(),
            Err(mpsc::TryRecvError::Empty) => {
                transport.wait(wakeup, TICK, &mut |envelope| engine.receive(envelope));
            }
            Err(mpsc::TryRecvError::Disconnected) => return,
        }
    }
}

pub struct TestNode {
    pub identity: Identity,
    pub port: ClusterPort,
    pub engine: Arc<Recorder>,
    pub handler: Arc<TestHandler>,
    outgoing: mpsc::Sender<Outgoing>,
    wakeup: Arc<Wakeup>,
}

impl TestNode {
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Returns `false` if the transport has dropped the message.
    pub fn send(&self, to: u64, kind: MessageKind, payload: impl Into<Bytes>) -> bool {
        let Identity { hub, node, incarnation, .. } = self.identity;
        let message = PeerMessage { group: GroupId(1), kind, payload: payload.into() };
        let report = NodeReport::default();
        let log = Default::default();
        let sender = Sender { hub, node, incarnation, report, log, may_wait: false };
        let envelope = Envelope { sender, messages: vec![message] };
        let (reply, result) = mpsc::channel();
        self.outgoing.send((NodeId(to), envelope, reply)).unwrap();
        self.wakeup.notify();
        result.recv().unwrap()
    }

    pub fn connected_to(&self, other: u64) {
        let peers = self.port.peers();
        eventually("the nodes connect", || peers.is_connected(NodeId(other)));
    }

    /// Sends messages until one arrives.
    pub fn reaches(&self, other: &TestNode) {
        let before = other.engine.received.lock().len();
        let to = other.identity.node.0;
        eventually("a message arrives", || {
            self.send(to, MessageKind::Control, "are you there?");
            other.engine.received.lock().len() > before
        });
    }
}

/// An engine that keeps what it receives.
#[derive(Default)]
pub struct Recorder {
    pub received: Mutex<Vec<(NodeId, PeerMessage)>>,
    pub disconnected: Mutex<BTreeMap<NodeId, u32>>,
}

impl Engine for Recorder {
    fn receive(&self, envelope: Envelope) {
        let node = envelope.sender.node;
        self.received.lock().extend(envelope.messages.into_iter().map(|message| (node, message)));
    }

    fn on_disconnected(&self, node: NodeId) {
        *self.disconnected.lock().entry(node).or_default() += 1;
    }
}

/// Answers calls, and admits nodes if it leads.
pub struct TestHandler {
    hub: TestHub,
    node: NodeId,
    pub leader: Mutex<NodeId>,
    pub requests: Mutex<Vec<JoinRequest>>,
    pub refusal: Mutex<Option<Refusal>>,
}

#[async_trait]
impl Handler for TestHandler {
    async fn call(&self, from: NodeId, method: &str, body: Bytes) -> Result<Bytes, String> {
        match method {
            "echo" => Ok([format!("{}:", from.0).as_bytes(), &body].concat().into()),
            "large" => Ok(vec![0; ironhub_peer::CALL_BYTES_MAX].into()),
            "wait" => std::future::pending().await,
            _ => Err(format!("no method {method}")),
        }
    }

    async fn admit(&self, request: JoinRequest) -> Result<Grant, Refusal> {
        let leader = *self.leader.lock();
        if leader != self.node {
            return Err(Refusal::NotLeader(Some(leader)));
        }
        self.requests.lock().push(request.clone());
        if let Some(refusal) = self.refusal.lock().clone() {
            return Err(refusal);
        }
        let incarnation = self.requests.lock().len() as u64 + 1;
        self.hub.admit(request.node.0, incarnation, &request.address);
        Ok(Grant {
            hub: self.hub.id,
            incarnation,
            partitions: 32,
            hostname: "hub.example".into(),
            members: (**self.hub.members.borrow()).clone(),
            secrets: Bytes::from_static(b"secrets"),
        })
    }
}
