//! The part of a connection for free topics: passes its packets to the shard of its session, and writes the deliveries.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::event::AuthMethod;
use ironhub_domain::limits::D2C_MESSAGE_BYTES_MAX;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::topics::{
    AccessList, Completion, ConnectionState, DropReason, EndReason, FilterOutcome, Goodbye, Grants,
    Login, Operation, Owner, Qos, SessionKey, TopicAction, TopicMessage, Will, name,
};
use ironhub_wire::mqtt::packet::{self, Ack, AckKind, Delivery, PacketId, Publish};
use ironhub_wire::mqtt::properties::Property;
use ironhub_wire::mqtt::reason::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::errors::{Cause, shorten};
use super::requests::SubscriptionAck;
use super::session::DevicePart;
use super::terms::Terms;
use super::topic_message::{self, DeliveryWriter};
use super::write_buffer::WriteBuffer;
use super::{MqttContext, reports};
use crate::device_log::{Client, Protocol};
use crate::metrics::topics::{count_delivered, count_drops};
use crate::mqtt_properties;
use crate::router::request::D2cReply;
use crate::router::{RetainedReservation, Router, TopicSession};

/// Time for the shard to accept a connection. Longer than an election.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// The size of the unfinished operations at which the connection stops reading.
const OPERATION_BYTES_MAX: usize = 256 << 10;

/// The verified identity of a client.
pub(super) struct Claim {
    pub(super) key: SessionKey,
    pub(super) auth: AuthMethod,
    pub(super) credential: KeyHash,
}

impl Claim {
    pub(super) fn of_device(device: &DevicePart) -> Self {
        Self {
            key: SessionKey::of_device(device.identity.clone()),
            auth: device.session.info().auth,
            credential: KeyHash::default(),
        }
    }
}

/// Small until it is open.
pub(super) struct FreeTopics {
    context: Arc<MqttContext>,
    /// Smaller than a [`Client`], because every connection has it.
    address: (IpAddr, u16),
    protocol: Protocol,
    pub(super) open: Option<Box<OpenTopics>>,
}

impl FreeTopics {
    pub(super) fn new(context: Arc<MqttContext>, client: Client) -> Self {
        let Client { address, protocol } = client;
        Self { context, address: (address.ip(), address.port()), protocol, open: None }
    }

    pub(super) fn client(&self) -> Client {
        Client { address: self.address.into(), protocol: self.protocol }
    }

    pub(super) fn router(&self) -> &Router {
        &self.context.router
    }

    /// Opens the session for a CONNECT. Returns whether it existed.
    pub(super) async fn connect(
        &mut self,
        claim: Claim,
        terms: Terms,
        is_clean: bool,
        will: Option<&packet::Will<'_>>,
    ) -> Result<bool, Cause> {
        let open = self.begin(claim, terms, is_clean, will)?;
        // Later, the shard may have published the will, and would take a repeated connect for a new one.
        let limit = CONNECT_TIME.min(open.session.patience());
        let outcome =
            open.wait_for(|state| state.session_present().map(Ok).or(state.end_reason().map(Err)));
        timeout(limit, outcome).await.unwrap_or(Err(EndReason::Lost)).map_err(Cause::Topics)
    }

    fn begin(
        &mut self,
        claim: Claim,
        terms: Terms,
        is_clean: bool,
        will: Option<&packet::Will<'_>>,
    ) -> Result<&mut OpenTopics, Cause> {
        let Claim { key, auth, credential } = claim;
        let mut publisher = Publisher {
            context: self.context.clone(),
            fingerprint: key.fingerprint(),
            key: key.clone(),
            access: Weak::new(),
            grants: Grants::default(),
        };
        let will = will.map(|will| publisher.read_will(will)).transpose()?;
        let address = self.client().address.to_string();
        let login = Login {
            key,
            auth,
            credential,
            is_clean,
            expiry_seconds: terms.expiry_seconds,
            receive_maximum: terms.send_maximum,
            will,
            address,
        };
        Ok(self.open.insert(Box::new(OpenTopics {
            session: self.context.router.connect_topics(login),
            publisher,
            writer: DeliveryWriter::new(terms.aliases_max),
            acks: VecDeque::new(),
            subscriptions: VecDeque::new(),
            reservations: VecDeque::new(),
            unreleased: BTreeSet::new(),
            receive_maximum: terms.receive_maximum.into(),
        })))
    }

