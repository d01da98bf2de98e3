//! The end of a link on the node that has accepted it: answers calls, and connects sessions with their device actors.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ironhub_api::session::{CloseReason, Control, SessionEvent, SessionReply};
use ironhub_api::wire;
use ironhub_domain::HubError;
use ironhub_domain::c2d::LockToken;
use ironhub_domain::ids::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::leader::{Leader, LocalSession};
use crate::links::{
    Attach, Lane, Outbox, SessionPort, Stream, Terms, ToCaller, ToLeader, exchange,
};

/// Interval between checks whether the sessions of a broken link can still be resumed.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Sessions of a broken link that end between two pauses. Each one stores a disconnect, behind which other devices wait.
const ENDS_AT_ONCE: usize = 128;

/// One link. Its calls and sessions are bounded by the connections of the other node.
struct Server {
    leader: Leader,
    node: NodeId,
    /// Later links have higher numbers.
    number: u64,
    outbox: Arc<Outbox>,
    /// Calls and logins without a reply.
    tasks: RefCell<HashMap<u64, AbortHandle>>,
    sessions: RefCell<HashMap<u64, Slot>>,
}

struct Slot {
    partition: PartitionId,
    port: Arc<RemotePort>,
    /// `None` while it attaches.
    session: Option<LocalSession>,
}

impl Leader {
    /// Serves a link of another node. After its end, keeps its sessions until they are resumed, at most for `patience`.
    pub(crate) async fn serve(
        self,
        node: NodeId,
        lane: Lane,
        stream: Box<dyn Stream>,
        patience: Duration,
    ) {
        static LINKS: AtomicU64 = AtomicU64::new(1);
        let links = self.state.links.clone();
        let server = Rc::new(Server {
            leader: self,
            node,
            number: LINKS.fetch_add(1, Ordering::Relaxed),
            outbox: links.accept(node, lane),
            tasks: RefCell::default(),
            sessions: RefCell::default(),
        });
        let receive = |frame| server.receive(frame);
        let error = tokio::select! {
            error = exchange(stream, &server.outbox, receive) => error,
            never = server.announce(lane) => match never {},
        };
        tracing::debug!(node = node.0, lane = lane.number, %error, "a link of another node has ended");
        server.tasks.take().into_values().for_each(|task| task.abort());
        server.wait_for_resumes(patience).await;
    }
}

impl Server {
    /// Tells the other node which partitions of the lane this node leads.
    async fn announce(&self, lane: Lane) -> std::convert::Infallible {
        let leaders = &self.leader.state.links.leaders;
        let mut changes = leaders.watch();
        let mut announced = HashMap::new();
        loop {
            for partition in leaders.list().filter(|id| lane.carries(*id)) {
                let term = leaders
                    .get(partition)
                    .filter(|target| target.link.is_none())
                    .map(|target| target.term);
                if announced.insert(partition, term).flatten() != term {
                    self.outbox.send(&ToCaller::Leads { partition, term });
                }
            }
            // The sender lives as long as the hub.
            let _ = changes.changed().await;
        }
    }

    fn receive(self: &Rc<Self>, frame: ToLeader) {
        // The other node has repeated this frame on a newer link.
        if self.outbox.is_closed() {
            return;
        }
        match frame {
            ToLeader::Call { number, kind, terms, request } => {
                self.call(number, kind, terms, request)
            }
            ToLeader::Cancel { number } => self.cancel(number),
            ToLeader::Attach { number, term, request } => self.attach(number, term, request),
            ToLeader::Request { session, number, request } => {
                let mut sessions = self.sessions.borrow_mut();
                match sessions.get_mut(&session).and_then(|slot| slot.session.as_mut()) {
                    Some(session) => session.send(number, request),
                    None => {
                        let reply = Err(HubError::SessionFenced);
                        self.outbox.send(&ToCaller::SessionReply { session, number, reply });
                    }
                }
            }
            ToLeader::Control { session, control } => self.control(session, control),
            ToLeader::Resumed { partition, term } => {
                self.leader.logins().note_resumed(self.node, self.number, partition, term);
            }
        }
    }

    /// Tasks of a thread start in the order in which they were created, so the requests stay in order.
    fn call(self: &Rc<Self>, number: u64, kind: u32, terms: Terms, request: Bytes) {
        let server = self.clone();
        let task = actix_rt::spawn(async move {
            let reply = server.leader.answer_encoded(kind, terms, request).await;
            server.reply(number, reply);
        });
        self.tasks.borrow_mut().insert(number, task.abort_handle());
    }

