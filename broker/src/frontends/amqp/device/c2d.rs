//! Cloud-to-device messages on a link: credit, locks and delivery states (device-protocols.md 3.7, 3.9).

use std::collections::VecDeque;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::c2d::{C2dMessage, Delivery, LockToken, Settlement};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::limits::C2D_QUEUE_MAX;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::SenderSettleMode;
use ironhub_wire::amqp::{
    Attach, Connection, DeliveryState, LinkId, MessageId, Properties, SendError, Symbol, Text,
};

use super::OUTPUT_BYTES_MAX;
use super::inbox::DeviceInbox;
use super::operation::Settle;
use crate::frontends::amqp::long;
use crate::frontends::session::default_c2d_address;
use crate::router::DeviceSession;
use crate::router::request::Push;

/// Messages that the device actor may send before the link has written the previous ones. Each one is locked and held
/// in memory.
const PREFETCH_MAX: u32 = 4;
/// Deliveries that the client has not settled. The locks of older ones have expired, because a queue holds fewer
/// messages than this.
const UNSETTLED_MAX: usize = 2 * C2D_QUEUE_MAX;

/// State of one receiver link.
pub(super) struct C2dLink {
    link: LinkId,
    /// The client requested pre-settled messages, so they are complete as soon as they are sent.
    settled: bool,
    /// Credit that the device actor has not used yet, plus messages that are not written yet.
    prefetched: u32,
    unsettled: VecDeque<(u32, LockToken)>,
    /// Pre-settled messages that were sent while the device actor was busy. They still have to be completed.
    to_complete: Vec<(u32, LockToken)>,
}

impl C2dLink {
    pub(super) fn new(link: LinkId, attach: &Attach) -> Self {
        let settled = attach.snd_settle_mode == Some(SenderSettleMode::Settled);
        let unsettled = VecDeque::new();
        let to_complete = Vec::new();
        Self { link, settled, prefetched: 0, unsettled, to_complete }
    }

    /// Takes the pre-settled messages that the device actor still has to complete.
    pub(super) fn take_to_complete(&mut self) -> impl Iterator<Item = Settle> + use<> {
        let link = self.link;
        std::mem::take(&mut self.to_complete).into_iter().map(move |(delivery, lock)| {
            let how = Settlement::Complete;
            Settle { link, delivery, lock, how, confirm: None, pending: None }
        })
    }

    /// Writes the queued messages as far as credit and output buffer allow, and gives the device actor more credit.
    /// Returns true if the link waits for anything but credit.
    pub(super) fn work(
        &mut self,
        identity: &IdentityId,
        inbox: &DeviceInbox,
        session: &DeviceSession,
        connection: &mut Connection,
    ) -> bool {
        let stuck = self.write(identity, inbox, session, connection);
        let wanted = connection.credit(self.link).min(PREFETCH_MAX);
        if wanted < self.prefetched {
            session.clear_c2d_credit();
            self.prefetched = 0;
        }
        if self.prefetched < wanted {
            session.add_c2d_credit(wanted - self.prefetched);
            self.prefetched = wanted;
        }
        stuck
    }

    fn write(
        &mut self,
        identity: &IdentityId,
        inbox: &DeviceInbox,
        session: &DeviceSession,
        connection: &mut Connection,
    ) -> bool {
        while connection.can_send(self.link) {
            if connection.output_len() >= OUTPUT_BYTES_MAX {
                return true;
            }
            let Some(delivery) = inbox.next_c2d() else { return false };
            // The delivery tag must have 16 bytes, because one SDK parses it as the lock token.
            let tag = Bytes::copy_from_slice(&delivery.lock.0);
            let message = render(&delivery, identity);
            match connection.send(self.link, tag, self.settled, message) {
                Ok(number) => {
                    self.prefetched = self.prefetched.saturating_sub(1);
                    self.on_sent(number, delivery.lock, session, connection);
                }
                Err(SendError::Busy) => {
                    inbox.put_back(Push::C2d(vec![delivery]));
                    return true;
                }
                Err(SendError::NotAttached | SendError::NoCredit) => {
                    inbox.put_back(Push::C2d(vec![delivery]));
                    return false;
                }
            }
        }
        false
    }

