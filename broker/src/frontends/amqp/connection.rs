//! The main loop of a connection: process input, let receivers send, write output, wait.
//!
//! An iteration ends when the socket makes no progress, no receiver has new events and no deadline has passed. The
//! connection stops reading while its output buffer is full, so a client that does not read slows down only itself.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::limits::OUTPUT_BYTES_HIGH;
use ironhub_wire::amqp::{self, Attach, AttachReply, Connection, Error, LinkId, Role, condition};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep_until};

use super::device::Devices;
use super::device::address::DeviceAddress;
use super::grants::Grants;
use super::link_map::LinkMap;
use super::links::{Link, REQUEST_BYTES_MAX};
use super::listener::CloseCause;
use super::replies::Replies;
use super::service::Services;
use super::socket::{Socket, SocketEnd};
use super::token_validator::TokenValidator;
use super::tokens::{Review, Revocations};
use super::{AMQPS_PORT, AmqpContext, OPEN_TIME_FACTOR, address, eventhub, millis};
use crate::clock;
use crate::device_log::{Cause, Event, Report};
use crate::net::{Login, Peer, budget, turns};
use crate::router::request::{CloseReason, Credentials};

/// Maximum sleep, because the AMQP engine may return "never" as its deadline.
const SLEEP_MAX: Duration = Duration::from_secs(24 * 3600);

/// Limit for events that the receivers of a connection have read but not sent. Receivers above it discard their events
/// and read them again later.
const READ_AHEAD_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Time for which a redirected receiver waits for credit.
const REDIRECT_TIME_MAX: Duration = Duration::from_millis(500);

pub(super) struct ClientConnection<S> {
    pub(super) socket: Socket<S>,
    pub(super) connection: Connection,
    pub(super) context: Arc<AmqpContext>,
    /// The client certificate of the TLS handshake.
    pub(super) certificate: Option<Arc<PeerCertificate>>,
    pub(super) login: Login,
    pub(super) grants: Grants,
    pub(super) token_validator: TokenValidator,
    pub(super) devices: Devices,
    /// `None` until a service attaches a link.
    pub(super) services: Option<Box<Services>>,
    pub(super) is_python_event_sdk: bool,
    /// All links except those of devices and services.
    pub(super) links: LinkMap<Link>,
    pub(super) replies: Replies,
    /// Bytes that receivers have read but not sent.
    read_ahead: usize,
    /// The client logged in with SASL PLAIN, so it cannot send other tokens.
    pub(super) plain: bool,
    /// Deadline for the first valid token; `None` before `open` and after login.
    pub(super) token_due: Option<Instant>,
    /// When to check the tokens of devices without links again.
    pub(super) review_due: Option<Instant>,
    pub(super) review: Option<Review>,
    /// When to detach redirected receivers that have not granted credit.
    pub(super) redirect_due: Option<Instant>,
    /// Set while input waits for the facts of the hub: when to look again.
    pub(super) facts_due: Option<Instant>,
    /// When the next token expires.
    pub(super) tokens_end: Option<UnixMs>,
    /// Exists after the first token of a policy.
    pub(super) revocations: Option<Revocations>,
    pub(super) close_reason: Option<String>,
    /// Why the hub closes the connection as soon as it is open. IoT Edge discards its stored messages if one ends before that.
    pub(super) refusal: Option<&'static str>,
    /// Close the TCP connection without AMQP frames.
    pub(super) is_dropped: bool,
    /// The client has sent a valid `open` or SASL login.
    pub(super) has_spoken: bool,
    /// The event with which a connection for provisioning begins.
    provisioning: Option<Box<amqp::Event>>,
    started: Instant,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    pub(super) fn new(stream: S, peer: Peer, context: Arc<AmqpContext>) -> Self {
        peer.login.allow(context.options.handshake_timeout * (OPEN_TIME_FACTOR + 1));
        let router = &context.options.router;
        let settings = router.live_settings().load();
        let devices = Devices::new(router.clone(), &peer, settings.fault_injection);
        let mut connection = Connection::new(context.connection.clone(), 0);
        connection.set_budget(budget::ANONYMOUS_BYTES, 0);
        let device_grace_ms = settings.amqp_sas_grace_seconds.saturating_mul(1000);
        Self {
            socket: Socket::new(stream),
            connection,
            certificate: peer.certificate,
            login: peer.login,
            grants: Grants::new(millis(context.options.token_grace), device_grace_ms),
            token_validator: TokenValidator::new(router.clone(), devices.wake_queue().clone()),
            devices,
            context,
            services: None,
            is_python_event_sdk: false,
            links: LinkMap::default(),
            replies: Replies::default(),
            read_ahead: 0,
            plain: false,
            token_due: None,
            review_due: None,
            review: None,
            redirect_due: None,
            facts_due: None,
            tokens_end: None,
            revocations: None,
            close_reason: None,
            refusal: None,
            is_dropped: false,
            has_spoken: false,
            provisioning: None,
            started: Instant::now(),
        }
    }

