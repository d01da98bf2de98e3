//! A session whose device actor is on another node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ironhub_api::session::{Control, SessionRequest};
use ironhub_api::views::Connected;
use ironhub_api::wire;
use ironhub_domain::HubError;
use ironhub_domain::event::D2cMessage;
use tokio::sync::oneshot;

use super::{Caller, ToLeader};
use crate::leader::actor::{D2cReply, Pending, SessionSink};

/// Maximum number of telemetry batches without a reply. The session then stops reading from its client, as if the
/// mailbox of the actor were full.
const BATCHES_MAX: usize = 32;

/// Names a session on the leader. Dropping it ends the session, even while the session is being opened.
pub(super) struct SessionLink {
    caller: Caller,
    number: u64,
    sink: Arc<dyn SessionSink>,
}

impl SessionLink {
    pub(super) fn new(caller: Caller, number: u64, sink: Arc<dyn SessionSink>) -> Self {
        Self { caller, number, sink }
    }

    fn control(&self, control: Control) {
        control_session(&self.caller, self.number, &*self.sink, control);
    }
}

impl Drop for SessionLink {
    fn drop(&mut self) {
        self.control(Control { end: true, ..Control::default() });
        self.caller.notify(&ToLeader::Cancel { number: self.number });
        self.caller.forget(self.number);
    }
}

/// A session whose device actor is on another node. Dropping it ends the session.
pub(in crate::router) struct RemoteSession {
    link: SessionLink,
    connected: Connected,
    /// The number of telemetry batches without a reply.
    batches: Arc<AtomicUsize>,
}

impl RemoteSession {
    pub(super) fn new(link: SessionLink, connected: Connected) -> Self {
        Self { link, connected, batches: Arc::default() }
    }

    pub(in crate::router) fn login(&self) -> &Connected {
        &self.connected
    }

    pub(in crate::router) fn send_d2c(
        &self,
        messages: Vec<D2cMessage>,
    ) -> Result<oneshot::Receiver<D2cReply>, (HubError, Vec<D2cMessage>)> {
        if self.batches.load(Ordering::Relaxed) >= BATCHES_MAX {
            return Err((HubError::Busy, messages));
        }
        self.batches.fetch_add(1, Ordering::Relaxed);
        let stored = self.send::<()>(&SessionRequest::SendD2c(messages));
        let (answer, reply) = oneshot::channel();
        let batches = self.batches.clone();
        actix_rt::spawn(async move {
            let stored = stored.await.unwrap_or(Err(HubError::ShuttingDown));
            batches.fetch_sub(1, Ordering::Relaxed);
            // A session that has ended does not wait for its acknowledgements.
            let _ = answer.send(stored);
        });
        Ok(reply)
    }

    /// Sends a request. The number of requests without a reply is limited by the frontends.
    pub(in crate::router) fn request<T: wire::Member + Send + 'static>(
        &self,
        request: &SessionRequest,
    ) -> Result<Pending<T>, HubError> {
        Ok(self.send(request))
    }

    pub(in crate::router) fn control(&self, control: Control) {
        self.link.control(control);
    }

    fn send<T: wire::Member + Send + 'static>(&self, request: &SessionRequest) -> Pending<T> {
        let session = self.link.number;
        let request = request.clone();
        self.link.caller.send(|number| ToLeader::Session { session, number, request }, |_| {}).1
    }
}

/// Reports that a push has arrived, so that the leader may send another one.
pub(super) fn acknowledge_push(caller: &Caller, session: u64) {
    notify(caller, session, SessionRequest::Received(1));
}

/// Sends a control of a session.
pub(super) fn control_session(
    caller: &Caller,
    session: u64,
    sink: &dyn SessionSink,
    control: Control,
) {
    if control.release || control.end {
        notify(caller, session, SessionRequest::Unsent(sink.unsent_c2d()));
    }
    notify(caller, session, SessionRequest::Control(control));
}

fn notify(caller: &Caller, session: u64, request: SessionRequest) {
    caller.notify(&ToLeader::Session { session, number: 0, request });
}
