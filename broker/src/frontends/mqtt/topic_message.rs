//! Converts between packets and the messages and subscriptions of free topics.

use ironhub_domain::partition::KeyHash;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::name::{self, NameError};
use ironhub_domain::topics::{
    DropReason, Qos, RetainHandling, Stage, TopicDelivery, TopicMessage, TopicSubscription,
};
use ironhub_wire::mqtt::encode::Outgoing;
use ironhub_wire::mqtt::packet::{AckKind, Delivery, FilterOptions, PacketId, QoS, Version};
use ironhub_wire::mqtt::properties::{Properties, Property, Value};

use super::errors::{Cause, shorten};
use super::write_buffer::WriteBuffer;
use crate::clock;

fn to_qos(qos: QoS) -> Qos {
    match qos {
        QoS::AtMostOnce => Qos::AtMostOnce,
        QoS::AtLeastOnce => Qos::AtLeastOnce,
        QoS::ExactlyOnce => Qos::ExactlyOnce,
    }
}

/// Converts the fields of a PUBLISH or a will.
pub(super) fn read(
    topic: &str,
    payload: &[u8],
    properties: Properties<'_>,
    qos: QoS,
    retain: bool,
    publisher: KeyHash,
) -> Result<TopicMessage, Cause> {
    name::check_topic(topic).map_err(|error| Cause::Name(shorten(topic), error))?;
    let (mut expires, mut expiry_run) = (None, 0);
    for property in properties.iter() {
        match property {
            (Property::MessageExpiry, Value::Number(seconds)) => {
                let Some(now) = clock::topic_time() else { continue };
                // With 0, connected subscribers still get the message.
                expires = Some(RunningMs(now.running.0 + u64::from(seconds.max(1)) * 1000));
                expiry_run = now.run;
            }
            (Property::PayloadFormat, Value::Number(1)) if str::from_utf8(payload).is_err() => {
                return Err(Cause::PayloadFormat);
            }
            (_, Value::Text(text) | Value::Pair(text, _) | Value::Pair(_, text))
                if !name::is_printable(text) =>
            {
                return Err(Cause::Name(
                    shorten(topic),
                    NameError::Malformed("its properties must not contain control characters"),
                ));
            }
            _ => {}
        }
    }
    Ok(TopicMessage {
        topic: topic.into(),
        payload: payload.into(),
        properties: properties.to_forwarded().into(),
        qos: to_qos(qos),
        retain,
        expires,
        expiry_run,
        publisher,
    })
}

pub(super) fn read_subscription(filter: &str, options: FilterOptions) -> TopicSubscription {
    let FilterOptions { qos, no_local, retain_as_published, retain_handling, identifier } = options;
    let retain_handling = match retain_handling {
        0 => RetainHandling::Always,
        1 => RetainHandling::IfNew,
        _ => RetainHandling::Never,
    };
    TopicSubscription {
        filter: filter.into(),
        qos: to_qos(qos),
        no_local,
        retain_as_published,
        retain_handling,
        identifier,
    }
}

/// Writes the deliveries of a connection. Its first topics get aliases.
pub(super) struct DeliveryWriter {
    aliases: Vec<Box<str>>,
    aliases_max: usize,
}

impl DeliveryWriter {
    pub(super) fn new(aliases_max: u16) -> Self {
        Self { aliases: Vec::new(), aliases_max: aliases_max.into() }
    }

    pub(super) fn write(
        &mut self,
        next: &TopicDelivery,
        write_buffer: &mut WriteBuffer,
    ) -> Result<(), DropReason> {
        let delivery = match (PacketId::new(next.packet_id), next.qos) {
            (Some(id), _) if next.stage == Stage::Received => {
                write_buffer.ack(AckKind::Pubrel.of(id));
                return Ok(());
            }
            (Some(id), Qos::ExactlyOnce) => Delivery::ExactlyOnce(id),
            (Some(id), _) => Delivery::AtLeastOnce(id),
            (None, _) => Delivery::AtMostOnce,
        };
        let (message, mut properties) = (&next.message, Vec::new());
        if let Some(left) = clock::time_left(message).map(|left| left.div_ceil(1000)) {
            if left == 0 && next.stage == Stage::New {
                return Err(DropReason::Expired);
            }
            Property::MessageExpiry
                .write(Value::Number(left.try_into().unwrap_or(u32::MAX)), &mut properties);
        }
        for identifier in next.details.iter().flat_map(|details| &details.identifiers) {
            Property::SubscriptionIdentifier.write(Value::Number(*identifier), &mut properties);
        }
        let known = self.aliases.iter().position(|topic| **topic == message.topic);
        let alias =
            Some(known.unwrap_or(self.aliases.len())).filter(|index| *index < self.aliases_max);
        if let Some(index) = alias {
            Property::TopicAlias.write(Value::Number(index as u32 + 1), &mut properties);
        }
        let publish = Outgoing {
            topic: if known.is_some() { "" } else { &message.topic },
            delivery,
            dup: next.stage == Stage::Repeated && delivery != Delivery::AtMostOnce,
            retain: next.retain,
            properties: &properties,
            payload: &message.payload,
        };
        let encoder = write_buffer.encoder();
        encoder
            .publish_start(write_buffer.end(), publish, message.properties.len())
            .map_err(|_| DropReason::TooLarge)?;
        if encoder.version == Version::V5 {
            write_buffer.append_shared(message, |message| &message.properties);
        }
        write_buffer.append_shared(message, |message| &message.payload);
        if alias != known {
            self.aliases.push(message.topic.as_str().into());
        }
        Ok(())
    }
}