    /// Returns the session if a device may use this topic or filter, and opens it at the first time. Its login has found no stored one.
    pub(super) fn open_for(
        &mut self,
        device: &DevicePart,
        terms: Terms,
        action: TopicAction,
        name: &str,
    ) -> Option<&mut OpenTopics> {
        let claim = Claim::of_device(device);
        if !allows(self.router(), &claim.key, action, name) {
            None
        } else if self.open.is_some() {
            self.open.as_deref_mut()
        } else {
            self.begin(claim, terms, true, None).ok()
        }
    }
}

/// Whether a text is a free topic or filter, and a rule allows it.
pub(super) fn allows(router: &Router, key: &SessionKey, action: TopicAction, text: &str) -> bool {
    let checked = if action == TopicAction::Publish {
        name::check_topic(text)
    } else {
        name::check_subscription(text)
    };
    checked.is_ok() && router.topic_access().grants(&key.owner).allows(key, action, text)
}

/// Decides which messages of a client the hub accepts.
struct Publisher {
    context: Arc<MqttContext>,
    key: SessionKey,
    fingerprint: KeyHash,
    /// The source of `grants`.
    access: Weak<AccessList>,
    grants: Grants,
}

impl Publisher {
    fn has_rate_limit(&self) -> bool {
        let settings = self.context.router.live_settings().load();
        match self.key.owner {
            Owner::Device(_) => !settings.device_rate.is_zero(),
            _ => settings.topics.messages_per_minute_max > 0,
        }
    }

    fn check(&mut self, message: &TopicMessage) -> Result<Option<RetainedReservation>, Cause> {
        let router = &self.context.router;
        let access = router.topic_access();
        if Arc::as_ptr(&access) != self.access.as_ptr() {
            (self.access, self.grants) = (Arc::downgrade(&access), access.grants(&self.key.owner));
        }
        let size = message.payload.len() + message.properties.len();
        if !self.grants.allows(&self.key, TopicAction::Publish, &message.topic) {
            Err(Cause::NotAllowed(shorten(&message.topic)))
        } else if size > D2C_MESSAGE_BYTES_MAX
            && router.may_route(&mqtt_properties::to_routed(message, &self.key.client_id))
        {
            Err(HubError::MessageTooLarge { size, max: D2C_MESSAGE_BYTES_MAX }.into())
        } else if message.retain {
            let reservation = router.reserve_retained(&self.key.owner, message);
            reservation.map(Some).ok_or_else(|| Cause::RetainedQuota(shorten(&message.topic)))
        } else {
            Ok(None)
        }
    }

    fn read_will(&mut self, will: &packet::Will<'_>) -> Result<Will, Cause> {
        let message = topic_message::read(
            will.topic,
            &will.payload,
            will.properties,
            will.qos,
            will.retain,
            self.fingerprint,
        )?;
        self.check(&message)?;
        Ok(Will {
            message: message.into(),
            delay_seconds: will.properties.number(Property::WillDelay).unwrap_or(0),
            expiry_seconds: will
                .properties
                .number(Property::MessageExpiry)
                .map(|seconds| seconds.max(1)),
        })
    }
}

/// A SUBSCRIBE or UNSUBSCRIBE whose free filters are with the shard.
pub(super) struct PendingSubscription {
    pub(super) ack: SubscriptionAck,
    /// Their positions in the packet, and their texts for the device log.
    pub(super) filters: Vec<(usize, Box<str>)>,
}

