//! The end of a link on the node that has opened it: passes replies and events to those who wait for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ironhub_api::Request;
use ironhub_api::requests::device::{Authenticate, AuthenticateClient};
use ironhub_api::requests::edge::LogInEdgeDevice;
use ironhub_api::requests::provisioning::{
    CompareEnrollment, GetAssignment, RegisterDevice, RenewCertificate,
};
use ironhub_api::session::{Control, SessionReply, SessionRequest};
use ironhub_api::wire::{self, Member};
use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Attach, Outbox, SessionPort, Terms, ToCaller, ToLeader};

/// The calls that clients can cause without a session, and so without its budgets. They yield to the frames of sessions.
const YIELDING: [u32; 7] = [
    Authenticate::KIND,
    AuthenticateClient::KIND,
    LogInEdgeDevice::KIND,
    CompareEnrollment::KIND,
    RegisterDevice::KIND,
    GetAssignment::KIND,
    RenewCertificate::KIND,
];

/// The outcome of sending a request once.
pub(crate) enum Attempt<T> {
    Answered(Result<T, HubError>),
    /// No leader has begun to work on the request.
    Refused,
    /// The request may have taken effect.
    Lost,
}

/// A link to another node.
#[derive(Default)]
pub(crate) struct Link {
    outbox: Outbox,
    last_number: AtomicU64,
    calls: Mutex<HashMap<u64, oneshot::Sender<Option<Bytes>>>>,
    sessions: Mutex<HashMap<u64, Arc<dyn SessionPort>>>,
}

impl Link {
    pub(super) fn new(outbox: Outbox) -> Self {
        Self { outbox, ..Self::default() }
    }

    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Sends an encoded request. Dropping the future cancels it.
    pub(crate) async fn call<T: Member>(
        &self,
        kind: u32,
        terms: Terms,
        request: Bytes,
    ) -> Attempt<T> {
        let number = self.next_number();
        let _cancel = Cancellation { link: self, number };
        self.ask(number, ToLeader::Call { number, kind, terms, request }).await
    }

    /// Creates the end of a session that [`RemoteSession::attach`] connects to its actor.
    pub(crate) fn add_session(self: &Arc<Self>, port: Arc<dyn SessionPort>) -> RemoteSession {
        let number = self.next_number();
        self.sessions.lock().insert(number, port);
        RemoteSession { link: self.clone(), number }
    }

    fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    async fn ask<T: Member>(&self, number: u64, frame: ToLeader) -> Attempt<T> {
        let (answer, reply) = oneshot::channel();
        self.calls.lock().insert(number, answer);
        let is_yielding = match &frame {
            ToLeader::Call { kind, .. } => YIELDING.contains(kind),
            // The credentials of a login are not checked yet.
            ToLeader::Attach { request, .. } => matches!(request, Attach::Open(_)),
            _ => false,
        };
        let send = |frame| {
            if is_yielding {
                self.outbox.send_yielding(number, frame)
            } else {
                self.outbox.send(&frame)
            }
        };
        if !send(frame) {
            return Attempt::Refused;
        }
        match reply.await {
            Ok(Some(reply)) => {
                Attempt::Answered(wire::decode(reply).unwrap_or_else(|error| Err(error.into())))
            }
            Ok(None) => Attempt::Refused,
            Err(_) => Attempt::Lost,
        }
    }

    pub(super) fn receive(&self, frame: ToCaller) {
        match frame {
            ToCaller::Reply { number, reply } => {
                if let Some(answer) = self.calls.lock().remove(&number) {
                    // Fails if the caller has just given up.
                    let _ = answer.send(reply);
                }
            }
            ToCaller::SessionReply { session, number, reply } => {
                if let Some(port) = self.find_session(session) {
                    port.reply(number, reply);
                }
            }
            ToCaller::Event { session, event } => {
                if let Some(port) = self.find_session(session) {
                    port.send(event);
                }
            }
            ToCaller::Leads { .. } => {}
        }
    }

    fn find_session(&self, number: u64) -> Option<Arc<dyn SessionPort>> {
        self.sessions.lock().get(&number).cloned()
    }

    /// Tells all callers that their replies are lost. The outbox must be closed.
    pub(super) fn abandon(&self) {
        self.calls.lock().clear();
        let sessions = std::mem::take(&mut *self.sessions.lock());
        // Without the lock, which a session takes when it is dropped.
        drop(sessions);
    }
}

/// Cancels a call when it is dropped, unless the reply has arrived.
struct Cancellation<'a> {
    link: &'a Link,
    number: u64,
}

impl Drop for Cancellation<'_> {
    fn drop(&mut self) {
        let is_unanswered = self.link.calls.lock().remove(&self.number).is_some();
        if is_unanswered && !self.link.outbox.withdraw(self.number) {
            self.link.outbox.send(&ToLeader::Cancel { number: self.number });
        }
    }
}

/// A session whose device actor is on another node. Dropping it ends the session there, unless it was resumed since.
pub(crate) struct RemoteSession {
    link: Arc<Link>,
    number: u64,
}

impl RemoteSession {
    pub(crate) async fn attach(&self, term: u64, request: Attach) -> Attempt<SessionReply> {
        self.link.ask(self.number, ToLeader::Attach { number: self.number, term, request }).await
    }

    /// If the link has ended, the session will be resumed, and sends the request again.
    pub(crate) fn send(&self, number: u64, request: SessionRequest) {
        self.link.outbox.send(&ToLeader::Request { session: self.number, number, request });
    }

    pub(crate) fn control(&self, control: Control) {
        self.link.outbox.send(&ToLeader::Control { session: self.number, control });
    }

    /// Whether replies can still arrive.
    pub(crate) fn is_open(&self) -> bool {
        !self.link.outbox.is_closed()
    }
}

impl Drop for RemoteSession {
    fn drop(&mut self) {
        if !self.link.outbox.withdraw(self.number) {
            self.control(Control { end: true, ..Control::default() });
        }
        self.link.calls.lock().remove(&self.number);
        let port = self.link.sessions.lock().remove(&self.number);
        drop(port);
    }
}
