//! Processes the packets of a read: writes replies and collects messages in a batch.

use bytes::Bytes;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::topics::name::{self, NameError};
use ironhub_domain::topics::{Operation, SessionKey, TopicAction};
use ironhub_wire::mqtt::decode::{Filters, decode};
use ironhub_wire::mqtt::device_topic::parse_iothub_topic;
use ironhub_wire::mqtt::encode;
use ironhub_wire::mqtt::framer::{PacketType, next_frame};
use ironhub_wire::mqtt::packet::{
    Ack, AckKind, Delivery, FilterOptions, Packet, PacketId, Publish, Version,
};
use ironhub_wire::mqtt::properties::Property;
use ironhub_wire::mqtt::reason::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::aliases::ClientAliases;
use super::deadlines::Deadlines;
use super::errors::{Cause, shorten};
use super::pending_acks::{PendingAcks, RequestAck};
use super::requests::SubscriptionAck;
use super::session::{DevicePart, acknowledge_subscription, find_key};
use super::terms::{Reach, Terms};
use super::topics::{FreeTopics, PendingSubscription};
use super::write_buffer::WriteBuffer;
use super::{d2c_message, reports, topic_message};
use crate::frontends::session::footprint;
use crate::net::turns;
use crate::router::request::D2cReply;

/// Maximum number of topic filters in a SUBSCRIBE or UNSUBSCRIBE. SDKs send up to five.
pub(super) const FILTERS_MAX: usize = 64;

/// The same for a client that may use free topics. Home Assistant sends up to 500.
const FREE_FILTERS_MAX: usize = 1024;
/// The topics that the aliases in one batch may stand for. The size of their packets does not show this memory.
const ALIAS_BYTES_MAX: usize = 256 << 10;
/// Maximum capacity that is reserved for messages in advance.
const RESERVED_MAX: usize = 127;

/// The messages of a read, in order.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) messages: Vec<D2cMessage>,
    /// Number of messages with QoS 1.
    pub(super) at_least_once: usize,
    /// Number of PUBACKs to send when the messages are stored: those before the first of `requests`.
    pub(super) acknowledge: usize,
    /// Requests between the messages, which are acknowledged separately.
    pub(super) requests: Vec<RequestAck>,
    pub(super) bytes: usize,
    /// The last of `requests` waits for operations on free topics.
    ends_with_topics: bool,
    alias_bytes: usize,
}

impl Batch {
    /// Adds a PUBACK. It waits for all earlier ones and, if given, for `reply`.
    pub(super) fn add_ack(&mut self, reply: Option<oneshot::Receiver<D2cReply>>) {
        match (reply, self.requests.last_mut()) {
            (Some(reply), _) => {
                self.requests.push(RequestAck { reply, acknowledge: 1 });
                self.ends_with_topics = false;
            }
            (None, Some(request)) => request.acknowledge += 1,
            (None, None) => self.acknowledge += 1,
        }
    }
}

/// The parts of a session that packets change.
pub(super) struct Packets<'a> {
    pub(super) device: Option<&'a mut DevicePart>,
    pub(super) topics: &'a mut FreeTopics,
    pub(super) terms: &'a mut Terms,
    pub(super) aliases: &'a mut ClientAliases,
    pub(super) pending_acks: &'a mut PendingAcks,
    pub(super) write_buffer: &'a mut WriteBuffer,
    pub(super) batch: &'a mut Batch,
    pub(super) deadlines: &'a mut Deadlines,
}

/// The result of a PUBLISH.
enum Published {
    /// A message, or a request that is complete.
    Complete,
    /// A request whose effect is not stored yet.
    Pending(oneshot::Receiver<D2cReply>),
    /// A message on a free topic, which is stored at this count of operations.
    Free(u64),
    /// A fault injection request, which is never acknowledged.
    Fault,
}