pub(super) struct OpenTopics {
    session: TopicSession,
    publisher: Publisher,
    writer: DeliveryWriter,
    /// These wait for a count of completed operations.
    acks: VecDeque<(u64, oneshot::Sender<D2cReply>)>,
    subscriptions: VecDeque<(u64, PendingSubscription)>,
    reservations: VecDeque<(u64, RetainedReservation)>,
    /// The messages with QoS 2 that the client has sent on this connection, until their PUBREL.
    unreleased: BTreeSet<PacketId>,
    receive_maximum: usize,
}

/// The packets of the client. Each function returns the count at which its operation is complete.
impl OpenTopics {
    pub(super) fn publish(&mut self, publish: &Publish<'_>) -> Result<u64, Cause> {
        let Publish { topic, ref payload, properties, delivery, retain, .. } = *publish;
        let message = topic_message::read(
            topic,
            payload,
            properties,
            delivery.qos(),
            retain,
            self.publisher.fingerprint,
        )?;
        let reservation = self.publisher.check(&message)?;
        let packet_id = if let Delivery::ExactlyOnce(id) = delivery { Some(id) } else { None };
        // Some clients exceed the limit with QoS 1, which only makes them wait.
        if packet_id.is_some_and(|id| self.unreleased.insert(id))
            && self.unreleased.len() > self.receive_maximum
        {
            return Err(Cause::ReceiveMaximum);
        }
        let count = self.submit(Operation::Publish {
            message: message.into(),
            packet_id: packet_id.map_or(0, PacketId::get),
        });
        self.reservations.extend(reservation.map(|reservation| (count, reservation)));
        Ok(count)
    }

    /// Returns `None` if there is nothing to wait for.
    pub(super) fn take_ack(&mut self, Ack { kind, id, code }: Ack) -> Result<Option<u64>, Cause> {
        if kind == AckKind::Pubrel {
            return Ok(Some(self.release(id)));
        }
        let qos = if kind == AckKind::Puback { Qos::AtLeastOnce } else { Qos::ExactlyOnce };
        self.session.update(|state| match state.find_progress(id.get()) {
            None => Ok(None),
            Some((sent, _)) if sent != qos => {
                Err(Cause::Protocol("the acknowledgement does not match the QoS of its message"))
            }
            Some((_, false)) if kind == AckKind::Pubcomp => {
                Err(Cause::Protocol("PUBCOMP before PUBREC"))
            }
            Some(_) if kind == AckKind::Pubrec && !code.is_error() => {
                Ok(state.note_received(id.get()))
            }
            Some(_) => {
                state.acknowledge(id.get(), qos);
                Ok(None)
            }
        })
    }

    /// Makes the next message with this id and QoS 2 count as a new one.
    pub(super) fn release(&mut self, id: PacketId) -> u64 {
        self.unreleased.remove(&id);
        self.submit(Operation::Release(id.get()))
    }

    fn submit(&self, operation: Operation) -> u64 {
        self.session.update(|state| state.submit(operation))
    }
}

impl OpenTopics {
    pub(super) fn key(&self) -> &SessionKey {
        &self.publisher.key
    }

    pub(super) fn change_subscriptions(
        &mut self,
        operation: Operation,
        pending: PendingSubscription,
    ) {
        self.subscriptions.push_back((self.submit(operation), pending));
    }

