//! The state of one identity on a connection: its session with the device actor, and its links.
//!
//! ```text
//! Opening (login; links wait) --logged in--> Open --last link detached, or session closed--> removed
//!       \--refused: all waiting links are refused--> removed
//! ```
//! Events only update the state. [`Device::work`] processes it whenever the identity is woken.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::ids::IdentityId;
use ironhub_wire::amqp::{Attach, Connection, Error, LinkId, condition};
use tokio::time::Instant;

use super::faults::Faults;
use super::handover::Handover;
use super::inbox::DeviceInbox;
use super::link::{self, DeviceLink, Purpose};
use super::methods::{self, Nonce};
use super::opening::Opening;
use super::operation::{Operation, Progress};
use super::telemetry::TelemetryQueue;
use crate::device_log::Client;
use crate::frontends::amqp::{errors, metrics};
use crate::router::DeviceSession;
use crate::router::request::{CloseReason, Features};

/// Maximum number of links of an identity on a connection. SDKs use at most eight.
pub(super) const LINKS_MAX: usize = 16;
/// Reads that an identity may finish after a newer connection has replaced it. Together they are larger than the socket
/// buffer.
const LAST_READS_MAX: u8 = 255;
/// Pause before a request to a busy device actor is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A device or module.
pub(super) struct Device {
    pub(super) identity: IdentityId,
    pub(super) client: Client,
    pub(super) inbox: Arc<DeviceInbox>,
    pub(super) links: Vec<DeviceLink>,
    pub(super) telemetry: TelemetryQueue,
    pub(super) operations: Vec<Operation>,
    /// Responses to twin requests that wait for link credit.
    pub(super) answers: VecDeque<Response>,
    /// Newest version of the desired properties that was sent but may not have arrived, or 0.
    pub(super) desired_sent: u64,
    pub(super) nonce: Nonce,
    pub(super) faults: Option<Box<Faults>>,
    state: State,
    sent_features: Features,
    busy_until: Option<Instant>,
    /// The unsettled messages of a detached link must be released.
    must_release_c2d: bool,
    /// Remaining number of reads, see [`LAST_READS_MAX`].
    last_reads: u8,
}

/// A response to a twin request.
pub(super) struct Response {
    pub(super) link: LinkId,
    pub(super) message: Bytes,
    /// `$version` of the desired properties in the response.
    pub(super) desired: Option<u64>,
}

enum State {
    Opening(Box<Opening>),
    Open(DeviceSession),
}

/// The reason for which an identity is removed from its connection.
#[derive(Debug)]
pub(super) enum RemovalReason {
    /// The login was refused. The attach of each link was already refused.
    Refused,
    /// The device actor closed the session.
    Closed(CloseReason),
}

/// The result of [`Device::work`].
#[derive(Default)]
pub(super) struct WorkResult {
    /// Bytes of telemetry that are no longer in memory.
    pub(super) freed: usize,
    /// The next time at which the identity must be processed.
    pub(super) wake_at: Option<Instant>,
    /// Desired properties were sent.
    pub(super) sent_desired: bool,
    /// The identity waits until the client has read data.
    pub(super) stuck: bool,
    /// Set if the identity must be removed.
    pub(super) removal: Option<RemovalReason>,
}

impl Device {
    pub(super) fn new(
        identity: IdentityId,
        client: Client,
        inbox: Arc<DeviceInbox>,
        opening: Opening,
    ) -> Self {
        // Polls the task for the first time, so that it can wake this identity later.
        inbox.task_waker().wake();
        Self {
            identity,
            client,
            inbox,
            links: Vec::new(),
            telemetry: TelemetryQueue::default(),
            operations: Vec::new(),
            answers: VecDeque::new(),
            desired_sent: 0,
            nonce: methods::nonce(),
            faults: None,
            state: State::Opening(Box::new(opening)),
            sent_features: Features::default(),
            busy_until: None,
            must_release_c2d: false,
            last_reads: LAST_READS_MAX,
        }
    }

    /// The session, if it is open.
    pub(super) fn session(&self) -> Option<&DeviceSession> {
        match &self.state {
            State::Opening(_) => None,
            State::Open(session) => Some(session),
        }
    }

    /// Whether the identity logged in with a token. It is then removed when the token expires.
    pub(super) fn has_token(&self) -> bool {
        self.session().is_some_and(|session| session.info().token_expires.is_some())
    }

    pub(super) fn is_unused(&self) -> bool {
        let waiting = match &self.state {
            State::Opening(opening) => opening.waiting.is_empty(),
            State::Open(_) => true,
        };
        self.links.is_empty() && waiting
    }

