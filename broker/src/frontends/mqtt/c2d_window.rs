//! Sends cloud-to-device messages and tracks those without a PUBACK (device-protocols.md 2.10).

use ironhub_domain::c2d::{Delivery as Locked, LockToken};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::C2D_SHORT_NUMBERS;
use ironhub_domain::time::UnixMs;
use ironhub_wire::mqtt::device_topic::C2dTopic;
use ironhub_wire::mqtt::encode::Outgoing;
use ironhub_wire::mqtt::packet::{Delivery, PacketId, QoS};
use tokio::time::Instant;

use super::write_buffer::WriteBuffer;

/// Maximum number of messages that were sent and are still in the queue (device-protocols.md 2.3).
///
/// A message leaves the window when its completion is stored, not at its PUBACK. Otherwise deliveries would outrun the
/// completions, and messages that the device has acknowledged would fill its queue.
pub(super) const WINDOW: u32 = 16;

struct Sent {
    id: PacketId,
    sequence: u64,
    attempt: Attempt,
}

/// A delivery that waits for its PUBACK.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) lock: LockToken,
    pub(super) sent: Instant,
}

/// Messages that were sent with QoS 1 and are not acknowledged. Uses no memory while it is empty.
#[derive(Default)]
pub(super) struct C2dWindow {
    sent: Vec<Sent>,
    /// Messages of free topics have used up the Receive Maximum.
    postponed: Box<[Locked]>,
    /// Number of messages that need no PUBACK any more, but whose settlement is not stored yet.
    settling: u32,
    /// Whether the device actor has received its initial credit. Each settlement returns credit.
    pub(super) opened: bool,
}

/// The next step after a message was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// Wait for the PUBACK.
    AwaitsPuback,
    /// QoS 0: the message is complete.
    Complete,
    /// The properties do not fit into an MQTT topic, or the packet exceeds the maximum of the client.
    TooLarge,
}

impl C2dWindow {
    /// Writes a message. The packet id depends only on the message, so it stays the same on the next connection of the
    /// session. On the same connection a message is not sent again, even if its lock was renewed (MQTT 3.1.1 4.4): a
    /// device may sleep for many minutes before it acknowledges.
    pub(super) fn write(
        &mut self,
        message: &Locked,
        identity: &IdentityId,
        (qos, properties): (QoS, Vec<u8>),
        write_buffer: &mut WriteBuffer,
    ) -> WriteOutcome {
        if let Some(sent) = self.sent.iter_mut().find(|sent| sent.sequence == message.sequence) {
            sent.attempt.lock = message.lock;
            return WriteOutcome::AwaitsPuback;
        }
        let topic = topic(message, identity);
        let delivery = match qos {
            QoS::AtMostOnce => Delivery::AtMostOnce,
            QoS::AtLeastOnce | QoS::ExactlyOnce => match packet_id(message.sequence) {
                Some(id) => Delivery::AtLeastOnce(id),
                None => return WriteOutcome::TooLarge,
            },
        };
        let body = &message.message.body;
        let dup = message.sent_before && delivery != Delivery::AtMostOnce;
        if let Err(error) = write_buffer.publish(Outgoing {
            dup,
            properties: &properties,
            ..Outgoing::new(&topic, delivery, body)
        }) {
            tracing::debug!(%error, "cloud-to-device message too large for MQTT");
            return WriteOutcome::TooLarge;
        }

        match delivery {
            Delivery::AtLeastOnce(id) => {
                let sequence = message.sequence;
                let attempt = Attempt { lock: message.lock, sent: Instant::now() };
                self.sent.push(Sent { id, sequence, attempt });
                WriteOutcome::AwaitsPuback
            }
            Delivery::AtMostOnce | Delivery::ExactlyOnce(_) => WriteOutcome::Complete,
        }
    }

    pub(super) fn unacknowledged(&self) -> usize {
        self.sent.len()
    }

