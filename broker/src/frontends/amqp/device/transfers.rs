//! Handles the messages on the links of an identity: requests of the device, and responses and notifications to it.

use std::task::Context;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::{Connection, DeliveryState, Error, LinkId, Message, SendError, condition};
use tokio::time::Instant;

use super::c2d::settlement;
use super::link::Purpose;
use super::operation::{Done, Operation, Progress, RequestContext, Settle};
use super::session::{Device, Response};
use super::telemetry::{IncomingDelivery, outcome};
use super::twin::{self, TwinRequest};
use super::{OUTPUT_BYTES_MAX, d2c_message, methods};
use crate::clock;
use crate::device_log::Event;
use crate::frontends::amqp::errors;
use crate::frontends::amqp::reports::report_error;
use crate::router::request::Push;

/// Responses to twin requests that wait for link credit.
const ANSWERS_MAX: usize = 64;
/// Total size of these responses, without the newest.
const ANSWERS_BYTES_MAX: usize = 256 * 1024;
/// Delivery tag of pre-settled messages, which nobody refers to.
const TAG: Bytes = Bytes::from_static(b"\0");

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
        self.telemetry.add(messages, incoming)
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
