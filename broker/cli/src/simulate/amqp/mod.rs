//! AMQP 1.0 transport of a simulated device, over TLS or WebSocket (device-protocols.md 3).
//!
//! It uses one session. Tokens, twin and methods have two links each, and telemetry and cloud-to-device messages one link
//! each.

mod link;
mod message;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ironhub_client::Stream;
use ironhub_client::amqp::{Client, Delivery, Event, refusal};
use ironhub_client::percent::encode;
use ironhub_client::sas::TOKEN_TIME;
use ironhub_wire::amqp::client::put_token;
use ironhub_wire::amqp::performative::Disposition;
use ironhub_wire::amqp::{DeliveryState, Message, MessageId, Role};
use tokio::time::{Instant, sleep_until, timeout};

use self::link::Link;
use super::event::{Action, HubEvent, Ticket};
use super::transport::{CONNECT_TIME_MAX, Failure, Identity, Transport, protocol_error};

/// The connection has only one session.
const CHANNEL: u16 = 0;
/// Link credit: maximum number of messages that the hub sends in advance.
const CREDIT: u32 = 50;

/// An AMQP connection with all links.
pub struct Amqp {
    client: Client,
    identity: Identity,
    ready: VecDeque<HubEvent>,
    /// Unsettled telemetry: message numbers by delivery id, at most [`super::device::IN_FLIGHT_MAX`].
    open: BTreeMap<u32, u64>,
    requests: u64,
    /// Whether the hub has accepted the token.
    has_token: bool,
    /// Whether the subscription to desired properties is active.
    subscribed: bool,
    renew: Instant,
}

impl Amqp {
    /// Logs in on a new stream to `address`, and attaches all links.
    pub async fn open(
        stream: Box<dyn Stream>,
        address: &str,
        identity: &Identity,
    ) -> Result<Self, Failure> {
        let account = &identity.account;
        let container = format!("{}-{:08x}", account.device, rand::random::<u32>());
        let mut this = Self {
            client: Client::connect(stream, address, &account.host, &container).await?,
            identity: identity.clone(),
            ready: VecDeque::new(),
            open: BTreeMap::new(),
            requests: 0,
            has_token: false,
            subscribed: false,
            renew: Instant::now(),
        };
        let opened = timeout(CONNECT_TIME_MAX, this.attach_all());
        opened.await.unwrap_or_else(|_| Err(Failure::Lost("no response from the hub".into())))?;
        Ok(this)
    }

    async fn attach_all(&mut self) -> Result<(), Failure> {
        for link in [Link::CbsOut, Link::CbsIn] {
            self.client.attach(CHANNEL, link.attach_frame("$cbs"), CREDIT).await?;
        }
        self.put_token().await?;
        while !self.has_token {
            self.step().await?;
        }
        let device = format!("/devices/{}", encode(&self.identity.account.device));
        for (link, path) in [
            (Link::Telemetry, "messages/events"),
            (Link::Messages, "messages/devicebound"),
            (Link::TwinOut, "twin"),
            (Link::TwinIn, "twin"),
            (Link::MethodsOut, "methods/devicebound"),
            (Link::MethodsIn, "methods/devicebound"),
        ] {
            self.client
                .attach(CHANNEL, link.attach_frame(&format!("{device}/{path}")), CREDIT)
                .await?;
        }
        while !self.client.is_attached() {
            self.step().await?;
        }
        self.request_twin(message::Request::Subscribe).await?;
        while !self.subscribed {
            self.step().await?;
        }
        Ok(())
    }

    async fn put_token(&mut self) -> Result<(), Failure> {
        let account = &self.identity.account;
        let audience = format!("{}/devices/{}", account.host, account.device);
        let message = put_token(&audience, &account.token()?);
        self.renew = Instant::now() + TOKEN_TIME * 3 / 4;
        self.send_settled(Link::CbsOut, message).await
    }

    async fn request_twin(&mut self, request: message::Request<'_>) -> Result<(), Failure> {
        self.requests += 1;
        let message = message::twin_request(&request, self.requests);
        self.send_settled(Link::TwinOut, message).await
    }

    async fn send_settled(&mut self, link: Link, message: Bytes) -> Result<(), Failure> {
        self.client.send(CHANNEL, link as u32, message, true).await?;
        Ok(())
    }

    /// Waits for a frame and processes it.
    async fn step(&mut self) -> Result<(), Failure> {
        self.client.wait().await?;
        self.process().await
    }

    async fn process(&mut self) -> Result<(), Failure> {
        match self.client.process().await? {
            Some(Event::Message(delivery)) => self.receive(&delivery).await?,
            Some(Event::Disposition(disposition)) => self.settle(&disposition),
            Some(Event::Detach(error)) => {
                return Err(refusal("detached a link", error.as_deref()).into());
            }
            None => {}
        }
        Ok(())
    }