    /// Returns the message if it may be written while at most `window` are unacknowledged, and otherwise keeps it.
    pub(super) fn admit(&mut self, message: Locked, window: usize) -> Option<Locked> {
        if self.sent.len() < window
            || self.sent.iter().any(|sent| sent.sequence == message.sequence)
        {
            return Some(message);
        }
        match self.postponed.iter_mut().find(|known| known.sequence == message.sequence) {
            Some(known) => *known = message,
            None => {
                self.postponed =
                    std::mem::take(&mut self.postponed).into_iter().chain([message]).collect()
            }
        }
        None
    }

    #[inline]
    pub(super) fn take_postponed(&mut self, window: usize) -> Option<Locked> {
        if self.postponed.is_empty() || self.sent.len() >= window {
            return None;
        }
        let mut all = std::mem::take(&mut self.postponed).into_iter();
        let first = all.next();
        self.postponed = all.collect();
        first
    }

    /// Handles a PUBACK. PUBACKs may arrive in any order, and unknown ones are ignored.
    pub(super) fn acknowledge(&mut self, id: PacketId) -> Option<Attempt> {
        let at = self.sent.iter().position(|sent| sent.id == id)?;
        let Sent { attempt, .. } = self.sent.remove(at);
        if self.sent.is_empty() {
            self.sent = Vec::new();
        }
        Some(attempt)
    }

    pub(super) fn begin_settlement(&mut self) {
        self.settling += 1;
    }

    /// Returns the credit for these settlements. Those from before an UNSUBSCRIBE have none, because a new window starts full.
    pub(super) fn end_settlements(&mut self, count: u32) -> u32 {
        let credit = count.min(self.settling);
        self.settling -= credit;
        credit
    }
}

/// The packet id of a message, from 1 to 0x7fff. It is unique among the messages in the queue.
fn packet_id(sequence: u64) -> Option<PacketId> {
    let short = sequence.wrapping_sub(1) % C2D_SHORT_NUMBERS + 1;
    PacketId::new(u16::try_from(short).ok()?)
}

fn topic(delivery: &Locked, identity: &IdentityId) -> String {
    let message = &delivery.message;
    let system = &delivery.message.system;
    let mut topic =
        C2dTopic::new(identity.device.as_str(), identity.module_name(), system.to.as_deref());
    let expires = UnixMs::iso8601(delivery.expires);
    let created = system.creation_time.map(UnixMs::iso8601);
    topic
        .system("$.mid", system.message_id.as_deref())
        .system("$.cid", system.correlation_id.as_deref())
        .system("$.uid", system.user_id.as_deref())
        .system("$.exp", system.absolute_expiry.map(|_| &*expires))
        .system("$.ct", system.content_type.as_deref())
        .system("$.ce", system.content_encoding.as_deref())
        .system("$.ctime", created.as_deref());
    topic.system("iothub-ack", message.ack.property_value());
    for property in &message.properties {
        topic.pair(&property.name, property.value.as_deref());
    }
    topic.finish()
}

#[cfg(test)]
mod tests {
    use ironhub_domain::c2d::{AckMode, C2dMessage, C2dProperties};
    use ironhub_domain::event::AppProperty;
    use ironhub_domain::ids::DeviceId;

    use super::*;

    fn identity() -> IdentityId {
        IdentityId { device: DeviceId::new("d").unwrap(), module: None }
    }

    fn locked(sequence: u64, lock: u8) -> Locked {
        Locked {
            sequence,
            lock: LockToken([lock; 16]),
            locked_until: UnixMs(9),
            delivery_count: 0,
            sent_before: false,
            enqueued: UnixMs(1),
            expires: UnixMs(1_767_323_045_678),
            message: C2dMessage { body: "hi".into(), ..C2dMessage::default() },
        }
    }

    /// Returns the packet id and DUP flag of the written packet.
    fn sent(c2d_window: &mut C2dWindow, message: &Locked) -> (u16, bool) {
        let mut write_buffer = WriteBuffer::default();
        assert_eq!(
            c2d_window.write(
                message,
                &identity(),
                (QoS::AtLeastOnce, Vec::new()),
                &mut write_buffer
            ),
            WriteOutcome::AwaitsPuback
        );
        let packet = write_buffer.end().clone();
        let id = u16::from_be_bytes([packet[packet.len() - 4], packet[packet.len() - 3]]);
        write_buffer.end().clear();
        (id, packet[0] & 8 != 0)
    }

