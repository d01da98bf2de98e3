//! The side of the frontends: it sends requests, and passes replies and events to those who wait for them.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_api::session::{CloseReason, Control, OpenSession, SessionEvent};
use ironhub_api::views::{Connected, EdgeDeviceLogin};
use ironhub_api::{Request, wire};
use ironhub_domain::HubError;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::session::{RemoteSession, SessionLink};
use super::{ToCaller, ToLeader, encode};
use crate::leader::actor::{ConnectRequest, SessionSink};

/// Decodes a reply for its caller.
type OnReply = Box<dyn FnOnce(Bytes) + Send>;

/// Sends requests to the leader. Cheap to clone.
#[derive(Clone)]
pub(in crate::router) struct Caller(Arc<Shared>);

pub(super) struct Shared {
    /// Messages to the leader. There are at most as many as callers, because each one waits for its reply.
    out: mpsc::UnboundedSender<Bytes>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    last_number: u64,
    replies: HashMap<u64, OnReply>,
    sinks: HashMap<u64, Arc<dyn SessionSink>>,
}

impl Caller {
    pub(super) fn new(out: mpsc::UnboundedSender<Bytes>) -> Self {
        Self(Arc::new(Shared { out, state: Mutex::default() }))
    }

    /// Sends a request and returns the reply. Dropping the future cancels the request.
    pub(in crate::router) async fn call<R: Request>(
        &self,
        request: R,
    ) -> Result<R::Reply, HubError> {
        let request = encode(&request);
        let (number, reply) =
            self.send(|number| ToLeader::Call { number, kind: R::KIND, request }, |_| {});
        let _cancel = Cancellation { caller: self, number };
        reply.await.map_err(|_| HubError::ShuttingDown)?
    }

    /// Opens a session, with the credentials in the request or the login of an adapter.
    pub(in crate::router) async fn connect(
        &self,
        request: ConnectRequest,
        adapter: Option<&EdgeDeviceLogin>,
    ) -> Result<RemoteSession, HubError> {
        let ConnectRequest { identity, credentials, start, model_id, protocol, sink } = request;
        let protocol = protocol.to_owned();
        let adapter = adapter.cloned();
        let request = OpenSession { identity, credentials, start, model_id, protocol, adapter };
        // The first events can arrive together with the reply.
        let (session, connected) = self.send::<Connected>(
            |number| ToLeader::Open { number, request },
            |state| {
                state.sinks.insert(state.last_number, sink.clone());
            },
        );
        let link = SessionLink::new(self.clone(), session, sink);
        let connected = connected.await.map_err(|_| HubError::ShuttingDown)??;
        Ok(RemoteSession::new(link, connected))
    }

    /// Sends a message with a new number. Returns the number and the reply.
    pub(super) fn send<T: wire::Member + Send + 'static>(
        &self,
        message: impl FnOnce(u64) -> ToLeader,
        register: impl FnOnce(&mut State),
    ) -> (u64, oneshot::Receiver<Result<T, HubError>>) {
        let (answer, reply) = oneshot::channel();
        let on_reply = Box::new(move |reply: Bytes| {
            let decoded = wire::decode::<Result<T, HubError>>(reply);
            // Sending fails if the caller no longer waits.
            let _ = answer.send(decoded.unwrap_or_else(|error| Err(error.into())));
        });
        let mut state = self.0.state.lock();
        state.last_number += 1;
        let number = state.last_number;
        state.replies.insert(number, on_reply);
        register(&mut state);
        // Sent under the lock, so that messages leave in the order of their numbers. If the connection is closed, the
        // reply never arrives.
        if self.0.out.send(encode(&message(number))).is_err() {
            state.replies.remove(&number);
        }
        (number, reply)
    }

    /// Sends a message without a reply.
    pub(super) fn notify(&self, message: &ToLeader) {
        let _ordered = self.0.state.lock();
        // If the connection is closed, its sessions are gone, too.
        let _ = self.0.out.send(encode(message));
    }

    /// Ignores further events of a session.
    pub(super) fn forget(&self, session: u64) {
        self.0.state.lock().sinks.remove(&session);
    }

    /// Handles a message of the leader.
    pub(super) fn receive(&self, message: Bytes) {
        match wire::decode(message) {
            Ok(ToCaller::Reply { number, reply }) => {
                let on_reply = self.0.state.lock().replies.remove(&number);
                if let Some(on_reply) = on_reply {
                    on_reply(reply);
                }
            }
            Ok(ToCaller::Session { session, event }) => self.on_event(session, event),
            Err(error) => tracing::error!(%error, "invalid message of another node"),
        }
    }

    fn on_event(&self, session: u64, event: SessionEvent) {
        let Some(sink) = self.0.state.lock().sinks.get(&session).cloned() else { return };
        match event {
            SessionEvent::Push(push) => {
                super::session::acknowledge_push(self, session);
                // A device actor that calls `push` itself would end the session, too.
                if !sink.push(push) {
                    let end = Control { end: true, ..Control::default() };
                    super::session::control_session(self, session, &*sink, end);
                    sink.close(CloseReason::Slow);
                }
            }
            SessionEvent::Finish(reason) => {
                if !sink.finish(reason) {
                    sink.close(reason);
                }
            }
            SessionEvent::Close(reason) => sink.close(reason),
        }
    }
}

/// Cancels a call when it is dropped, unless the reply has arrived.
struct Cancellation<'a> {
    caller: &'a Caller,
    number: u64,
}

impl Drop for Cancellation<'_> {
    fn drop(&mut self) {
        let waiting = self.caller.0.state.lock().replies.remove(&self.number);
        if waiting.is_some() {
            self.caller.notify(&ToLeader::Cancel { number: self.number });
        }
    }
}