    fn on_sent(
        &mut self,
        number: u32,
        lock: LockToken,
        session: &DeviceSession,
        connection: &mut Connection,
    ) {
        if self.settled {
            if let Err(HubError::Busy) = session.settle_c2d(lock, Settlement::Complete) {
                self.to_complete.push((number, lock));
            }
            return;
        }
        if self.unsettled.len() >= UNSETTLED_MAX
            && let Some((oldest, _)) = self.unsettled.pop_front()
        {
            connection.settle_outgoing(self.link, oldest, None);
        }
        self.unsettled.push_back((number, lock));
    }

    /// Returns the lock of a delivery that the client has settled, and forgets it.
    pub(super) fn take_lock(&mut self, delivery: u32) -> Option<LockToken> {
        let at = self.unsettled.iter().position(|(number, _)| *number == delivery)?;
        let (_, lock) = self.unsettled.remove(at)?;
        if self.unsettled.is_empty() {
            self.unsettled = VecDeque::new();
        }
        Some(lock)
    }
}

/// Maps the delivery state to the settlement of the message. A message that is settled without a state is abandoned.
pub(super) fn settlement(state: Option<&DeliveryState>) -> Settlement {
    match state {
        Some(DeliveryState::Accepted) => Settlement::Complete,
        Some(
            DeliveryState::Rejected(_) | DeliveryState::Modified { undeliverable_here: true, .. },
        ) => Settlement::Reject,
        Some(
            DeliveryState::Released
            | DeliveryState::Modified { undeliverable_here: false, .. }
            | DeliveryState::Received { .. }
            | DeliveryState::Other(_),
        )
        | None => Settlement::Abandon,
    }
}

fn render(delivery: &Delivery, identity: &IdentityId) -> Bytes {
    let message = &delivery.message;
    let builder = MessageBuilder::with_capacity(512 + message.body.len())
        .header(true, delivery.delivery_count)
        .message_annotations(|map| {
            map.symbol("iothub-enqueuedtime").timestamp(long(delivery.enqueued.0));
            let count = u8::try_from(delivery.delivery_count).unwrap_or(u8::MAX);
            map.symbol("iothub-deliverycount").ubyte(count);
            map.symbol("x-opt-sequence-number").ulong(delivery.sequence);
            map.symbol("x-opt-lock-token").text(&delivery.lock.to_string());
        })
        .properties(&standard(message, identity));
    let ack = message.ack.property_value();
    let builder = if ack.is_none() && message.properties.is_empty() {
        builder
    } else {
        builder.application_properties(|map| {
            if let Some(ack) = ack {
                map.text("iothub-ack").text(ack);
            }
            for property in &message.properties {
                // Only strings: one SDK drops or fails on other types.
                map.text(&property.name).text(property.value.as_deref().unwrap_or_default());
            }
        })
    };
    builder.data(&message.body).finish()
}