    /// Returns a channel that resolves at this count. If it `extends` the last one, that resolves only then. Under a rate limit, that could
    /// take minutes, so each count gets its own channel.
    pub(super) fn notify_at(
        &mut self,
        count: u64,
        extends: bool,
    ) -> Option<oneshot::Receiver<D2cReply>> {
        let extends = extends && !self.publisher.has_rate_limit();
        if let Some((last, _)) = self.acks.back_mut().filter(|_| extends) {
            *last = count;
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.acks.push_back((count, sender));
        Some(receiver)
    }

    pub(super) fn is_full(&self) -> bool {
        self.session
            .update(|state| !state.has_ended() && state.operation_bytes() >= OPERATION_BYTES_MAX)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.subscriptions.is_empty()
    }

    pub(super) fn unacknowledged(&self) -> usize {
        self.session.update(|state| state.unacknowledged())
    }

    /// Estimates its memory.
    pub(super) fn bytes(&self) -> usize {
        self.session.update(|state| {
            state.operation_bytes() + state.waiting_memory() + 8 * self.unreleased.len()
        })
    }

    /// Handles the completed operations, and returns the reason if the connection must end. The task is woken by the next output.
    pub(super) fn poll(
        &mut self,
        cx: &Context<'_>,
        mut acknowledge: impl FnMut(SubscriptionAck),
    ) -> Option<EndReason> {
        self.session.register(cx.waker());
        let (reason, has_ended) =
            self.session.update(|state| (state.end_reason(), state.has_ended()));
        while let Some(Completion { count, filters }) =
            self.session.update(ConnectionState::take_completion)
        {
            while self.reservations.pop_front_if(|(awaited, _)| *awaited <= count).is_some() {}
            if self.reservations.is_empty() {
                self.reservations.shrink_to_fit();
            }
            while let Some((_, ack)) = self.acks.pop_front_if(|(awaited, _)| *awaited <= count) {
                let _ = ack.send(Ok(()));
            }
            if let Some((_, pending)) =
                self.subscriptions.pop_front_if(|(awaited, _)| *awaited <= count)
            {
                acknowledge(self.complete(pending, filters));
            }
        }
        if has_ended {
            self.acks.drain(..).for_each(|(_, ack)| drop(ack.send(Err(HubError::SessionFenced))));
            self.subscriptions.clear();
        }
        reason
    }

    pub(super) fn has_ended(&self) -> bool {
        self.session.update(|state| state.has_ended())
    }

    fn complete(
        &self,
        PendingSubscription { mut ack, filters }: PendingSubscription,
        outcomes: Vec<FilterOutcome>,
    ) -> SubscriptionAck {
        for ((at, filter), outcome) in filters.into_iter().zip(outcomes) {
            ack.codes[at] = match outcome {
                FilterOutcome::Done => continue,
                FilterOutcome::NotSubscribed => ReasonCode::NO_SUBSCRIPTION,
                FilterOutcome::NotAllowed => ReasonCode::NOT_AUTHORIZED,
                FilterOutcome::OverQuota => ReasonCode::QUOTA_EXCEEDED,
            };
            if ack.codes[at].is_error() {
                reports::record_free_subscription(&filter, ack.codes[at], self.key());
            }
        }
        ack
    }

    /// Writes waiting messages, of which at most `window` may be unacknowledged.
    pub(super) fn deliver(&mut self, window: usize, write_buffer: &mut WriteBuffer) {
        let (mut written, mut dropped) = (0, Vec::new());
        self.session.update(|state| {
            // A SUBACK precedes its messages. Its completion has woken the task.
            while !state.has_completions()
                && !write_buffer.is_full()
                && let Some(next) = state
                    .waiting()
                    .front()
                    .filter(|next| next.qos == Qos::AtMostOnce || state.unacknowledged() < window)
            {
                let result = self.writer.write(next, write_buffer);
                written += u64::from(result.is_ok());
                dropped.extend(result.err().map(|reason| (reason, next.message.clone())));
                state.advance(result.is_ok());
            }
        });
        if written > 0 {
            count_delivered(written);
        }
        for (reason, message) in dropped {
            count_drops(reason, 1);
            if reason == DropReason::TooLarge {
                reports::record_oversized(&message.topic, self.key());
            }
        }
    }

    pub(super) fn close(&self, goodbye: Goodbye) {
        self.session.update(|state| state.close(goodbye));
    }

    /// Returns when the shard has executed all operations and stored the end.
    pub(super) async fn wait_for_end(&self) {
        self.wait_for(|state| state.has_ended().then_some(())).await;
    }

    async fn wait_for<T>(&self, read: impl Fn(&ConnectionState) -> Option<T>) -> T {
        poll_fn(|cx| {
            self.session.register(cx.waker());
            self.session.update(|state| read(state)).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
