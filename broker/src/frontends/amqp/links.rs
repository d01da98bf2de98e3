//! Attaches links, and handles their events and permissions.

use std::task::{Context, Waker};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, ready};
use ironhub_domain::auth::Permissions;
use ironhub_wire::amqp::{
    Attach, AttachReply, DeliveryState, Error, Event, LinkId, Role, Text, condition,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::address::{self, Address};
use super::connection::ClientConnection;
use super::eventhub::Receiver;
use super::replies::Reply;
use super::reports::report_close;
use super::requests::{Request, Response};
use super::token_validator::PutToken;
use super::{event_sdk, eventhub, metrics};
use crate::clock;

/// Link credit for requests.
const REQUEST_CREDIT: u32 = 50;
/// Maximum size of a request.
pub(super) const REQUEST_BYTES_MAX: u64 = 64 * 1024;

/// Purpose of a link. The request and response links of a pair belong to the same AMQP session.
pub(super) enum Link {
    CbsRequests,
    CbsReplies,
    ManagementRequests,
    ManagementReplies {
        /// The address of the client's end.
        target: Option<Box<str>>,
    },
    Receiver(Box<Receiver>),
    /// Detached with a redirect error as soon as the client grants credit.
    Redirected(Box<Error>),
}

impl Link {
    pub(super) fn is_cbs(&self) -> bool {
        matches!(self, Self::CbsRequests | Self::CbsReplies)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::SaslPlain { .. } if self.refusal.is_some() => self.connection.sasl_unavailable(),
            Event::SaslPlain { user, password } => {
                self.has_spoken = true;
                self.on_plain(&user, &password);
            }
            Event::Opened(open) => {
                metrics::count_open();
                self.has_spoken = true;
                self.is_python_event_sdk = event_sdk::is_python(&open);
                tracing::debug!(container = %open.container_id, hostname = ?open.hostname, "AMQP connection opened");
                if !self.grants.any(clock::now()) {
                    let mut time = self.context.options.handshake_timeout;
                    if self.is_python_event_sdk {
                        time *= event_sdk::PYTHON_LOGIN_FACTOR;
                        self.login.allow(time);
                    }
                    self.token_due = Some(Instant::now() + time);
                }
            }
            Event::Attach { link, attach } => self.on_attach(link, &attach),
            Event::Transfer { link, delivery, settled, format, message, .. } => {
                let incoming = (delivery, settled);
                let connection = &mut self.connection;
                if !self.devices.on_transfer(link, incoming, format, &message, connection)
                    && !self.service_transfer(link, incoming, &message)
                {
                    self.on_transfer(link, delivery, settled, &message);
                }
            }
            Event::Sendable { link, drain } => {
                if !self.devices.on_sendable(link, drain, &mut self.connection)
                    && !self.service_sendable(link, drain)
                {
                    self.on_sendable(link, drain);
                }
            }
            // Events are sent pre-settled, but some clients send a disposition nevertheless.
            Event::Disposition { link, delivery, settled, state } => {
                let router = &self.context.options.router;
                if let Some(services) = &mut self.services
                    && services.on_disposition(link, delivery, settled, state.as_ref(), router)
                {
                    return;
                }
                let connection = &mut self.connection;
                self.devices.on_disposition(link, delivery, settled, state, connection);
            }
            Event::Detached { link, error } => {
                self.devices.on_detached(link, error.as_deref());
                self.service_detached(link);
                self.links.remove(link);
            }
            Event::Closed { error } => {
                if error.is_none() {
                    self.devices.on_goodbye();
                }
                self.links.clear();
                self.devices.clear(&report_close(error.as_deref()));
                self.clear_services();
                self.close_reason = error.map(|error| error.to_string());
            }
        }
    }

    fn on_sendable(&mut self, link: LinkId, drain: bool) {
        match self.links.get_mut(link) {
            Some(Link::Receiver(receiver)) => receiver.drain(drain),
            Some(Link::CbsReplies | Link::ManagementReplies { .. }) if drain => {
                self.send_replies();
                self.connection.finish_drain(link);
            }
            Some(Link::Redirected(error)) => {
                let error = (**error).clone();
                self.detach(link, error);
            }
            Some(_) | None => {}
        }
    }

    fn on_attach(&mut self, link: LinkId, attach: &Attach) {
        let text = address_of(attach);
        let address = Address::parse(text);
        // The event hub itself is not a node. The Go SDK attaches to it to learn the address of its partitions.
        let is_whole = attach.role == Role::Receiver && address::is_exactly_built_in(text);
        // After a login with `$cbs`, clients can read events here. They ask for `$management` only to be redirected.
        let is_part = match address {
            Address::Management { built_in } => built_in,
            Address::Unknown => false,
            _ => self.plain && address::is_built_in(text),
        };
        if is_whole || is_part {
            // Only clients with read access are redirected.
            if self.authorize(&[address::relative(text).to_owned()]).is_ok() {
                return self.redirect(link, attach, text);
            }
        }
        let opened = match address {
            Address::Partition { .. } | Address::Unknown
                if attach.role == Role::Sender
                    && self.grants.any(clock::now())
                    && self.is_event_hub(text) =>
            {
                // Clients do not retry after this condition.
                let text = "only devices can send events; this address accepts only receiver links";
                Err(Error::new(condition::UNAUTHORIZED_ACCESS, text))
            }
            Address::Device(address) => self.attach_device(link, attach, address),
            Address::Service(node) => self.attach_service(link, attach, node),
            Address::Partition { entity, group, partition } if attach.role == Role::Receiver => {
                self.open_receiver(link, &entity, &group, &partition, attach)
            }
            address => self.open_link(&address, attach).map(|(kind, reply)| {
                self.connection.accept(link, attach, reply);
                self.links.insert(link, kind);
            }),
        };
        if let Err(error) = opened {
            self.refuse(link, attach, error);
        }
    }

    fn refuse(&mut self, link: LinkId, attach: &Attach, error: Error) {
        metrics::count_refused_link(condition_label(&error));
        let address = address_of(attach);
        tracing::debug!(address, %error, "AMQP link refused");
        self.record_link(address, &error);
        let is_receiver = matches!(Address::parse(address), Address::Partition { .. });
        let must_report = is_receiver && self.is_python_event_sdk;
        let error = if must_report { event_sdk::to_reported_error(error) } else { error };
        self.connection.refuse(link, attach, error);
    }

    fn open_link(
        &mut self,
        address: &Address,
        attach: &Attach,
    ) -> Result<(Link, AttachReply), Error> {
        let requests = AttachReply {
            max_message_size: REQUEST_BYTES_MAX,
            credit: REQUEST_CREDIT,
            ..AttachReply::default()
        };
        let replies = AttachReply { credit: 0, ..requests.clone() };
        match (address, attach.role) {
            (Address::Cbs, Role::Sender) => Ok((Link::CbsRequests, requests)),
            (Address::Cbs, Role::Receiver) => Ok((Link::CbsReplies, replies)),
            // Unless the client logged in with SASL PLAIN, each request is authorized separately.
            (Address::Management { .. }, role) => {
                if self.plain {
                    self.authorize_management()?;
                }
                let target = attach.target.as_ref().and_then(|target| target.address.as_ref());
                let target = target.map(|target| target.as_str().into());
                Ok(match role {
                    Role::Sender => (Link::ManagementRequests, requests),
                    Role::Receiver => (Link::ManagementReplies { target }, replies),
                })
            }
            (Address::Unknown | Address::Partition { .. }, _) if !self.grants.any(clock::now()) => {
                Err(permission_error())
            }
            // Other functions attach the links of devices and services.
            (
                Address::Device(_)
                | Address::Service(_)
                | Address::Partition { .. }
                | Address::Unknown,
                _,
            ) => Err(Error::new(condition::NOT_FOUND, "address not found")),
        }
    }

    fn on_transfer(&mut self, link: LinkId, delivery: u32, settled: bool, message: &Bytes) {
        let request = Request::read(message);
        // A request is settled before the response is sent (service-protocols.md 3.1 E12).
        match (&request, settled) {
            (_, true) => self.connection.return_credit(link),
            (Ok(_), false) => self.connection.settle(link, delivery, DeliveryState::Accepted),
            (Err(error), false) => {
                let state = DeliveryState::rejection(error.clone().into());
                self.connection.settle(link, delivery, state);
            }
        }
        let Ok(request) = request else { return };
        match self.links.get(link) {
            Some(Link::CbsRequests) => self.on_put_token(PutToken { link, request }),
            Some(Link::ManagementRequests) => {
                let response = self.answer_management(&request);
                let to = self.reply_link(link, &request);
                self.queue_reply(to, Reply::Pending(Box::new(request), response));
            }
            _ => {}
        }
    }

    /// Sends the response to a request that arrived on `link`, or queues it until there is credit.
    pub(super) fn reply(&mut self, link: LinkId, request: &Request, answer: &Response) {
        self.queue_reply(self.reply_link(link, request), Reply::Encoded(request.answer(answer)));
    }

    fn queue_reply(&mut self, to: Option<LinkId>, reply: Reply) {
        let Some(to) = to else {
            return tracing::debug!("request without a link for the response");
        };
        if !self.replies.push(to, reply) {
            let text = "too many responses are waiting for link credit";
            return self.close_with(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        // Most responses are known at once. The loop of the connection polls the others again.
        self.replies.poll(&mut Context::from_waker(Waker::noop()));
        self.send_replies();
    }

    /// Returns the response link in the same session as the request. If there are several, the request names one.
    fn reply_link(&self, requests: LinkId, request: &Request) -> Option<LinkId> {
        let management = matches!(self.links.get(requests), Some(Link::ManagementRequests));
        let reply_to = request.reply_to.as_ref().map(Text::as_str);
        let mut fallback = None;
        for (id, link) in self.links.iter() {
            match link {
                Link::CbsReplies if !management && id.channel() == requests.channel() => {
                    return Some(id);
                }
                Link::ManagementReplies { target } if management => {
                    if reply_to.is_some() && target.as_deref() == reply_to {
                        return Some(id);
                    }
                    if id.channel() == requests.channel() {
                        fallback = Some(id);
                    }
                }
                _ => {}
            }
        }
        fallback
    }

    /// Sends responses as far as the links have credit.
    pub(super) fn send_replies(&mut self) {
        self.replies.send(&mut self.connection, |link| self.links.contains(link));
    }

    /// Detaches a link, or refuses it if the hub has not replied to its attach yet.
    pub(super) fn detach(&mut self, link: LinkId, error: Error) {
        if let Some(Link::Receiver(receiver)) = self.links.remove(link)
            && let Some(attach) = receiver.attaching()
        {
            return self.refuse(link, attach, error);
        }
        tracing::debug!(%error, "AMQP link detached");
        self.connection.detach(link, Some(error));
    }

    pub(super) fn close_with(&mut self, error: Error) {
        self.close_because(error.to_string(), Some(error));
    }

    /// `why` is written to the log; `error` is sent to the client.
    pub(super) fn close_because(&mut self, why: String, error: Option<Error>) {
        self.links.clear();
        self.devices.clear(&report_close(error.as_ref()));
        self.close_reason = Some(why);
        self.connection.close(error);
    }

    /// Checks the permission ServiceConnect, which is required to read events and their properties
    /// (service-protocols.md 1.1).
    pub(super) fn authorize(&self, paths: &[String]) -> Result<(), Error> {
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        if self.grants.allow(Permissions::SERVICE_CONNECT, &paths, clock::now()) {
            return Ok(());
        }
        Err(permission_error())
    }
}

/// The address of the node that the client attaches to.
pub(super) fn address_of(attach: &Attach) -> &str {
    let address = match attach.role {
        Role::Sender => attach.target.as_ref().and_then(|target| target.address.as_ref()),
        Role::Receiver => attach.source.as_ref().and_then(|source| source.address.as_ref()),
    };
    address.map_or("", Text::as_str)
}

fn permission_error() -> Error {
    let text = "the permission ServiceConnect is required for this address";
    Error::new(condition::UNAUTHORIZED_ACCESS, text)
}

/// Conditions with which the hub refuses links, as labels of metrics. All others count together.
pub(super) const COUNTED_CONDITIONS: [&str; 7] = [
    condition::UNAUTHORIZED_ACCESS,
    condition::NOT_FOUND,
    condition::NOT_ALLOWED,
    condition::STOLEN,
    condition::RESOURCE_LIMIT_EXCEEDED,
    condition::ARGUMENT_ERROR,
    condition::INVALID_FIELD,
];
/// Maximum number of event receivers of a connection.
const RECEIVERS_MAX: usize = 256;

fn condition_label(error: &Error) -> &'static str {
    COUNTED_CONDITIONS.into_iter().find(|name| error.condition == *name).unwrap_or("other")
}

/// Access of clients to event logs: receivers and `$management` requests.
impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Whether the address is an event hub, or a partition or publisher of one.
    pub(super) fn is_event_hub(&self, address: &str) -> bool {
        let events = &self.context.options.events;
        let entity = address::relative(address).split('/').next().unwrap_or_default();
        address::is_built_in(address) || eventhub::find(events, entity).is_some()
    }

    /// Opens an event receiver, if the tokens of the connection permit it.
    pub(super) fn open_receiver(
        &mut self,
        link: LinkId,
        entity: &str,
        group: &str,
        partition: &str,
        attach: &Attach,
    ) -> Result<(), Error> {
        let built_in = &self.context.options.events;
        let found = eventhub::find(built_in, entity);
        let mut paths = eventhub::paths(&**found.as_ref().unwrap_or(built_in), group, partition);
        if found.is_none() {
            // The token for a misspelled name is valid only for that name.
            paths.push(format!("{entity}/ConsumerGroups/{group}/Partitions/{partition}"));
        }
        self.authorize(&paths)?;
        let Some(events) = found else {
            let text = eventhub::missing("event hub", entity);
            return Err(Error::new(condition::NOT_FOUND, text));
        };
        let receivers = self.links.values().filter(|link| matches!(link, Link::Receiver(_)));
        if receivers.count() >= RECEIVERS_MAX {
            let text =
                format!("too many event receivers, the maximum is {RECEIVERS_MAX} per connection");
            return Err(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        let router = &self.context.options.router;
        let address = self.devices.client.address.ip().to_canonical();
        let receiver =
            eventhub::attach(&events, built_in, router, attach, group, partition, address)?;
        self.links.insert(link, Link::Receiver(Box::new(receiver)));
        Ok(())
    }

    /// Handles a `$management` request. If the tokens of the connection do not permit it, the request may contain its
    /// own token, because the Java SDK sends none to `$cbs` (service-protocols.md 4.3).
    pub(super) fn answer_management(
        &mut self,
        request: &Request,
    ) -> LocalBoxFuture<'static, Response> {
        let answer = match (self.try_management(request), request.text("security_token")) {
            (Err(_), Some(token)) => match self.on_token_in_request(token) {
                Ok(()) => self.try_management(request),
                Err(refused) => return ready(refused).boxed_local(),
            },
            (answer, _) => answer,
        };
        let unauthorized = Some(condition::UNAUTHORIZED_ACCESS);
        answer.unwrap_or_else(|error| {
            ready(Response::error(401, unauthorized, &error.to_string())).boxed_local()
        })
    }

    /// Handles the request with the tokens of the connection. Clients without access to any event hub do not learn
    /// which ones exist.
    fn try_management(
        &self,
        request: &Request,
    ) -> Result<LocalBoxFuture<'static, Response>, Error> {
        match eventhub::requested_log(request, &self.context.options.events) {
            Err(refusal) => {
                // The token for a misspelled name is valid only for that name.
                let name = address::relative(request.text("name").unwrap_or_default());
                self.authorize(&[format!("{name}/$management")])
                    .or_else(|_| self.authorize_management())?;
                Ok(ready(refusal).boxed_local())
            }
            Ok(source) => {
                self.authorize(&eventhub::management_paths(&*source))?;
                Ok(eventhub::answer(request, &*source))
            }
        }
    }

    /// Whether the client may read the properties of any event log. Each request is checked again.
    pub(super) fn authorize_management(&self) -> Result<(), Error> {
        let events = &self.context.options.events;
        let mut paths = eventhub::management_paths(&**events);
        paths.extend(events.others().iter().map(|name| format!("{name}/$management")));
        self.authorize(&paths)
    }
}
