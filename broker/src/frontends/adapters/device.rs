//! The task of an attached device. It sends the requests of the device to its actor, in order, and the responses and the
//! messages of the hub to the adapter.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::mpsc::UnboundedReceiver;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use ironhub_domain::HubError;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::time::UnixMs;
use ironhub_gateway_proto::v1::{self, event, response};
use tokio::time::{Instant, sleep, sleep_until};

use super::AdapterContext;
use super::c2d_window::C2dWindow;
use super::deadline::{deadline, instant};
use super::errors::Refusal;
use super::operation::{self, Call, DeviceRequest};
use super::outbox::{Answer, Outbox};
use super::replies::{Replies, answer, respond};
use super::weight::Weight;
use crate::clock;
use crate::device_log::{Cause, Event, Report, close_cause};
use crate::frontends::session::{Backoff, FromHub, Inbox};
use crate::router::DeviceSession;
use crate::router::request::{Features, Push};

/// Maximum number of requests that the actor has received and not answered. Fewer than its mailbox holds.
const PENDING_MAX: usize = 16;
/// Size up to which waiting telemetry requests are combined to one command.
const COMBINED_BYTES_MAX: usize = 64 * 1024;
/// Time for which a request is repeated before the adapter receives `Busy`.
const BUSY_TIME_MAX: Duration = Duration::from_secs(20);
/// Time for which a detached device waits for the results of its last requests. Longer than an election.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// A request and its share of the memory limits. It is boxed, because an empty channel keeps room for one.
pub(super) struct Queued {
    pub(super) id: u64,
    pub(super) request: DeviceRequest,
    /// `None` for Detach, which is always accepted.
    pub(super) weight: Option<Weight>,
}

/// A request that a busy actor did not accept.
struct Held {
    replies: Replies,
    call: Call,
    backoff: Backoff,
}

type Answered = (Event, Replies, Answer);

/// An attached device.
pub(super) struct Device {
    name: Rc<str>,
    context: Arc<AdapterContext>,
    outbox: Outbox,
    session: DeviceSession,
    inbox: Arc<Inbox>,
    requests: UnboundedReceiver<Box<Queued>>,
    /// Was received with telemetry, and follows it.
    next: Option<Box<Queued>>,
    pending: FuturesUnordered<LocalBoxFuture<'static, Answered>>,
    held: Option<Box<Held>>,
    c2d: C2dWindow,
    expires: Instant,
    detached_by: Option<u64>,
}

/// The reason for which the hub ended the session.
type Ended = Option<v1::detached::Reason>;

impl Device {
    /// `expires` is whether the session ends after the credentials have expired.
    pub(super) fn new(
        name: Rc<str>,
        context: Arc<AdapterContext>,
        outbox: Outbox,
        (session, inbox): (DeviceSession, Arc<Inbox>),
        requests: UnboundedReceiver<Box<Queued>>,
        expires: bool,
    ) -> Self {
        let expiry = session.info().token_expires.filter(|_| expires);
        let expires = deadline(expiry, &context);
        Self {
            name,
            context,
            outbox,
            session,
            inbox,
            requests,
            next: None,
            pending: FuturesUnordered::new(),
            held: None,
            c2d: C2dWindow::default(),
            expires,
            detached_by: None,
        }
    }

    /// Serves the device until the adapter or the hub detaches it.
    pub(super) async fn run(mut self: Box<Self>) {
        let ended = self.serve().await;
        Box::pin(self.end(ended)).await;
    }

    async fn end(self, ended: Ended) {
        let cause = match (self.inbox.close_reason(), ended, self.detached_by) {
            (Some(reason), ..) => close_cause(reason),
            (None, Some(_), _) => Cause::TokenExpired,
            (None, None, Some(_)) => Cause::Disconnected,
            (None, None, None) => Cause::ConnectionLost,
        };
        self.outbox.record(&self.name, Report::new(Event::Disconnected, cause, ""));
        let Self {
            name,
            outbox,
            session,
            mut requests,
            next,
            mut pending,
            held,
            mut detached_by,
            ..
        } = self;
        // The end of the session would fail requests that the actor is still storing.
        let answered: Vec<_> = pending.by_ref().take_until(sleep(ANSWER_TIME_MAX)).collect().await;
        // Before the responses, so that a newer session need not wait for a slow adapter.
        drop(session);
        let answers = async {
            let mut pending = stream::iter(answered).chain(pending);
            while let Some((event, replies, answer)) = pending.next().await {
                respond(&name, &outbox, event, replies, answer).await;
            }
            // Only if the hub has ended the session.
            requests.close();
            let waiting = std::iter::from_fn(|| requests.try_recv().ok());
            let mut refused: Vec<u64> =
                held.into_iter().flat_map(|held| held.replies).map(|(id, _)| id).collect();
            for Queued { id, request, .. } in next.into_iter().chain(waiting).map(|queued| *queued)
            {
                match request {
                    DeviceRequest::Detach => detached_by = Some(id),
                    _ => refused.push(id),
                }
            }
            for id in refused {
                outbox.respond(&name, id, Err(Refusal::NotAttached(name.to_string()))).await;
            }
        };
        answers.await;
        match (detached_by, ended) {
            // The adapter may have attached the device again, and would take `Detached` for the end of the new session.
            (Some(id), _) => outbox.respond(&name, id, Ok(None)).await,
            (None, Some(reason)) => {
                let detached = v1::Detached { reason: reason.into() };
                outbox.send(&name, event::Event::Detached(detached), 0).await;
            }
            (None, None) => {}
        }
    }

