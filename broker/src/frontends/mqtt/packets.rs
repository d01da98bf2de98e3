//! Processes the packets of a read: writes replies and collects messages in a batch.

use bytes::Bytes;
use ironhub_domain::event::D2cMessage;
use ironhub_domain::ids::IdentityId;
use ironhub_wire::mqtt::decode::{Filters, decode};
use ironhub_wire::mqtt::device_topic::parse_iothub_topic;
use ironhub_wire::mqtt::encode;
use ironhub_wire::mqtt::framer::{PACKET_BYTES_MAX, PacketType, next_frame};
use ironhub_wire::mqtt::packet::{Delivery, Packet, Publish};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::d2c_message;
use super::deadlines::Deadlines;
use super::downlink::Downlink;
use super::errors::{Cause, shorten};
use super::pending_acks::{PendingAcks, RequestAck};
use super::write_buffer::WriteBuffer;
use crate::frontends::session::footprint;
use crate::router::DeviceSession;
use crate::router::request::D2cReply;

/// Maximum number of topic filters in a SUBSCRIBE or UNSUBSCRIBE. SDKs send up to five.
pub(super) const FILTERS_MAX: usize = 64;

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
}

impl Batch {
    /// Adds a PUBACK. It waits for all earlier ones and, if given, for `reply`.
    pub(super) fn add_ack(&mut self, reply: Option<oneshot::Receiver<D2cReply>>) {
        match (reply, self.requests.last_mut()) {
            (Some(reply), _) => self.requests.push(RequestAck { reply, acknowledge: 1 }),
            (None, Some(request)) => request.acknowledge += 1,
            (None, None) => self.acknowledge += 1,
        }
    }
}

/// The parts of a session that packets change.
pub(super) struct Packets<'a> {
    pub(super) identity: &'a IdentityId,
    pub(super) device: &'a DeviceSession,
    pub(super) downlink: &'a mut Downlink,
    pub(super) pending_acks: &'a mut PendingAcks,
    pub(super) write_buffer: &'a mut WriteBuffer,
    pub(super) batch: &'a mut Batch,
    /// Set if the hub permits fault injection requests.
    pub(super) faults: Option<&'a mut Deadlines>,
}

/// The result of a PUBLISH.
enum Published {
    /// A message, or a request that is complete.
    Complete,
    /// A request whose effect is not stored yet.
    Pending(oneshot::Receiver<D2cReply>),
    /// A fault injection request, which is never acknowledged.
    Fault,
}

impl Packets<'_> {
    /// Processes the complete packets of `input`, until the batch is full for the rate limit.
    /// After an error, the batch contains the messages before it.
    pub(super) fn take(&mut self, input: &mut Bytes) -> Result<(), Cause> {
        let limit = self.device.rate_limit();
        while !limit.ends_batch(self.batch.messages.len(), self.batch.bytes)
            && let Some(frame) = next_frame(input, PACKET_BYTES_MAX)?
        {
            if frame.kind == PacketType::Publish
                && self.batch.messages.is_empty()
                && limit.is_zero()
            {
                // Estimates the number of messages, because the packets of a read usually have similar sizes.
                let similar = input.len() / (frame.body.len() + 2);
                self.batch.messages.reserve(1 + similar.min(RESERVED_MAX));
            }
            self.packet(decode(&frame)?)?;
        }
        Ok(())
    }

    fn packet(&mut self, packet: Packet<'_>) -> Result<(), Cause> {
        match packet {
            Packet::Publish(publish) => {
                let delivery = publish.delivery;
                if let Delivery::ExactlyOnce(_) = delivery {
                    return Err(Cause::QoS2);
                }
                let messages = self.batch.messages.len();
                let reply = match self.publish(publish)? {
                    Published::Complete => None,
                    Published::Pending(reply) => Some(reply),
                    Published::Fault => return Ok(()),
                };
                if let Delivery::AtLeastOnce(id) = delivery {
                    self.pending_acks.add_ack(id);
                    self.batch.add_ack(reply);
                    self.batch.at_least_once += self.batch.messages.len() - messages;
                }
            }
            Packet::Pingreq => encode::pingresp(self.write_buffer.end()),
            Packet::Subscribe { id, filters } => {
                check_count(&filters)?;
                self.downlink.subscribe(id, filters, self.identity, self.device, self.write_buffer);
            }
            Packet::Unsubscribe { id, filters } => {
                check_count(&filters)?;
                self.downlink.unsubscribe(
                    id,
                    filters,
                    self.identity,
                    self.device,
                    self.write_buffer,
                );
            }
            Packet::Puback(id) => self.downlink.puback(id),
            Packet::Disconnect => return Err(Cause::Disconnect),
            Packet::Connect(_) | Packet::ConnectV31(_) | Packet::UnsupportedVersion(_) => {
                return Err(Cause::SecondConnect);
            }
        }
        Ok(())
    }

    /// Handles a message or request.
    fn publish(&mut self, publish: Publish<'_>) -> Result<Published, Cause> {
        if let Some(request) = parse_iothub_topic(publish.topic) {
            let request = request.map_err(|_| Cause::UnknownTopic(shorten(publish.topic)))?;
            let reply = self.downlink.request(request, publish.payload, self.device);
            return Ok(reply.map_or(Published::Complete, Published::Pending));
        }
        let message = d2c_message::message(publish, self.identity)?;
        if let Some(faults) = &mut self.faults
            && faults.inject_fault(&message, Instant::now())
        {
            return Ok(Published::Fault);
        }
        self.batch.bytes += footprint(&message);
        self.batch.messages.push(message);
        Ok(Published::Complete)
    }
}

fn check_count(filters: &Filters<'_>) -> Result<(), Cause> {
    match filters.clone().count() {
        count if FILTERS_MAX < count => Err(Cause::TooManyFilters(count)),
        _ => Ok(()),
    }
}