    /// All links, including those that wait for the login.
    pub(super) fn link_ids(&self) -> impl Iterator<Item = LinkId> {
        let waiting = match &self.state {
            State::Opening(opening) => &opening.waiting[..],
            State::Open(_) => &[],
        };
        let waiting = waiting.iter().map(|(link, _)| link.id);
        self.links.iter().map(|link| link.id).chain(waiting)
    }

    /// Attaches a link, now or after the login.
    pub(super) fn attach(
        &mut self,
        link: DeviceLink,
        attach: Box<Attach>,
        connection: &mut Connection,
    ) {
        match &mut self.state {
            State::Opening(opening) => opening.waiting.push((link, attach)),
            State::Open(_) => self.grant(link, &attach, connection),
        }
    }

    fn grant(&mut self, link: DeviceLink, attach: &Attach, connection: &mut Connection) {
        if matches!(link.purpose, Purpose::C2d(_)) {
            self.replace_c2d_link(connection);
        }
        connection.accept(link.id, attach, link::reply(&link.purpose, attach));
        if self.links.capacity() == 0 {
            // Most SDKs attach this number of links.
            self.links.reserve_exact(6);
        }
        self.links.push(link);
    }

    /// Credit for C2D messages belongs to the identity, so only the newest link can have it.
    fn replace_c2d_link(&mut self, connection: &mut Connection) {
        let old = self.links.iter().find(|link| matches!(link.purpose, Purpose::C2d(_)));
        if let Some(old) = old.map(|link| link.id) {
            let error = Error::new(condition::STOLEN, "replaced by a newer link of this identity");
            connection.detach(old, Some(error));
            self.on_detached(old);
        }
    }

    /// Removes a link.
    pub(super) fn on_detached(&mut self, id: LinkId) {
        if let State::Opening(opening) = &mut self.state {
            opening.waiting.retain(|(link, _)| link.id != id);
        }
        let Some(at) = self.links.iter().position(|link| link.id == id) else { return };
        let link = self.links.remove(at);
        self.answers.retain(|answer| answer.link != id);
        if matches!(link.purpose, Purpose::C2d(_)) {
            if let Some(session) = self.session() {
                session.clear_c2d_credit();
            }
            self.inbox.discard_c2d();
            self.must_release_c2d = true;
            self.release_c2d();
        }
    }

    /// Releases the messages of a detached link, after the settlements that the client sent before.
    fn release_c2d(&mut self) {
        if self.must_release_c2d
            && !self.operations.iter().any(Operation::is_waiting_settlement)
            && let Some(session) = self.session()
        {
            session.release_c2d();
            self.must_release_c2d = false;
        }
    }

    pub(super) fn link(&mut self, id: LinkId) -> Option<&mut DeviceLink> {
        self.links.iter_mut().find(|link| link.id == id)
    }

    /// Reports the desired properties that have reached the client.
    pub(super) fn confirm_desired(&mut self) {
        let version = std::mem::take(&mut self.desired_sent);
        if version > 0
            && let Some(session) = self.session()
        {
            session.saw_desired(version);
        }
    }

    /// Whether the connection must read the remaining input before the identity is removed.
    pub(super) fn must_read_on(&mut self, reason: CloseReason) -> bool {
        let may = matches!(reason, CloseReason::TakenOver | CloseReason::ShuttingDown);
        self.last_reads = self.last_reads.saturating_sub(1);
        may && self.last_reads > 0
    }

    /// Removes the identity. Messages that the client has already sent are still processed.
    pub(super) fn leave(self) {
        if let State::Open(session) = self.state {
            Handover::new(session, self.telemetry, self.operations).start();
        }
    }

    /// Returns whether the login has started; see [`Opening::start`].
    pub(super) fn start_login(&mut self, has_unread_input: bool) -> bool {
        let State::Opening(opening) = &mut self.state else { return true };
        opening.start(has_unread_input)
    }