    async fn serve(&mut self) -> Ended {
        let mut finishing = None;
        loop {
            let retry_at = self.held.as_ref().map_or(self.expires, |held| held.backoff.retry_at());
            let lock_ends = self.c2d.next_expiry().map_or(self.expires, instant);
            let takes = self.held.is_none() && self.pending.len() < PENDING_MAX;
            tokio::select! {
                biased;
                next = self.inbox.next(finishing.is_some()) => match next {
                    FromHub::Push(push) => Box::pin(self.push(push)).await,
                    FromHub::Finish(reason) => {
                        finishing = Some(operation::detach_reason(reason));
                        self.requests.close();
                    }
                    FromHub::Closed(reason) => return Some(operation::detach_reason(reason)),
                },
                Some((event, replies, answer)) = self.pending.next(), if !self.pending.is_empty() => {
                    Box::pin(self.on_answer(event, replies, answer)).await;
                }
                queued = receive(&mut self.next, &mut self.requests), if takes => match queued {
                    Some(queued) => Box::pin(self.take(*queued)).await,
                    None => return finishing,
                },
                () = sleep_until(retry_at.min(lock_ends).min(self.expires)) => {
                    if self.expires <= Instant::now() {
                        return Some(v1::detached::Reason::TokenExpired);
                    }
                    self.add_c2d_credit();
                    let now = Instant::now();
                    if let Some(held) = self.held.take_if(|held| held.backoff.retry_at() <= now) {
                        Box::pin(self.call(held.call, held.replies, Some(held.backoff))).await;
                    }
                }
            }
        }
    }

    async fn take(&mut self, Queued { id, request, weight }: Queued) {
        match request {
            DeviceRequest::Call(mut call) => {
                let mut replies = vec![(id, weight)];
                if let Call::Telemetry(messages) = &mut call {
                    self.combine(messages, &mut replies);
                }
                return self.call(call, replies, None).await;
            }
            DeviceRequest::Subscribe(subscribe) => self.subscribe(&subscribe),
            DeviceRequest::MethodResponse { call, answer } => {
                self.session.answer_method(call, answer);
            }
            DeviceRequest::ConfirmDesired { version } => self.session.saw_desired(version),
            DeviceRequest::Detach => {
                self.detached_by = Some(id);
                return;
            }
        }
        drop(weight);
        self.outbox.respond(&self.name, id, Ok(None)).await;
    }

    /// Adds the telemetry that waits behind `messages`. One command for many messages costs much less than many commands.
    fn combine(&mut self, messages: &mut Vec<D2cMessage>, replies: &mut Replies) {
        let mut bytes = body_bytes(messages);
        while self.next.is_none()
            && !self.session.rate_limit().ends_batch(messages.len(), bytes)
            && let Ok(Queued { id, request, weight }) =
                self.requests.try_recv().map(|queued| *queued)
        {
            match request {
                DeviceRequest::Call(Call::Telemetry(more))
                    if bytes + body_bytes(&more) <= COMBINED_BYTES_MAX =>
                {
                    bytes += body_bytes(&more);
                    messages.extend(more);
                    replies.push((id, weight));
                }
                request => self.next = Some(Box::new(Queued { id, request, weight })),
            }
        }
    }

    /// Sends a request to the actor, or keeps it if the actor is busy.
    async fn call(&mut self, call: Call, replies: Replies, backoff: Option<Backoff>) {
        let event = super::replies::refusal_event(matches!(call, Call::Telemetry(_)));
        let (refusal, call) = match self.start(call) {
            Ok(pending) => {
                return self.pending.push(Box::pin(async move { (event, replies, pending.await) }));
            }
            Err(refused) => refused,
        };
        if let (Refusal::Hub(HubError::Busy), Some(call)) = (&refusal, call)
            && let Some(backoff) = Backoff::next(backoff, Instant::now(), BUSY_TIME_MAX)
        {
            self.held = Some(Box::new(Held { replies, call, backoff }));
        } else {
            respond(&self.name, &self.outbox, event, replies, Err(refusal)).await;
        }
    }