fn standard(message: &C2dMessage, identity: &IdentityId) -> Properties {
    let system = &message.system;
    let to = system.to.clone().unwrap_or_else(|| default_c2d_address(identity));
    Properties {
        message_id: system.message_id.as_deref().map(Text::from).map(MessageId::String),
        user_id: system.user_id.as_deref().map(|id| Bytes::copy_from_slice(id.as_bytes())),
        to: Some(Text::from(to)),
        correlation_id: system.correlation_id.as_deref().map(Text::from).map(MessageId::String),
        content_type: system.content_type.as_deref().map(Symbol::lossy),
        content_encoding: system.content_encoding.as_deref().map(Symbol::lossy),
        absolute_expiry_time: system.absolute_expiry.map(|time| long(time.0)),
        creation_time: system.creation_time.map(|time| long(time.0)),
        ..Properties::default()
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::c2d::{AckMode, C2dProperties};
    use ironhub_domain::event::AppProperty;
    use ironhub_domain::ids::{DeviceId, ModuleId};
    use ironhub_domain::time::UnixMs;
    use ironhub_wire::amqp::{Message, Value};

    use super::*;

    fn delivery() -> Delivery {
        let text = |text: &str| Some(text.to_owned());
        Delivery {
            sequence: 7,
            lock: LockToken([0xab; 16]),
            locked_until: UnixMs(60_000),
            delivery_count: 300,
            sent_before: false,
            enqueued: UnixMs(1_767_323_045_678),
            expires: UnixMs(2_000_000_000_000),
            message: C2dMessage {
                system: C2dProperties {
                    to: None,
                    message_id: text("m"),
                    correlation_id: text("c"),
                    user_id: text("u"),
                    content_type: text("text/plain"),
                    content_encoding: text("utf-8"),
                    creation_time: Some(UnixMs(5)),
                    absolute_expiry: Some(UnixMs(6)),
                },
                ack: AckMode::Full,
                properties: vec![
                    AppProperty { name: "k".into(), value: text("v") },
                    AppProperty { name: "n".into(), value: None },
                ],
                body: Bytes::from_static(b"body"),
            },
        }
    }

    #[test]
    fn message_parts_have_the_correct_amqp_types() {
        let identity = IdentityId::device(DeviceId::new("a#b").unwrap());
        let message = Message::split(&render(&delivery(), &identity)).unwrap();
        let annotations = message.message_annotations().unwrap();
        for (key, value) in [
            ("iothub-enqueuedtime", Value::Timestamp(1_767_323_045_678)),
            ("iothub-deliverycount", Value::Ubyte(255)),
            ("x-opt-sequence-number", Value::Ulong(7)),
            ("x-opt-lock-token", Value::string("abababab-abab-abab-abab-abababababab")),
        ] {
            assert_eq!(annotations.get(key), Some(&value), "{key}");
        }
        let expected = Properties {
            message_id: Some(MessageId::String("m".into())),
            user_id: Some(Bytes::from_static(b"u")),
            to: Some("/devices/a#b/messages/devicebound".into()),
            correlation_id: Some(MessageId::String("c".into())),
            content_type: Some(Symbol::from_static("text/plain")),
            content_encoding: Some(Symbol::from_static("utf-8")),
            absolute_expiry_time: Some(6),
            creation_time: Some(5),
            ..Properties::default()
        };
        assert_eq!(message.properties().unwrap(), expected);
        let keys = message.application_properties().unwrap();
        for (key, value) in [("iothub-ack", "full"), ("k", "v"), ("n", "")] {
            assert_eq!(keys.get(key), Some(&Value::String(value.into())), "{key}");
        }
        assert_eq!(&message.body().bytes().unwrap()[..], b"body");
    }

    #[test]
    fn unset_properties_are_omitted() {
        let identity = IdentityId::module(DeviceId::new("d").unwrap(), ModuleId::new("m").unwrap());
        let bare = Delivery { message: C2dMessage::default(), ..delivery() };
        let message = Message::split(&render(&bare, &identity)).unwrap();
        let to = Some("/devices/d/modules/m/messages/devicebound".into());
        assert_eq!(message.properties().unwrap(), Properties { to, ..Properties::default() });
        assert!(message.application_properties().unwrap().0.is_empty());
        assert!(message.body().bytes().unwrap().is_empty());
    }

    #[test]
    fn delivery_states_map_to_settlements() {
        let modified = |undeliverable_here| DeliveryState::Modified {
            delivery_failed: true,
            undeliverable_here,
            annotations: None,
        };
        for (state, expected) in [
            (Some(DeliveryState::Accepted), Settlement::Complete),
            (Some(DeliveryState::Rejected(None)), Settlement::Reject),
            (Some(DeliveryState::Released), Settlement::Abandon),
            (Some(modified(false)), Settlement::Abandon),
            (Some(modified(true)), Settlement::Reject),
            (None, Settlement::Abandon),
        ] {
            assert_eq!(settlement(state.as_ref()), expected, "{state:?}");
        }
    }
}