    /// Processes everything that does not have to wait.
    pub(super) fn work(&mut self, connection: &mut Connection, now: Instant) -> WorkResult {
        self.inbox.reset();
        let waker = self.inbox.task_waker();
        let mut cx = Context::from_waker(&waker);
        match self.open(&mut cx, connection) {
            Poll::Pending => return WorkResult::default(),
            Poll::Ready(false) => {
                return WorkResult {
                    removal: Some(RemovalReason::Refused),
                    ..WorkResult::default()
                };
            }
            Poll::Ready(true) => {}
        }
        let freed = match &self.state {
            State::Open(session) => self.telemetry.work(&mut cx, session, connection, now),
            State::Opening(_) => 0,
        };
        if let Some(report) = self.telemetry.problem.take() {
            self.record(*report);
        }
        self.operate(&mut cx, connection, now);
        let removal = self.inbox.close_reason().map(RemovalReason::Closed);
        let before = self.desired_sent;
        let stuck = removal.is_none() && self.send(connection);
        let sent_desired = self.desired_sent != before;
        self.update_features();
        let wake_at = [self.telemetry.retry_at(), self.busy_until].into_iter().flatten().min();
        WorkResult { freed, wake_at, sent_desired, stuck, removal }
    }

    /// Returns true when the session is open, false if the login was refused.
    fn open(&mut self, cx: &mut Context<'_>, connection: &mut Connection) -> Poll<bool> {
        let State::Opening(opening) = &mut self.state else { return Poll::Ready(true) };
        let outcome = ready!(opening.poll(cx));
        let waiting = std::mem::take(&mut opening.waiting);
        match outcome {
            Ok(session) => {
                self.state = State::Open(session);
                for (link, attach) in waiting {
                    self.grant(link, &attach, connection);
                }
                Poll::Ready(true)
            }
            Err(error) => {
                tracing::debug!(identity = %self.identity, %error, "device login refused");
                for (link, attach) in waiting {
                    metrics::count_refused_link(errors::condition(&error));
                    connection.refuse(link.id, &attach, errors::error(&error));
                }
                Poll::Ready(false)
            }
        }
    }

    fn operate(&mut self, cx: &mut Context<'_>, connection: &mut Connection, now: Instant) {
        self.busy_until = None;
        for operation in std::mem::take(&mut self.operations) {
            let State::Open(session) = &self.state else { return };
            if self.busy_until.is_some() && operation.is_waiting() {
                // Keeps the order of the client's requests.
                self.operations.push(operation);
                continue;
            }
            match operation.poll(cx, session) {
                Progress::Done(done) => self.finish(done, connection),
                Progress::Waiting(operation) => self.operations.push(operation),
                Progress::Busy(operation) => {
                    self.operations.push(operation);
                    self.busy_until = Some(now + RETRY_PAUSE);
                }
            }
        }
        self.release_c2d();
    }

    /// Sends all queued messages. Returns true if any of them waits for anything but credit.
    fn send(&mut self, connection: &mut Connection) -> bool {
        self.send_answers(connection)
            | self.send_notices(connection)
            | self.send_calls(connection)
            | self.send_c2d(connection)
    }

    fn send_c2d(&mut self, connection: &mut Connection) -> bool {
        let State::Open(session) = &self.state else { return false };
        if self.must_release_c2d {
            // Messages that are sent now would be released with the others.
            return false;
        }
        let c2d = self.links.iter_mut().find_map(|link| match &mut link.purpose {
            Purpose::C2d(c2d) => Some(c2d),
            _ => None,
        });
        let Some(c2d) = c2d else { return false };
        let stuck = c2d.work(&self.identity, &self.inbox, session, connection);
        let operations = self.operations.len();
        self.operations.extend(c2d.take_to_complete().map(Operation::Settle));
        if operations < self.operations.len() {
            self.busy_until.get_or_insert_with(|| Instant::now() + RETRY_PAUSE);
        }
        stuck
    }

    /// Reports to the device actor which kinds of messages the client receives, if this has changed.
    fn update_features(&mut self) {
        let mut wanted = Features::default();
        for link in &self.links {
            match &link.purpose {
                Purpose::C2d(_) => wanted.c2d = true,
                Purpose::TwinResponses { subscribed } => wanted.desired |= subscribed,
                Purpose::MethodRequests => wanted.methods |= self.has_response_link(link),
                Purpose::Telemetry
                | Purpose::Inputs
                | Purpose::MethodResponses
                | Purpose::TwinRequests => {}
            }
        }
        if wanted != self.sent_features
            && let Some(session) = self.session()
        {
            session.set_features(wanted);
            self.sent_features = wanted;
        }
    }

    /// Whether the response link of this pair is attached. A device can be called only if both links are
    /// (device-protocols.md 3.11).
    pub(super) fn has_response_link(&self, requests: &DeviceLink) -> bool {
        let mut links = self.links.iter();
        links.any(|link| {
            matches!(link.purpose, Purpose::MethodResponses) && link.pairs_with(requests)
        })
    }
}