    fn reply(&self, number: u64, reply: Option<Vec<u8>>) {
        self.tasks.borrow_mut().remove(&number);
        self.outbox.send(&ToCaller::Reply { number, reply: reply.map(Bytes::from) });
    }

    fn cancel(&self, number: u64) {
        if let Some(task) = self.tasks.borrow_mut().remove(&number) {
            task.abort();
        }
    }

    fn attach(self: &Rc<Self>, number: u64, term: u64, request: Attach) {
        let outbox = self.outbox.clone();
        let port = Arc::new(RemotePort {
            node: self.node,
            session: number,
            outbox,
            unsent: Mutex::default(),
        });
        let partition = self.leader.state.partition_of(&request.identity().device);
        let slot = Slot { partition, port: port.clone(), session: None };
        self.sessions.borrow_mut().insert(number, slot);
        let is_login = matches!(request, Attach::Open(_));
        let server = self.clone();
        let task = actix_rt::spawn(async move {
            let attached = server.leader.logins().attach(server.node, term, request, port).await;
            let reply = attached.map(|(session, reply)| {
                // Without a slot, the session has ended in the meantime.
                if let Some(slot) = server.sessions.borrow_mut().get_mut(&number) {
                    slot.session = session;
                }
                reply
            });
            server.reply(number, Some(wire::encode(&reply)));
        });
        // To abort a resume would end a session whose client is still connected.
        if is_login {
            self.tasks.borrow_mut().insert(number, task.abort_handle());
        }
    }

    fn control(&self, number: u64, mut control: Control) {
        let mut sessions = self.sessions.borrow_mut();
        let has_ended = control.end;
        if let Some(Slot { port, session: Some(session), .. }) = sessions.get_mut(&number) {
            if control.release || control.end {
                *port.unsent.lock() = std::mem::take(&mut control.unsent);
            }
            session.control(control);
        }
        if has_ended {
            sessions.remove(&number);
            if sessions.capacity() > 4 * sessions.len().max(64) {
                sessions.shrink_to_fit();
            }
            self.cancel(number);
        }
    }

    /// Ends the sessions that the other node has not resumed on a later link. That has no effect on the others.
    async fn wait_for_resumes(&self, patience: Duration) {
        let since = Instant::now();
        let mut were_over = Vec::new();
        while !self.sessions.borrow().is_empty() {
            tokio::time::sleep(CHECK_EVERY).await;
            let directories = self.leader.state.directories();
            let contexts = directories.iter().map(|directory| directory.context());
            let are_over: Vec<bool> = contexts
                .map(|context| {
                    !context.partition().has_lead()
                        || context.resumes().is_over(
                            self.node,
                            self.number + 1,
                            Some(since),
                            patience,
                        )
                })
                .collect();
            if were_over == are_over {
                continue;
            }
            were_over.clone_from(&are_over);
            let lost =
                Vec::from_iter(self.sessions.borrow_mut().extract_if(|_, slot| {
                    are_over.get(slot.partition.device_index()) != Some(&false)
                }));
            let mut began = Instant::now();
            for (number, (_, slot)) in (1_usize..).zip(lost) {
                if number.is_multiple_of(ENDS_AT_ONCE) {
                    self.leader.state.partition(slot.partition).pause_after(began).await;
                    began = Instant::now();
                }
                let stop = Some(CloseReason::NodeLost);
                if let Some(mut session) = slot.session {
                    session.control(Control { stop, end: true, ..Control::default() });
                }
            }
        }
    }
}

/// Sends the events and replies of a device actor to its session on the other node.
struct RemotePort {
    node: NodeId,
    session: u64,
    outbox: Arc<Outbox>,
    /// Reported by the session before it releases its messages. If the actor closes the session, all messages count as
    /// sent, because the client may have received them.
    unsent: Mutex<Vec<LockToken>>,
}

impl SessionPort for RemotePort {
    fn send(&self, event: SessionEvent) -> bool {
        // A newer session must not wait for one behind a broken link. A resume makes up for other lost events.
        let must_arrive = matches!(event, SessionEvent::Finish(_));
        self.outbox.send(&ToCaller::Event { session: self.session, event }) || !must_arrive
    }

    fn reply(&self, number: u64, reply: Result<SessionReply, HubError>) {
        self.outbox.send(&ToCaller::SessionReply { session: self.session, number, reply });
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        self.unsent.lock().clone()
    }

    fn remote_node(&self) -> Option<NodeId> {
        Some(self.node)
    }

    fn is_reachable(&self) -> bool {
        !self.outbox.is_closed()
    }
}