    /// Runs until the connection ends.
    pub(super) async fn run(&mut self) -> CloseCause {
        let mut draining = self.context.options.draining.clone();
        let mut draining = pin!(async move {
            // Without a sender, the hub never drains.
            if draining.wait_for(|draining| *draining).await.is_err() {
                std::future::pending::<()>().await;
            }
        });
        let mut timer = pin!(sleep_until(self.deadline()));
        let mut is_closing = false;
        let mut must_leave = false;
        let mut leaving: Option<LocalBoxFuture<'static, ()>> = None;
        loop {
            self.work();
            if let Some(first) = self.provisioning.take() {
                return Box::pin(self.serve_provisioning(*first)).await;
            }
            if self.is_dropped {
                // Accept the request for the fault first.
                self.write_once().await;
                return CloseCause::Dropped;
            }
            if self.connection.is_closed() && self.connection.output().is_empty() {
                let why = self.close_reason.take();
                return CloseCause::Closed(why.unwrap_or_else(|| "closed".to_owned()));
            }
            let turn = poll_fn(|cx| {
                if !is_closing && draining.as_mut().poll(cx).is_ready() {
                    is_closing = true;
                    leaving = Some(self.wait_for_turn());
                }
                if leaving.take_if(|turn| turn.as_mut().poll(cx).is_ready()).is_some() {
                    must_leave = true;
                    return Poll::Ready(Ok(()));
                }
                self.poll_turn(cx, timer.as_mut())
            });
            if let Err(end) = turn.await {
                if end.is_end_of_stream() && !self.connection.is_closed() {
                    // A node that stops ends the data of its clients first, and still passes data on to them.
                    let text = "the client's data has ended";
                    self.close_with(Error::new(condition::CONNECTION_FORCED, text));
                    self.write_once().await;
                }
                return end.into();
            }
            if std::mem::take(&mut must_leave) {
                self.leave();
            }
        }
    }

    /// Writes what the client takes now.
    pub(super) async fn write_once(&mut self) {
        let now = self.now();
        let socket = &mut self.socket;
        let connection = &mut self.connection;
        let _ = poll_fn(|cx| Poll::Ready(socket.poll_write(cx, connection, now))).await;
    }

    fn is_for_devices(&self) -> bool {
        self.services.is_none()
            && !self.links.values().any(|link| matches!(link, Link::Receiver(_)))
    }