    /// Returns the future response. If the actor is busy, returns the request.
    fn start(
        &mut self,
        call: Call,
    ) -> Result<LocalBoxFuture<'static, Answer>, (Refusal, Option<Call>)> {
        match call {
            Call::Telemetry(messages) => match self.session.send_d2c(messages) {
                Ok(stored) => Ok(Box::pin(answer(stored, |()| None))),
                Err((error, messages)) => Err((error.into(), Some(Call::Telemetry(messages)))),
            },
            Call::Twin => match self.session.twin() {
                Ok(twin) => Ok(Box::pin(answer(twin, |twin| {
                    let json = twin.body;
                    let desired_version = twin.desired_version;
                    Some(response::Result::Twin(v1::Twin { json, desired_version }))
                }))),
                Err(error) => Err((error.into(), Some(Call::Twin))),
            },
            Call::UpdateReported { patch, if_version } => {
                match self.session.patch_reported(patch.clone(), if_version) {
                    Ok(version) => Ok(Box::pin(answer(version, |version| {
                        Some(response::Result::ReportedVersion(version))
                    }))),
                    Err(error) => {
                        Err((error.into(), Some(Call::UpdateReported { patch, if_version })))
                    }
                }
            }
            Call::Settle { sequence, how } => {
                let Some(lock) = self.c2d.lock(sequence) else {
                    return Err((HubError::LockLost.into(), None));
                };
                match self.session.settle_c2d(lock, how) {
                    Ok(settled) => {
                        self.c2d.settle(sequence);
                        self.add_c2d_credit();
                        Ok(Box::pin(answer(settled, |()| None)))
                    }
                    Err(error) => Err((error.into(), Some(Call::Settle { sequence, how }))),
                }
            }
            Call::Renew { credentials, expires } => match self.session.renew(credentials.clone()) {
                Ok(renewed) => Ok(Box::pin(answer(renewed, move |connected| {
                    let expiry = connected.token_expires.filter(|_| expires);
                    let expires_ms = expiry.map_or(0, operation::ms);
                    Some(response::Result::Renewed(v1::Renewed { expires_ms }))
                }))),
                Err(error) => Err((error.into(), Some(Call::Renew { credentials, expires }))),
            },
        }
    }

    async fn on_answer(&mut self, event: Event, replies: Replies, answer: Answer) {
        if let Ok(Some(response::Result::Renewed(renewed))) = &answer {
            let expiry = u64::try_from(renewed.expires_ms).ok().filter(|expiry| *expiry != 0);
            self.expires = deadline(expiry.map(UnixMs), &self.context);
        }
        respond(&self.name, &self.outbox, event, replies, answer).await;
    }

    /// Lets the actor send as many messages as the window has room for.
    fn add_c2d_credit(&mut self) {
        let more = self.c2d.take_credit(clock::now());
        if more > 0 {
            self.session.add_c2d_credit(more);
        }
    }

    fn subscribe(&mut self, subscribe: &v1::Subscribe) {
        let was_open = self.c2d.is_open();
        self.c2d.resize(subscribe.messages);
        if was_open {
            self.session.clear_c2d_credit();
        }
        self.add_c2d_credit();
        let features = Features {
            c2d: self.c2d.is_open(),
            methods: subscribe.methods,
            desired: subscribe.desired,
        };
        self.session.set_features(features);
        if was_open && !self.c2d.is_open() {
            self.c2d = C2dWindow::default();
            self.session.release_c2d();
        }
    }

    async fn push(&mut self, push: Push) {
        match push {
            // Sent before the actor knew that the device takes no more messages. It releases them.
            Push::C2d(_) if !self.c2d.is_open() => {}
            Push::C2d(messages) => {
                for delivery in messages {
                    self.c2d.deliver(&delivery);
                    let bytes = delivery.message.body.len();
                    let message = event::Event::Message(operation::message(delivery));
                    self.outbox.send(&self.name, message, bytes).await;
                }
                self.add_c2d_credit();
            }
            Push::Desired(notice) => {
                let bytes = notice.body.len();
                let desired = v1::DesiredProperties { version: notice.version, json: notice.body };
                self.outbox.send(&self.name, event::Event::Desired(desired), bytes).await;
            }
            Push::Method(call) => {
                let bytes = call.payload.len();
                let method = v1::MethodCall {
                    id: call.id,
                    name: call.name,
                    json: call.payload,
                    timeout_ms: call.timeout_ms,
                };
                self.outbox.send(&self.name, event::Event::Method(method), bytes).await;
            }
        }
    }
}

/// Returns the next request. Cancel safe.
async fn receive(
    next: &mut Option<Box<Queued>>,
    requests: &mut UnboundedReceiver<Box<Queued>>,
) -> Option<Box<Queued>> {
    match next.take() {
        Some(queued) => Some(queued),
        None => requests.next().await,
    }
}

fn body_bytes(messages: &[D2cMessage]) -> usize {
    messages.iter().map(|message| message.body.len()).sum()
}