impl Packets<'_> {
    /// Processes the complete packets of `input`, until the batch is full or the turn is over.
    /// After an error, the batch contains the messages before it.
    pub(super) fn take(&mut self, input: &mut Bytes) -> Result<(), Cause> {
        let limit =
            self.device.as_ref().map(|device| device.session.rate_limit()).unwrap_or_default();
        while !limit.ends_batch(self.batch.messages.len(), self.batch.bytes)
            && self.batch.alias_bytes < ALIAS_BYTES_MAX
            && let Some(frame) = next_frame(input, self.terms.packet_bytes_max as usize)?
        {
            if frame.kind == PacketType::Publish
                && self.batch.messages.is_empty()
                && limit.is_zero()
                && self.device.is_some()
            {
                // Estimates the number of messages, because the packets of a read usually have similar sizes.
                let similar = input.len() / (frame.body.len() + 2);
                self.batch.messages.reserve(1 + similar.min(RESERVED_MAX));
            }
            let messages = self.batch.messages.len();
            self.packet(decode(&frame, self.version())?)?;
            // Telemetry is cheap. Other packets can cause much work with a few bytes.
            if self.batch.messages.len() == messages && !input.is_empty() && turns::is_over() {
                break;
            }
        }
        Ok(())
    }

    fn version(&self) -> Version {
        self.write_buffer.encoder().version
    }

    fn key(&self) -> Option<SessionKey> {
        find_key(self.device.as_deref(), self.topics)
    }

    /// Whether a rule applies to the client. Without one, a device is treated as in Azure IoT Hub.
    fn has_rules(&self) -> bool {
        self.topics.open.is_some()
            || self.key().is_some_and(|key| {
                !self.topics.router().topic_access().grants(&key.owner).is_empty()
            })
    }

    fn packet(&mut self, packet: Packet<'_>) -> Result<(), Cause> {
        match packet {
            Packet::Publish(publish) => {
                let topic;
                let mut publish = publish;
                if !publish.properties.is_empty()
                    && let Some(alias) = publish.properties.number(Property::TopicAlias)
                {
                    topic = self.aliases.resolve(alias, publish.topic)?;
                    self.batch.alias_bytes += topic.len();
                    publish.topic = &topic;
                }
                self.take_publish(publish)
            }
            Packet::Ack(ack) => self.take_ack(ack),
            Packet::Pingreq => {
                encode::pingresp(self.write_buffer.end());
                Ok(())
            }
            Packet::Subscribe { id, filters } => self.subscribe(id, filters),
            Packet::Unsubscribe { id, filters } => self.unsubscribe(id, filters),
            Packet::Disconnect { code, session_expiry } => {
                Err(self.disconnect(code, session_expiry))
            }
            Packet::Connect(_) | Packet::ConnectV31(_) | Packet::UnsupportedVersion(_) => {
                Err(Cause::Protocol("second CONNECT on one connection"))
            }
        }
    }

    #[inline(always)]
    fn take_publish(&mut self, publish: Publish<'_>) -> Result<(), Cause> {
        let (ack, messages) = (publish.delivery.ack(), self.batch.messages.len());
        match (self.publish(publish), ack) {
            (Err(cause), _) => return self.refuse(cause, ack),
            (Ok(Published::Fault), _) | (_, None) => {}
            (Ok(Published::Complete), Some(ack)) => {
                self.acknowledge(ack, None);
                self.batch.at_least_once += self.batch.messages.len() - messages;
            }
            (Ok(Published::Pending(reply)), Some(ack)) => self.acknowledge(ack, Some(reply)),
            (Ok(Published::Free(count)), Some(ack)) => self.acknowledge_at(ack, count),
        }
        Ok(())
    }

    /// Handles a message or request.
    fn publish(&mut self, publish: Publish<'_>) -> Result<Published, Cause> {
        let Some(device) = self.device.as_deref_mut().filter(|_| name::is_reserved(publish.topic))
        else {
            return self.publish_free(&publish);
        };
        if let Delivery::ExactlyOnce(_) = publish.delivery {
            return Err(Cause::QoS2);
        }
        device.downlink.on_request();
        if let Some(request) = parse_iothub_topic(publish.topic) {
            let request = request.map_err(|_| Cause::UnknownTopic(shorten(publish.topic)))?;
            let reply = device.downlink.request(request, publish.payload, &device.session);
            return Ok(reply.map_or(Published::Complete, Published::Pending));
        }
        let message = d2c_message::message(publish, &device.identity)?;
        if device.fault_injection && self.deadlines.inject_fault(&message, Instant::now()) {
            return Ok(Published::Fault);
        }
        self.batch.bytes += footprint(&message);
        self.batch.messages.push(message);
        Ok(Published::Complete)
    }

    #[inline(never)]
    fn publish_free(&mut self, publish: &Publish<'_>) -> Result<Published, Cause> {
        if let (Some(device), None) = (&self.device, &self.topics.open) {
            self.topics.open_for(device, *self.terms, TopicAction::Publish, publish.topic);
        }
        if let Some(topics) = &mut self.topics.open {
            return topics.publish(publish).map(Published::Free);
        }
        Err(match (self.has_rules(), name::check_topic(publish.topic), publish.delivery) {
            (true, Ok(()), _) => Cause::NotAllowed(shorten(publish.topic)),
            (true, Err(error), _) => Cause::Name(shorten(publish.topic), error),
            (false, _, Delivery::ExactlyOnce(_)) => Cause::QoS2,
            (false, ..) => Cause::UnknownTopic(shorten(publish.topic)),
        })
    }

    /// Refuses one message, or else returns the cause, which ends the connection.
    ///
    /// MQTT 3.1.1 has no refusal. A device is disconnected, as in Azure IoT Hub. An account gets an ordinary PUBACK, because its clients would
    /// reconnect and send the same message forever. It is disconnected, too, if the rules allow a message that the hub cannot store.
    #[cold]
    fn refuse(&mut self, cause: Cause, ack: Option<Ack>) -> Result<(), Cause> {
        let is_above_maximum_qos = matches!(cause, Cause::QoS2) && self.terms.reach == Reach::Hub;
        let stays = self.device.is_none() && !matches!(cause, Cause::Hub(_))
            || self.version() == Version::V5 && !is_above_maximum_qos;
        let Some(code) = cause.refusal_code().filter(|_| stays) else { return Err(cause) };
        reports::record_message(&cause, code, self.key(), self.topics.client());
        let Some(ack) = ack.map(|ack| Ack { code, ..ack }) else { return Ok(()) };
        // No PUBREL follows (MQTT 5 4.3.3), but the hub may have accepted this message on an earlier connection.
        let frees_id = ack.kind == AckKind::Pubrec && self.version() == Version::V5;
        match self.topics.open.as_mut().filter(|_| frees_id).map(|topics| topics.release(ack.id)) {
            Some(count) => self.acknowledge_at(ack, count),
            None => self.acknowledge(ack, None),
        }
        Ok(())
    }

    #[inline]
    fn acknowledge(&mut self, ack: Ack, reply: Option<oneshot::Receiver<D2cReply>>) {
        self.pending_acks.add_ack(ack);
        self.batch.add_ack(reply);
    }

    /// Sends a packet when this count of operations on free topics is complete.
    fn acknowledge_at(&mut self, ack: Ack, count: u64) {
        let reply = self
            .topics
            .open
            .as_mut()
            .and_then(|topics| topics.notify_at(count, self.batch.ends_with_topics));
        self.acknowledge(ack, reply);
        self.batch.ends_with_topics = true;
    }

    fn take_ack(&mut self, ack: Ack) -> Result<(), Cause> {
        if ack.kind != AckKind::Puback && !self.has_rules() {
            return Err(Cause::Protocol("packet of QoS 2, which is not supported"));
        }
        let count = self.topics.open.as_mut().map_or(Ok(None), |topics| topics.take_ack(ack))?;
        let answer = match (ack.kind, &mut self.device) {
            (AckKind::Pubrec, _) if !ack.code.is_error() => AckKind::Pubrel.of(ack.id),
            (AckKind::Pubrel, _) => AckKind::Pubcomp.of(ack.id),
            (AckKind::Puback, Some(device)) => {
                device.downlink.puback(ack);
                return Ok(());
            }
            _ => return Ok(()),
        };
        match count {
            Some(count) => self.acknowledge_at(answer, count),
            None => self.acknowledge(Ack { code: ReasonCode::UNKNOWN_PACKET_ID, ..answer }, None),
        }
        Ok(())
    }

    fn disconnect(&mut self, code: ReasonCode, session_expiry: Option<u32>) -> Cause {
        if let Some(seconds) =
            session_expiry.filter(|seconds| *seconds != self.terms.expiry_seconds)
        {
            if self.terms.expiry_seconds == 0 {
                return Cause::Protocol(
                    "DISCONNECT must not give an expiry to a session without one",
                );
            }
            self.terms.expiry_seconds =
                seconds.min(self.topics.router().live_settings().load().mqtt_session_seconds_max);
            if let Some(device) = &mut self.device {
                device.downlink.set_expiry(Some(self.terms.expiry_seconds), &device.identity);
            }
        }
        if code == ReasonCode::SUCCESS {
            Cause::Disconnect
        } else {
            Cause::DisconnectWithWill(code.0)
        }
    }
}