    fn wait_for_turn(&self) -> LocalBoxFuture<'static, ()> {
        let pace = self.context.options.pace.get().filter(|_| self.is_for_devices()).cloned();
        Box::pin(async move {
            if let Some(pace) = pace {
                pace.turn().await;
            }
        })
    }

    /// Closes the connection because the hub ends.
    fn leave(&mut self) {
        let text = "the hub is shutting down";
        if !self.connection.is_open() {
            self.refusal = Some(text);
            return;
        }
        self.devices.clear(&Report::new(Event::Disconnected, Cause::HubStopping, ""));
        self.close_with(Error::new(condition::CONNECTION_FORCED, text));
    }

    /// Closes the stream after [`Self::record_end`] has ended the sessions, and the receivers have released their registrations.
    pub(super) async fn close(mut self) {
        self.clear_services();
        drop((self.links, self.devices, self.connection));
        if !self.is_dropped {
            self.socket.close().await;
        }
    }

    /// Processes everything that does not have to wait.
    fn work(&mut self) {
        let now = self.now();
        let may_read = self.check_facts();
        while may_read && let Some(event) = self.connection.poll(&mut self.socket.input, now) {
            if let (amqp::Event::Opened(_), Some(text)) = (&event, self.refusal) {
                self.close_with(Error::new(condition::CONNECTION_FORCED, text));
                continue;
            }
            if self.starts_provisioning(&event) {
                self.provisioning = Some(Box::new(event));
                return;
            }
            self.on_event(event);
        }
        self.check_deadlines();
        self.work_tokens();
        self.work_devices();
        self.work_faults();
        self.send_replies();
        self.pump();
        self.socket.shrink();
        self.check_budget();
    }

    /// Closes the connection if it exceeds its memory limit.
    fn check_budget(&mut self) {
        let logged_in = self.plain || (self.connection.is_open() && self.token_due.is_none());
        let limit = if logged_in {
            budget::after_login(self.devices.len())
        } else {
            budget::ANONYMOUS_BYTES
        };
        let services = self.services.as_ref().map_or(0, |services| services.bytes());
        let held = self.socket.input.len()
            + self.grants.bytes()
            + self.token_validator.bytes()
            + self.replies.bytes()
            + self.devices.bytes()
            + services;
        let is_within = self.connection.set_budget(limit, held);
        self.login.set_memory(self.connection.memory_bytes() + held + self.read_ahead);
        let text = if self.login.must_close() {
            "memory limit of the device or policy exceeded"
        } else if is_within {
            return;
        } else {
            "memory limit of the connection exceeded"
        };
        if self.connection.is_open() {
            self.close_with(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
    }

    /// Lets each receiver send in turn, and detaches those that fail.
    fn pump(&mut self) {
        let now = clock::now();
        let mut failed = Vec::new();
        let mut buffered_bytes = 0;
        for (id, link) in self.links.iter_mut() {
            let Link::Receiver(receiver) = link else { continue };
            if let Err(error) = receiver.pump(id, &mut self.connection, now) {
                failed.push((id, error));
            }
            buffered_bytes += receiver.buffered_bytes();
            if buffered_bytes > READ_AHEAD_BYTES_MAX {
                buffered_bytes -= receiver.buffered_bytes();
                receiver.discard_buffer();
            }
        }
        self.read_ahead = buffered_bytes;
        for (id, error) in failed {
            self.detach(id, error);
        }
    }

    /// Returns ready if there is something to process.
    fn poll_turn(
        &mut self,
        cx: &mut Context<'_>,
        timer: Pin<&mut Sleep>,
    ) -> Poll<Result<(), SocketEnd>> {
        match self.try_turn(cx, timer) {
            Ok(true) => Poll::Ready(Ok(())),
            Ok(false) => Poll::Pending,
            Err(end) => Poll::Ready(Err(end)),
        }
    }

    fn try_turn(
        &mut self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
    ) -> Result<bool, SocketEnd> {
        if turns::is_over() {
            cx.waker().wake_by_ref();
            return Ok(false);
        }
        let now = self.now();
        let mut moved = self.socket.poll_write(cx, &mut self.connection, now)?;
        let full = self.connection.output_len() >= OUTPUT_BYTES_HIGH
            || self.devices.is_full()
            || self.services.as_ref().is_some_and(|services| services.is_full());
        self.devices.reading = false;
        if !full && self.facts_due.is_none() && !self.connection.is_closed() {
            self.devices.reading = self.socket.poll_read(cx)?;
            if self.devices.reading {
                self.devices
                    .on_input(self.connection.output().is_empty() && self.socket.is_flushed());
            }
            moved |= self.devices.reading;
            // There may be more data.
            self.devices.reading |= turns::is_over();
        }
        moved |= self.devices.wake_queue().poll(cx);
        moved |= self.poll_receivers(cx) | self.poll_revocations(cx) | self.replies.poll(cx);
        moved |= self.poll_review(cx);
        moved |= self.login.must_close() && self.connection.is_open();
        if let Some(services) = &mut self.services {
            moved |= services.poll(cx, &mut self.connection, &self.context.options.router);
        }
        if moved {
            return Ok(true);
        }
        self.connection.shrink();
        // Poll the timer before it is reset. Otherwise a deadline that is always "now" would never fire.
        let mut due = timer.as_mut().poll(cx).is_ready();
        if !due {
            timer.as_mut().reset(self.deadline());
            due = timer.as_mut().poll(cx).is_ready();
        }
        if due {
            timer.reset(Instant::now() + SLEEP_MAX);
            self.connection.tick(now);
        }
        Ok(due)
    }

    fn poll_receivers(&mut self, cx: &mut Context<'_>) -> bool {
        let mut moved = false;
        let mut failed = Vec::new();
        for (id, link) in self.links.iter_mut() {
            if let Link::Receiver(receiver) = link {
                match receiver.poll(cx) {
                    Ok(news) => moved |= news,
                    Err(error) => failed.push((id, error)),
                }
            }
        }
        moved |= !failed.is_empty();
        for (id, error) in failed {
            self.detach(id, error);
        }
        moved
    }

    /// The earliest deadline of the connection.
    fn deadline(&self) -> Instant {
        let now = Instant::now();
        let engine = Duration::from_millis(self.connection.next_deadline());
        let mut deadline = (self.started + engine.min(SLEEP_MAX)).min(now + SLEEP_MAX);
        if let Some(due) = self.token_due {
            deadline = deadline.min(due);
        }
        let services = self.services.as_ref().and_then(|services| services.due());
        let devices = self.devices.deadline();
        let own = [self.review_due, self.redirect_due, self.facts_due, self.token_validator.due()];
        let dues = [self.socket.stalls_at(), devices, services].into_iter().chain(own);
        for due in dues.flatten() {
            deadline = deadline.min(due);
        }
        if let Some(end) = self.tokens_end {
            let left = Duration::from_millis(end.0.saturating_sub(clock::now().0));
            deadline = deadline.min(now + left.min(SLEEP_MAX));
        }
        deadline
    }

    /// Milliseconds since the connection was accepted.
    pub(super) fn now(&self) -> u64 {
        millis(self.started.elapsed())
    }
}

/// Attaches device links, and closes the connection when its only device was removed.
impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Attaches a link of a device or module, if the client has credentials for it.
    pub(super) fn attach_device(
        &mut self,
        link: LinkId,
        attach: &Attach,
        address: DeviceAddress,
    ) -> Result<(), Error> {
        let DeviceAddress { identities, node } = address;
        let (identity, credentials) = self.credentials(identities).ok_or_else(|| {
            let text = "no token or certificate of this connection is valid for this identity";
            Error::new(condition::UNAUTHORIZED_ACCESS, text)
        })?;
        self.devices.attach(link, attach, identity, node, credentials, &mut self.connection)
    }

    /// Returns the identity among these candidates for which the client has a token or certificate. The device actor
    /// verifies the credentials.
    fn credentials(&self, identities: Vec<IdentityId>) -> Option<(IdentityId, Credentials)> {
        let now = clock::now();
        let certificate = &self.certificate;
        let at = identities.iter().position(|id| self.grants.token_of(id, now).is_some());
        // The certificate does not replace an expired token: it was not verified for the open session.
        if at.is_none()
            && (certificate.is_none()
                || identities.iter().any(|id| self.grants.keep_links_of(id, now)))
        {
            return None;
        }
        let identity = identities.into_iter().nth(at.unwrap_or(0))?;
        let credentials = Credentials {
            token: self.grants.token_of(&identity, now).map(str::to_owned),
            certificate: certificate.clone(),
            client: Some(self.devices.client),
            ..Credentials::default()
        };
        Some((identity, credentials))
    }

    /// Processes the devices of the connection. If the only device was replaced by a newer connection
    /// (device-protocols.md 3.12), was disconnected by an operator, or lost its credentials, the connection closes as well.
    pub(super) fn work_devices(&mut self) {
        self.devices.work(&mut self.connection);
        if self.token_due.is_some()
            && let Some((identity, connected)) = self.devices.first_open()
        {
            self.token_due = None;
            if self.login.complete_in(identity.into(), connected.group).is_err() {
                self.record_too_many(identity.clone());
                let text = format!("too many connections of {identity}");
                return self.close_with(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
            }
        }
        let Some(reason) = self.devices.take_last_removal() else { return };
        if reason != CloseReason::Rebalanced
            && (self.grants.len() > 1 || !self.links.values().all(Link::is_cbs))
        {
            return;
        }
        let (condition, text) = match reason {
            CloseReason::TakenOver => {
                (condition::STOLEN, "replaced by a newer connection of this device")
            }
            CloseReason::Operator => (condition::CONNECTION_FORCED, "disconnected by an operator"),
            CloseReason::Disabled | CloseReason::Deleted | CloseReason::Rekeyed => {
                (condition::UNAUTHORIZED_ACCESS, "the device's credentials were revoked")
            }
            CloseReason::Rebalanced => return self.leave(),
            CloseReason::Slow | CloseReason::ShuttingDown | CloseReason::NodeLost => return,
        };
        self.close_with(Error::new(condition, text));
    }
}

/// Redirects clients that know only the address of the hub to the event hub (service-protocols.md 4.9).
impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Refuses a link with the address of the event hub. Receivers are detached when the client grants credit, or after
    /// [`REDIRECT_TIME_MAX`]. Clients with rhea-promise, such as Azure IoT Explorer, miss an error that arrives
    /// together with the attach.
    pub(super) fn redirect(&mut self, link: LinkId, attach: &Attach, text: &str) {
        let options = &self.context.options;
        let below = address::relative(text).splitn(3, '/').nth(2).unwrap_or_default();
        let path = format!("{}/{below}", options.events.entity_name());
        let error = eventhub::redirect(options.router.hub_host(), AMQPS_PORT, &path);
        match attach.role {
            Role::Sender => self.connection.refuse(link, attach, error),
            Role::Receiver => {
                let refused = true;
                let max_message_size = REQUEST_BYTES_MAX;
                let reply = AttachReply { refused, max_message_size, ..AttachReply::default() };
                self.connection.accept(link, attach, reply);
                self.links.insert(link, Link::Redirected(Box::new(error)));
                self.redirect_due = Some(Instant::now() + REDIRECT_TIME_MAX);
            }
        }
    }

    /// Detaches the redirected receivers that have not granted credit.
    pub(super) fn redirect_all(&mut self) {
        let redirected = self.links.iter().filter_map(|(id, link)| match link {
            Link::Redirected(error) => Some((id, (**error).clone())),
            _ => None,
        });
        for (link, error) in redirected.collect::<Vec<_>>() {
            self.detach(link, error);
        }
    }
}
