//! The side of the leader: it answers requests, and connects remote sessions with their device actors.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ironhub_api::session::{
    CloseReason, OpenSession, PUSHES_MAX, Push, SessionEvent, SessionRequest,
};
use ironhub_api::wire;
use ironhub_domain::HubError;
use ironhub_domain::c2d::LockToken;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{ToCaller, ToLeader, encode};
use crate::leader::Leader;
use crate::leader::actor::{ConnectRequest, Pending, SessionSink};
use crate::router::DeviceSession;

/// Pause before a request to a busy device actor is repeated.
const BUSY_PAUSE: Duration = Duration::from_millis(5);

type Sessions = Rc<RefCell<HashMap<u64, mpsc::UnboundedSender<(u64, SessionRequest)>>>>;

/// Answers the messages of a frontend's node, in the order in which they arrive.
pub(super) struct Server {
    leader: Leader,
    out: mpsc::UnboundedSender<Bytes>,
    /// The calls without a reply.
    pub(super) calls: Rc<RefCell<HashMap<u64, JoinHandle<()>>>>,
    /// The queues of the open sessions. The caller limits the number of requests without a reply.
    sessions: Sessions,
}

impl Server {
    pub(super) fn new(leader: Leader, out: mpsc::UnboundedSender<Bytes>) -> Self {
        Self { leader, out, calls: Rc::default(), sessions: Rc::default() }
    }

    /// Handles a message. Must be called within an actix runtime.
    pub(super) fn receive(&self, message: Bytes) {
        let leader = self.leader.clone();
        let out = self.out.clone();
        match wire::decode(message) {
            // Tasks of a thread start in the order in which they were created, so the requests stay in order.
            Ok(ToLeader::Call { number, kind, request }) => {
                let calls = self.calls.clone();
                let answer = actix_rt::spawn(async move {
                    let reply = leader.answer_encoded(kind, request).await.into();
                    send(&out, &ToCaller::Reply { number, reply });
                    calls.borrow_mut().remove(&number);
                });
                self.calls.borrow_mut().insert(number, answer);
            }
            Ok(ToLeader::Cancel { number }) => {
                // A session ends after its last request.
                self.sessions.borrow_mut().remove(&number);
                let answer = self.calls.borrow_mut().remove(&number);
                if let Some(answer) = answer {
                    answer.abort();
                }
            }
            Ok(ToLeader::Open { number, request }) => {
                let (queue, mut requests) = mpsc::unbounded_channel();
                self.sessions.borrow_mut().insert(number, queue);
                let sessions = self.sessions.clone();
                actix_rt::spawn(async move {
                    serve_session(leader, &out, number, request, &mut requests).await;
                    sessions.borrow_mut().remove(&number);
                    while let Ok((number, _)) = requests.try_recv() {
                        refuse(&out, number);
                    }
                });
            }
            Ok(ToLeader::Session { session, number, request }) => {
                // The session may have ended while the request was on its way.
                match self.sessions.borrow().get(&session) {
                    Some(queue) => drop(queue.send((number, request))),
                    None => refuse(&out, number),
                }
            }
            Err(error) => tracing::error!(%error, "invalid message of another node"),
        }
    }
}

fn send(out: &mpsc::UnboundedSender<Bytes>, message: &ToCaller) {
    // If the connection is closed, nobody waits for the message.
    let _ = out.send(encode(message));
}

/// Answers a request of a session that has ended. The number is 0 if nobody waits for a reply.
fn refuse(out: &mpsc::UnboundedSender<Bytes>, number: u64) {
    if number != 0 {
        let reply = encode(&Err::<(), _>(HubError::SessionFenced));
        send(out, &ToCaller::Reply { number, reply });
    }
}