/// SUBSCRIBE and UNSUBSCRIBE. The packet of a device can have filters for the hub's topics and for free ones.
impl Packets<'_> {
    fn subscribe(&mut self, id: PacketId, filters: Filters<'_>) -> Result<(), Cause> {
        let (mut pending, mut free) = (self.begin_subscription(true, id, &filters)?, Vec::new());
        for (at, (filter, options)) in filters.enumerate() {
            let code = self.decide_filter(filter, options)?.unwrap_or_else(|| {
                free.push(topic_message::read_subscription(filter, options));
                pending.filters.push((at, shorten(filter)));
                ReasonCode::granted(options.qos)
            });
            pending.ack.codes.push(code);
        }
        self.end_subscription(Operation::Subscribe(free), pending);
        Ok(())
    }

    /// Returns the code for the SUBACK, or `None` if the shard decides.
    fn decide_filter(
        &mut self,
        filter: &str,
        options: FilterOptions,
    ) -> Result<Option<ReasonCode>, Cause> {
        if options.no_local && name::is_shared(filter) {
            return Err(Cause::Protocol("a shared subscription must not have the option No Local"));
        }
        let is_free = name::is_shared(filter) || !name::is_reserved(filter);
        let code = match &mut self.device {
            Some(device)
                if is_free
                    && self
                        .topics
                        .open_for(device, *self.terms, TopicAction::Subscribe, filter)
                        .is_some() =>
            {
                return Ok(None);
            }
            Some(device) => device.downlink.subscribe(filter, options, &device.identity),
            None => match self.check_filter(filter)? {
                Some(code) => code,
                None => return Ok(None),
            },
        };
        if code.is_error()
            && let Some(key) = self.key()
        {
            match &self.device {
                Some(device) if !is_free || !self.has_rules() => {
                    reports::record_subscription(filter, device.identity.clone())
                }
                _ => reports::record_free_subscription(&shorten(filter), code, &key),
            }
        }
        Ok(Some(code))
    }

    /// Returns the code if the filter of an account is not valid for free topics.
    fn check_filter(&self, filter: &str) -> Result<Option<ReasonCode>, Cause> {
        match name::check_subscription(filter) {
            Ok(()) => Ok(None),
            Err(NameError::Reserved) => Ok(Some(ReasonCode::NOT_AUTHORIZED)),
            Err(NameError::TooLong) => Ok(Some(ReasonCode::INVALID_FILTER)),
            Err(error @ NameError::Malformed(_)) => Err(Cause::Name(shorten(filter), error)),
        }
    }

    fn unsubscribe(&mut self, id: PacketId, filters: Filters<'_>) -> Result<(), Cause> {
        let (mut pending, mut free) = (self.begin_subscription(false, id, &filters)?, Vec::new());
        for (at, (filter, _)) in filters.enumerate() {
            let (was_of_hub, is_free) = match &mut self.device {
                Some(device) => (
                    device.downlink.unsubscribe(filter, &device.identity),
                    self.topics.open.is_some() && name::check_subscription(filter).is_ok(),
                ),
                None => (false, self.check_filter(filter)?.is_none()),
            };
            if is_free {
                free.push(filter.to_owned());
                pending.filters.push((at, Box::default()));
            }
            pending.ack.codes.push(if was_of_hub || is_free {
                ReasonCode::SUCCESS
            } else {
                ReasonCode::NO_SUBSCRIPTION
            });
        }
        self.end_subscription(Operation::Unsubscribe(free), pending);
        Ok(())
    }

    fn begin_subscription(
        &self,
        is_suback: bool,
        id: PacketId,
        filters: &Filters<'_>,
    ) -> Result<PendingSubscription, Cause> {
        let count = filters.clone().count();
        let max = if self.terms.reach == Reach::Hub { FILTERS_MAX } else { FREE_FILTERS_MAX };
        // The answer has a byte for each filter, after a header of up to six.
        if count > max || count + 6 > self.write_buffer.encoder().packet_bytes_max as usize {
            return Err(Cause::TooManyFilters(count));
        }
        Ok(PendingSubscription {
            ack: SubscriptionAck { is_suback, id, codes: Vec::with_capacity(count) },
            filters: Vec::new(),
        })
    }

    fn end_subscription(&mut self, operation: Operation, pending: PendingSubscription) {
        match &mut self.topics.open {
            Some(topics) if !pending.filters.is_empty() => {
                topics.change_subscriptions(operation, pending)
            }
            _ => {
                acknowledge_subscription(self.device.as_deref_mut(), pending.ack, self.write_buffer)
            }
        }
    }
}