    #[test]
    fn accepts_pubacks_in_any_order() {
        let mut c2d_window = C2dWindow::default();
        let ids: Vec<_> = (1..=3).map(|n| sent(&mut c2d_window, &locked(n, n as u8)).0).collect();
        assert_eq!(ids, [1, 2, 3]);
        let ack = |c2d_window: &mut C2dWindow, id| {
            c2d_window.acknowledge(PacketId::new(id).unwrap()).map(|attempt| attempt.lock.0[0])
        };
        assert_eq!(ack(&mut c2d_window, 2), Some(2));
        assert_eq!(ack(&mut c2d_window, 2), None, "once");
        assert_eq!(ack(&mut c2d_window, 1), Some(1));
        for (sequence, id) in [(0x7fff, 0x7fff), (0x8000, 1), (0x7fff * 9 + 2, 2)] {
            assert_eq!(sent(&mut c2d_window, &locked(sequence, 4)), (id, false));
        }
    }

    #[test]
    fn messages_of_an_earlier_connection_have_dup_and_the_same_id() {
        let first = locked(7, 1);
        assert_eq!(sent(&mut C2dWindow::default(), &first), (7, false));
        let again = Locked { sent_before: true, ..locked(7, 2) };
        assert_eq!(sent(&mut C2dWindow::default(), &again), (7, true));
        let mut write_buffer = WriteBuffer::default();
        C2dWindow::default().write(
            &again,
            &identity(),
            (QoS::AtMostOnce, Vec::new()),
            &mut write_buffer,
        );
        assert_eq!(write_buffer.end()[0], 0x30, "DUP is 0 at QoS 0 (MQTT 3.1.1 3.3.1.1)");
    }

    #[test]
    fn messages_are_sent_once_on_a_connection() {
        let mut c2d_window = C2dWindow::default();
        assert_eq!(sent(&mut c2d_window, &locked(7, 1)), (7, false));
        let mut write_buffer = WriteBuffer::default();
        let outcome = c2d_window.write(
            &locked(7, 2),
            &identity(),
            (QoS::AtLeastOnce, Vec::new()),
            &mut write_buffer,
        );
        assert_eq!(outcome, WriteOutcome::AwaitsPuback);
        assert!(write_buffer.end().is_empty());
        let ack = c2d_window.acknowledge(PacketId::new(7).unwrap());
        assert_eq!(ack.map(|attempt| attempt.lock), Some(LockToken([2; 16])));
        assert_eq!(c2d_window.sent.capacity(), 0, "an idle connection uses no memory");
    }

    #[test]
    fn properties_have_the_order_that_sdks_need() {
        let mut message = locked(1, 1);
        message.message = C2dMessage {
            system: C2dProperties {
                message_id: Some("m1".into()),
                content_type: Some("application/json".into()),
                absolute_expiry: Some(UnixMs(1_767_323_045_678)),
                ..C2dProperties::default()
            },
            ack: AckMode::Full,
            properties: vec![AppProperty { name: "k".into(), value: Some("v=1".into()) }],
            body: "x".into(),
        };
        assert_eq!(
            topic(&message, &identity()),
            "devices/d/messages/devicebound/%24.to=%2Fdevices%2Fd%2Fmessages%2Fdevicebound&%24.mid=m1\
             &%24.exp=2026-01-02T03%3A04%3A05.678Z&%24.ct=application%2Fjson&iothub-ack=full&k=v%3D1"
        );
    }

    #[test]
    fn qos_0_is_complete_and_long_topics_are_too_large() {
        let mut c2d_window = C2dWindow::default();
        let mut write_buffer = WriteBuffer::default();
        let mut message = locked(1, 1);
        let mut write = |message: &Locked, qos| {
            c2d_window.write(message, &identity(), (qos, Vec::new()), &mut write_buffer)
        };
        assert_eq!(write(&message, QoS::AtMostOnce), WriteOutcome::Complete);
        let value = Some("/".repeat(30_000));
        message.message.properties = vec![AppProperty { name: "k".into(), value }];
        assert_eq!(write(&message, QoS::AtLeastOnce), WriteOutcome::TooLarge);
        assert!(c2d_window.sent.is_empty());
    }
}