    async fn receive(&mut self, delivery: &Delivery) -> Result<(), Failure> {
        let Some(link) = Link::find_receiver(delivery.handle) else { return Ok(()) };
        let message = &Message::split(&delivery.message).map_err(protocol_error)?;
        if link != Link::Messages && !delivery.settled {
            self.client.accept(CHANNEL, delivery.id).await?;
        }
        match link {
            Link::CbsIn => match message::status(message, "status-code") {
                Some(200..=299) => self.has_token = true,
                status => {
                    let keys = message.application_properties().unwrap_or_default();
                    let reason = keys.text("status-description").unwrap_or("no reason given");
                    let status = status.unwrap_or_default();
                    return Err(Failure::Final(format!(
                        "the hub rejected the token: {reason} ({status})"
                    )));
                }
            },
            Link::Messages => {
                let ticket = Ticket(Bytes::copy_from_slice(&delivery.id.to_be_bytes()));
                let received = message::command(message, ticket).map_err(protocol_error)?;
                self.ready.push_back(HubEvent::Received(received));
            }
            Link::TwinIn => match message::twin(message).map_err(protocol_error)? {
                message::Twin::Subscribed => self.subscribed = true,
                message::Twin::HubEvent(hub_event) => self.ready.push_back(hub_event),
            },
            Link::MethodsIn => {
                let (correlation, name, payload) =
                    message::call(message).map_err(protocol_error)?;
                let ticket = Ticket(Bytes::copy_from_slice(&correlation));
                self.ready.push_back(HubEvent::Called { ticket, name, payload });
            }
            // The hub sends no messages on these links.
            Link::CbsOut | Link::Telemetry | Link::TwinOut | Link::MethodsOut => {}
        }
        Ok(())
    }

    /// Converts the outcome of telemetry messages to events.
    fn settle(&mut self, disposition: &Disposition) {
        let Some(state) = &disposition.state else { return };
        if disposition.role != Role::Receiver || !state.is_outcome() {
            return;
        }
        let last = disposition.last.unwrap_or(disposition.first);
        let settled =
            self.open.extract_if(disposition.first..=last.max(disposition.first), |_, _| true);
        self.ready.extend(settled.map(|(_, number)| match state {
            DeliveryState::Accepted => HubEvent::Stored { number },
            DeliveryState::Rejected(error) => {
                let reason = error.as_ref().map_or_else(
                    || "rejected without a reason".to_owned(),
                    |error| error.to_string(),
                );
                HubEvent::Rejected { number, reason }
            }
            DeliveryState::Released
            | DeliveryState::Modified { .. }
            | DeliveryState::Received { .. }
            | DeliveryState::Other(_) => {
                HubEvent::Rejected { number, reason: "the hub is busy".into() }
            }
        }));
    }
}

impl Transport for Amqp {
    const HAS_TWIN: bool = true;

    async fn wait(&mut self) -> Result<(), Failure> {
        if self.ready.is_empty() {
            tokio::select! {
                outcome = self.client.wait() => outcome?,
                () = sleep_until(self.renew) => {}
            }
        }
        Ok(())
    }

    async fn take(&mut self) -> Result<Option<HubEvent>, Failure> {
        if self.ready.is_empty() {
            self.process().await?;
        }
        if self.renew <= Instant::now() {
            self.put_token().await?;
        }
        Ok(self.ready.pop_front())
    }

    async fn perform(&mut self, action: Action) -> Result<(), Failure> {
        match action {
            Action::Send { number, body, .. } => {
                let message = message::telemetry(&self.identity, number, &body);
                let delivery =
                    self.client.send(CHANNEL, Link::Telemetry as u32, message, false).await?;
                self.open.insert(delivery, number);
                Ok(())
            }
            Action::Complete { ticket, id } => {
                let delivery = ticket.0[..].try_into().map(u32::from_be_bytes).unwrap_or_default();
                self.client.accept(CHANNEL, delivery).await?;
                self.ready.push_back(HubEvent::Completed { id });
                Ok(())
            }
            Action::Respond { ticket, status, payload } => {
                let correlation = MessageId::Uuid(ticket.0[..].try_into().unwrap_or_default());
                let message = message::method_response(correlation, status, &payload);
                self.send_settled(Link::MethodsOut, message).await
            }
            Action::ReadTwin => self.request_twin(message::Request::Get).await,
            Action::Report(patch) => self.request_twin(message::Request::Patch(&patch)).await,
        }
    }

    async fn close(self) {
        self.client.close().await;
    }
}
