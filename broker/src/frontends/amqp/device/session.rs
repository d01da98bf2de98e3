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
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::{
    Attach, Connection, DeliveryState, Error, LinkId, Message, SendError, condition,
};
use tokio::time::Instant;

use super::c2d::settlement;
use super::faults::Faults;
use super::handover::Handover;
use super::inbox::DeviceInbox;
use super::link::{self, DeviceLink, Purpose};
use super::methods::{self, Nonce};
use super::opening::Opening;
use super::operation::{Done, Operation, Progress, RequestContext, Settle};
use super::telemetry::{IncomingDelivery, TelemetryQueue, outcome};
use super::twin::{self, TwinRequest};
use super::{OUTPUT_BYTES_MAX, d2c_message};
use crate::clock;
use crate::device_log::{Client, Event};
use crate::frontends::amqp::reports::report_error;
use crate::frontends::amqp::{errors, metrics};
use crate::router::DeviceSession;
use crate::router::request::{CloseReason, Features, Push};

/// Maximum number of links of an identity on a connection. SDKs use at most eight.
pub(super) const LINKS_MAX: usize = 16;
/// Reads that an identity may finish after a newer connection has replaced it. Together they are larger than the socket
/// buffer.
const LAST_READS_MAX: u8 = 255;
/// Pause before a request to a busy device actor is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Responses to twin requests that wait for link credit.
const ANSWERS_MAX: usize = 64;
/// Total size of these responses, without the newest.
const ANSWERS_BYTES_MAX: usize = 256 * 1024;
/// Delivery tag of pre-settled messages, which nobody refers to.
const TAG: Bytes = Bytes::from_static(b"\0");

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
    /// The number under which the connection tracks its arrival.
    pub(super) desired_number: u64,
    /// The version in the twin that the client has read before it subscribed. It needs no notification up to this one.
    desired_read: u64,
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
            desired_number: 0,
            desired_read: 0,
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

    /// Passes the newest version of the desired properties that was sent to `report`, once.
    pub(super) fn confirm_desired(&mut self, report: fn(&DeviceSession, u64)) {
        let version = std::mem::take(&mut self.desired_sent);
        if version > 0
            && let Some(session) = self.session()
        {
            report(session, version);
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
                    let refusal = errors::retryable(&error, condition::DETACH_FORCED);
                    connection.refuse(link.id, &attach, refusal);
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

/// Handles the messages on the links of an identity: requests of the device, and responses and notifications to it.
impl Device {
    /// Handles a message from the client. Returns the memory that it uses until it is stored.
    pub(super) fn on_transfer(
        &mut self,
        incoming: IncomingDelivery,
        format: u32,
        message: &Bytes,
        connection: &mut Connection,
    ) -> usize {
        let Some(link) = self.link(incoming.link) else { return 0 };
        match link.purpose {
            Purpose::Telemetry => return self.on_telemetry(incoming, format, message, connection),
            Purpose::TwinRequests => self.on_twin_request(incoming, message, connection),
            Purpose::MethodResponses => self.on_method_answer(incoming, message, connection),
            // The AMQP engine refuses transfers on links that the hub sends on.
            Purpose::Inputs
            | Purpose::C2d(_)
            | Purpose::MethodRequests
            | Purpose::TwinResponses { .. } => {}
        }
        0
    }

    fn on_telemetry(
        &mut self,
        incoming: IncomingDelivery,
        format: u32,
        message: &Bytes,
        connection: &mut Connection,
    ) -> usize {
        let outer = match Message::split(message) {
            Ok(outer) => outer,
            Err(error) => {
                self.reject(incoming, error.into(), connection);
                return 0;
            }
        };
        let messages = match d2c_message::messages(format, &outer) {
            Ok(messages) => messages,
            Err(bad) => {
                self.reject(incoming, bad.error(), connection);
                return 0;
            }
        };
        if let Some(faults) = &mut self.faults
            && let Some(state) =
                faults.settle(incoming.link, (format, &outer), &messages, Instant::now())
        {
            incoming.settle(&state, connection);
            return 0;
        }
        let limit = self.session().map(|session| session.rate_limit()).unwrap_or_default();
        self.telemetry.add(messages, incoming, limit)
    }

    fn reject(&self, incoming: IncomingDelivery, error: Error, connection: &mut Connection) {
        self.record(report_error(Event::MessageRefused, &error));
        incoming.settle(&DeliveryState::rejection(error), connection);
    }

    fn on_method_answer(
        &self,
        incoming: IncomingDelivery,
        message: &Bytes,
        connection: &mut Connection,
    ) {
        let answer = Message::split(message).map_err(d2c_message::BadMessage::from);
        match answer.and_then(|message| methods::answer(&message, &self.nonce)) {
            Ok(answer) => {
                if let (Some((id, answer)), Some(session)) = (answer, self.session()) {
                    session.answer_method(id, answer);
                }
                incoming.settle(&DeliveryState::Accepted, connection);
            }
            Err(bad) => self.reject(incoming, bad.error(), connection),
        }
    }

    fn on_twin_request(
        &mut self,
        incoming: IncomingDelivery,
        message: &Bytes,
        connection: &mut Connection,
    ) {
        let split = Message::split(message).and_then(|message| {
            let correlation = message.properties()?.correlation_id;
            Ok((message, correlation))
        });
        let (message, correlation) = match split {
            Ok(split) => split,
            Err(error) => return self.reject(incoming, error.into(), connection),
        };
        let context = RequestContext { incoming, correlation };
        match twin::request(&message) {
            Ok(TwinRequest::Get) => {
                self.start(Operation::Twin { context, pending: None }, connection);
            }
            Ok(TwinRequest::Patch { if_version, patch }) => {
                let patch = Operation::Patch { context, if_version, patch, pending: None };
                self.start(patch, connection);
            }
            Ok(TwinRequest::Subscribe) => self.subscribe(context, true, connection),
            Ok(TwinRequest::Unsubscribe) => self.subscribe(context, false, connection),
            Err(error) => self.fail(context, &error, connection),
        }
    }

    /// Sends a request to the device actor immediately, because the link may be detached by the next frame. Keeps the
    /// order if other requests are waiting.
    fn start(&mut self, operation: Operation, connection: &mut Connection) {
        if self.operations.iter().any(Operation::is_waiting) {
            return self.operations.push(operation);
        }
        let Some(session) = self.session() else { return };
        let waker = self.inbox.task_waker();
        match operation.poll(&mut Context::from_waker(&waker), session) {
            Progress::Done(done) => self.finish(done, connection),
            // Requests to a busy device actor are repeated when the identity is processed.
            Progress::Waiting(operation) | Progress::Busy(operation) => {
                self.operations.push(operation);
            }
        }
    }

    fn subscribe(&mut self, context: RequestContext, wanted: bool, connection: &mut Connection) {
        if let Some(answers) = self.answers_of(context.incoming.link)
            && let Some(link) = self.link(answers)
            && let Purpose::TwinResponses { subscribed } = &mut link.purpose
        {
            *subscribed = wanted;
        }
        self.answer(context, None, |id| twin::answer(id, 200, None, b""), connection);
    }

    /// The newest link for responses to requests on this link.
    fn answers_of(&self, requests: LinkId) -> Option<LinkId> {
        let requests = self.links.iter().find(|link| link.id == requests)?;
        let responses = self.links.iter().rev().find(|link| {
            matches!(link.purpose, Purpose::TwinResponses { .. }) && link.pairs_with(requests)
        });
        responses.map(|link| link.id)
    }

    /// Settles a request, then sends the response (service-protocols.md 3.1 E12). `desired` is the version of the
    /// desired properties in the response.
    fn answer(
        &mut self,
        context: RequestContext,
        desired: Option<u64>,
        message: impl FnOnce(Option<ironhub_wire::amqp::MessageId>) -> Bytes,
        connection: &mut Connection,
    ) {
        context.incoming.settle(&DeliveryState::Accepted, connection);
        let Some(link) = self.answers_of(context.incoming.link) else { return };
        let bytes: usize = self.answers.iter().map(|answer| answer.message.len()).sum();
        if self.answers.len() >= ANSWERS_MAX || bytes >= ANSWERS_BYTES_MAX {
            let text = "too many responses are waiting for link credit";
            let error = Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text);
            connection.detach(context.incoming.link, Some(error));
            return self.on_detached(context.incoming.link);
        }
        self.answers.push_back(Response { link, message: message(context.correlation), desired });
    }

    fn fail(&mut self, context: RequestContext, error: &HubError, connection: &mut Connection) {
        if self.answers_of(context.incoming.link).is_none() {
            // Without a response link, the delivery state is the only way to report the error.
            return context.incoming.settle(&outcome(error), connection);
        }
        let now: UnixMs = clock::now();
        self.answer(context, None, |id| twin::failure(id, error, now), connection);
    }

    /// Handles the delivery state of a cloud-to-device message.
    pub(super) fn on_disposition(
        &mut self,
        id: LinkId,
        delivery: u32,
        settled: bool,
        state: Option<DeliveryState>,
        connection: &mut Connection,
    ) {
        let Some(Purpose::C2d(c2d)) = self.link(id).map(|link| &mut link.purpose) else { return };
        let how = settlement(state.as_ref());
        let confirm = state.filter(|_| !settled);
        match c2d.take_lock(delivery) {
            Some(lock) => {
                let settle = Settle { link: id, delivery, lock, how, confirm, pending: None };
                self.start(Operation::Settle(settle), connection);
            }
            None if confirm.is_some() && !self.is_settling(id, delivery) => {
                let lost = outcome(&HubError::LockLost);
                connection.settle_outgoing(id, delivery, Some(lost));
            }
            // Some clients settle each message twice.
            None => {}
        }
    }

    fn is_settling(&self, id: LinkId, number: u32) -> bool {
        self.operations.iter().any(|operation| {
            matches!(operation, Operation::Settle(Settle { link, delivery, .. })
                if (*link, *delivery) == (id, number))
        })
    }

    /// Handles the result of a request to the device actor.
    pub(super) fn finish(&mut self, done: Done, connection: &mut Connection) {
        match done {
            Done::Twin(context, Ok(twin)) => {
                let desired = Some(twin.desired_version);
                self.answer(
                    context,
                    desired,
                    |id| twin::answer(id, 200, None, &twin.body),
                    connection,
                );
            }
            Done::Patched(context, Ok(version)) => {
                self.answer(
                    context,
                    None,
                    |id| twin::answer(id, 204, Some(version), b""),
                    connection,
                );
            }
            Done::Twin(context, Err(error)) | Done::Patched(context, Err(error)) => {
                self.fail(context, &error, connection);
            }
            Done::Settled(settle, result) => {
                let Settle { link, delivery, confirm, .. } = settle;
                let state = match (&result, confirm) {
                    // .NET treats all other states as a failure, even the state that it sent itself.
                    (Ok(()), confirm) => confirm.map(|_| DeliveryState::Accepted),
                    (Err(error), Some(_)) => Some(DeliveryState::rejection(errors::error(error))),
                    (Err(error), None) => {
                        tracing::debug!(identity = %self.identity, %error, "failed to settle message");
                        None
                    }
                };
                if state.is_some() {
                    connection.settle_outgoing(link, delivery, state);
                }
            }
            // The old credentials remain valid until they expire.
            Done::Renewed(result) => {
                if let Err(error) = result {
                    tracing::debug!(identity = %self.identity, %error, "failed to renew credentials");
                }
            }
        }
    }

    pub(super) fn send_answers(&mut self, connection: &mut Connection) -> bool {
        let mut stuck = false;
        let mut desired = 0;
        self.answers.retain(|answer| {
            let sent = send(answer.link, &answer.message, connection);
            stuck |= sent == SendResult::Stuck;
            if sent == SendResult::Done {
                desired = desired.max(answer.desired.unwrap_or(0));
            }
            sent != SendResult::Done
        });
        self.desired_sent = self.desired_sent.max(desired);
        if !self.sent_features.desired {
            self.desired_read = self.desired_read.max(desired);
        }
        if self.answers.is_empty() {
            self.answers = Default::default();
        }
        stuck
    }

    fn subscribers(&self) -> impl Iterator<Item = LinkId> {
        self.links
            .iter()
            .filter(|link| matches!(link.purpose, Purpose::TwinResponses { subscribed: true }))
            .map(|link| link.id)
    }

    /// Sends changes of the desired properties to all links that subscribed.
    pub(super) fn send_notices(&mut self, connection: &mut Connection) -> bool {
        // A change waits until all of these links have credit, so that none of them misses it.
        while let Some(notice) = self.inbox.next_desired() {
            if notice.version <= self.desired_read {
                continue;
            }
            let message = twin::notice(&notice);
            let blocked = match self.subscribers().find(|link| !connection.can_send(*link)) {
                Some(_) => Some(SendResult::NoCredit),
                None if connection.output_len() >= OUTPUT_BYTES_MAX => Some(SendResult::Stuck),
                None => None,
            };
            if let Some(why) = blocked {
                self.inbox.put_back(Push::Desired(notice));
                return why == SendResult::Stuck;
            }
            for link in self.subscribers() {
                send(link, &message, connection);
            }
            self.desired_sent = self.desired_sent.max(notice.version);
        }
        false
    }

    /// Sends direct method calls to the newest pair of links.
    pub(super) fn send_calls(&self, connection: &mut Connection) -> bool {
        let newest = self.links.iter().rev().find(|link| {
            matches!(link.purpose, Purpose::MethodRequests) && self.has_response_link(link)
        });
        let Some(link) = newest.map(|link| link.id) else {
            // The device actor knows that the client receives no calls, and reports this to the caller.
            while self.inbox.next_method().is_some() {}
            return false;
        };
        while let Some(request) = self.inbox.next_method() {
            match send(link, &methods::render(&request, &self.nonce), connection) {
                SendResult::Done => {}
                why @ (SendResult::NoCredit | SendResult::Stuck) => {
                    self.inbox.put_back(Push::Method(request));
                    return why == SendResult::Stuck;
                }
            }
        }
        false
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SendResult {
    Done,
    /// The link has no credit, or the session window is closed. The next flow frame of the client changes this.
    NoCredit,
    /// The client must read data first.
    Stuck,
}

/// Sends a pre-settled message if the link has credit and the output buffer has space.
fn send(link: LinkId, message: &Bytes, connection: &mut Connection) -> SendResult {
    if !connection.can_send(link) {
        return SendResult::NoCredit;
    }
    if connection.output_len() >= OUTPUT_BYTES_MAX {
        return SendResult::Stuck;
    }
    match connection.send(link, TAG, true, message.clone()) {
        Ok(_) => SendResult::Done,
        Err(SendError::Busy) => SendResult::Stuck,
        Err(SendError::NoCredit | SendError::NotAttached) => SendResult::NoCredit,
    }
}