async fn serve_session(
    leader: Leader,
    out: &mpsc::UnboundedSender<Bytes>,
    number: u64,
    request: OpenSession,
    requests: &mut mpsc::UnboundedReceiver<(u64, SessionRequest)>,
) {
    let OpenSession { identity, credentials, start, model_id, protocol, adapter } = request;
    let sink = Arc::new(RemoteSink {
        session: number,
        out: out.clone(),
        waiting: AtomicUsize::new(0),
        unsent: Mutex::default(),
    });
    let request = ConnectRequest {
        identity,
        credentials,
        start,
        model_id,
        protocol: match &*protocol {
            "mqtt" => "mqtt",
            "amqp" => "amqp",
            "gateway" => "gateway",
            _ => "other",
        },
        sink: sink.clone(),
    };
    let opened = match adapter {
        None => leader.connect(request).await,
        Some(adapter) => leader.connect_below(request, &adapter).await,
    };
    let opened = opened.map(DeviceSession::from);
    let connected = opened.as_ref().map(|session| session.info().clone());
    let reply = encode(&connected.map_err(Clone::clone));
    send(out, &ToCaller::Reply { number, reply });
    let Ok(session) = opened else { return };
    while let Some((number, request)) = requests.recv().await {
        match request {
            SessionRequest::Control(control) => session.control(control),
            SessionRequest::SendD2c(mut messages) => loop {
                match session.send_d2c(messages) {
                    Ok(stored) => break forward(out, number, Ok(stored)),
                    Err((HubError::Busy, returned)) => messages = returned,
                    Err((error, _)) => break forward::<()>(out, number, Err(error)),
                }
                tokio::time::sleep(BUSY_PAUSE).await;
            },
            SessionRequest::SettleC2d { lock, settlement } => {
                forward(
                    out,
                    number,
                    retry_while_busy(|| session.settle_c2d(lock, settlement)).await,
                );
            }
            SessionRequest::GetTwin => {
                forward(out, number, retry_while_busy(|| session.twin()).await);
            }
            SessionRequest::PatchReported { patch, if_version } => {
                let patched =
                    retry_while_busy(|| session.patch_reported(patch.clone(), if_version));
                forward(out, number, patched.await);
            }
            SessionRequest::Store(stored) => {
                forward(out, number, retry_while_busy(|| session.store(stored.clone())).await);
            }
            SessionRequest::Renew(credentials) => {
                forward(out, number, retry_while_busy(|| session.renew(credentials.clone())).await);
            }
            SessionRequest::PublishWill(message) => {
                let stored = session.publish_will(*message).await;
                return send(out, &ToCaller::Reply { number, reply: encode(&stored) });
            }
            SessionRequest::Unsent(locks) => *sink.unsent.lock() = locks,
            SessionRequest::Received(pushes) => {
                sink.waiting.fetch_sub(pushes as usize, Ordering::Relaxed);
            }
        }
    }
}

/// Repeats a request until the mailbox of the actor has room.
async fn retry_while_busy<T>(
    request: impl Fn() -> Result<Pending<T>, HubError>,
) -> Result<Pending<T>, HubError> {
    loop {
        match request() {
            Err(HubError::Busy) => tokio::time::sleep(BUSY_PAUSE).await,
            other => return other,
        }
    }
}

/// Sends the reply when the actor has answered.
fn forward<T: wire::Member + 'static>(
    out: &mpsc::UnboundedSender<Bytes>,
    number: u64,
    pending: Result<Pending<T>, HubError>,
) {
    let out = out.clone();
    actix_rt::spawn(async move {
        let reply = match pending {
            Ok(pending) => pending.await.unwrap_or(Err(HubError::ShuttingDown)),
            Err(error) => Err(error),
        };
        send(&out, &ToCaller::Reply { number, reply: encode(&reply) });
    });
}

/// Sends the events of a device actor to the session on the other node.
struct RemoteSink {
    session: u64,
    out: mpsc::UnboundedSender<Bytes>,
    /// The number of pushes that the session has not received yet.
    waiting: AtomicUsize,
    /// Reported by the session before it releases its messages. If the actor closes the session, all messages count as
    /// sent, because the client may have received them.
    unsent: Mutex<Vec<LockToken>>,
}

impl RemoteSink {
    fn send(&self, event: SessionEvent) {
        send(&self.out, &ToCaller::Session { session: self.session, event });
    }
}

impl SessionSink for RemoteSink {
    fn finish(&self, reason: CloseReason) -> bool {
        self.send(SessionEvent::Finish(reason));
        true
    }

    fn close(&self, reason: CloseReason) {
        self.send(SessionEvent::Close(reason));
    }

    fn push(&self, push: Push) -> bool {
        let has_room = self.waiting.fetch_add(1, Ordering::Relaxed) < PUSHES_MAX;
        if has_room {
            self.send(SessionEvent::Push(push));
        }
        has_room
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        self.unsent.lock().clone()
    }
}
