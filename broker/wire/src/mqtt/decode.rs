//! Decodes frames.
//!
//! Rejects everything that MQTT calls a protocol violation, except wildcards in topic names (see
//! [`Publish::topic`]). Does not copy: strings and payloads are slices of the frame.

use super::framer::{Frame, PacketType};
use super::packet::{
    Ack, AckKind, Connect, Delivery, FilterOptions, Packet, PacketId, Publish, QoS, Version, Will,
};
use super::properties::{self, PROPERTIES_MAX, Properties, Property};
use super::reason::ReasonCode;

/// A malformed packet. The connection must close.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("packet ends inside {0}")]
    Truncated(&'static str),
    #[error("packet has {0} bytes after its last field")]
    Trailing(usize),
    /// MQTT 3.1.1 1.5.3.
    #[error("{0} must be UTF-8 without U+0000")]
    Text(&'static str),
    /// MQTT 3.1.1 2.3.1.
    #[error("packet identifier must not be 0")]
    PacketIdZero,
    #[error("QoS must be 0, 1 or 2")]
    QoS3,
    /// MQTT 3.1.1 3.3.1.1.
    #[error("DUP flag must not be set with QoS 0")]
    DupAtQoS0,
    #[error("unknown protocol name")]
    ProtocolName,
    /// MQTT 3.1.1 3.1.2.
    #[error("invalid connect flags {0:#010b}")]
    ConnectFlags(u8),
    /// MQTT 3.1.1 4.7.3.
    #[error("topic or topic filter is empty")]
    EmptyTopic,
    /// MQTT 3.1.1 3.8.3.
    #[error("invalid subscription options {0:#010b}")]
    SubscribeOptions(u8),
    #[error("SUBSCRIBE or UNSUBSCRIBE without a topic filter")]
    NoFilter,
    /// MQTT 5.0 §1.5.5.
    #[error("{0} must have the shortest encoding, of at most four bytes")]
    Number(&'static str),
    #[error("property {0:#04x} is not valid in this packet")]
    Property(u8),
    #[error("property {0:?} is repeated or has an invalid value")]
    PropertyValue(Property),
    #[error("packet has more than {PROPERTIES_MAX} properties")]
    TooManyProperties,
    #[error("reason code {0:#04x} is not valid in this packet")]
    ReasonCode(u8),
}

impl DecodeError {
    /// MQTT 5.0 §4.13.
    pub fn code(self) -> ReasonCode {
        match self {
            Self::PacketIdZero
            | Self::EmptyTopic
            | Self::NoFilter
            | Self::PropertyValue(_)
            | Self::ReasonCode(_) => ReasonCode::PROTOCOL_ERROR,
            Self::TooManyProperties => ReasonCode::TOO_LARGE,
            _ => ReasonCode::MALFORMED,
        }
    }
}

/// The reason codes of acknowledgements (MQTT 5.0 §2.4).
const PUBACK_CODES: &[u8] = &[0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99];
const PUBREL_CODES: &[u8] = &[0x00, 0x92];

/// `version` is that of the connection. A CONNECT names its own.
pub fn decode(frame: &Frame, version: Version) -> Result<Packet<'_>, DecodeError> {
    let input = Input(&frame.body);
    match frame.kind {
        PacketType::Connect => connect(frame),
        PacketType::Publish => publish(frame, version).map(Packet::Publish),
        PacketType::Puback => ack(AckKind::Puback, PUBACK_CODES, input, version),
        PacketType::Pubrec => ack(AckKind::Pubrec, PUBACK_CODES, input, version),
        PacketType::Pubrel => ack(AckKind::Pubrel, PUBREL_CODES, input, version),
        PacketType::Pubcomp => ack(AckKind::Pubcomp, PUBREL_CODES, input, version),
        PacketType::Subscribe => {
            filters(input, version, true).map(|(id, filters)| Packet::Subscribe { id, filters })
        }
        PacketType::Unsubscribe => {
            filters(input, version, false).map(|(id, filters)| Packet::Unsubscribe { id, filters })
        }
        PacketType::Pingreq => input.end().map(|()| Packet::Pingreq),
        PacketType::Disconnect => {
            let (code, properties) = input.reason(version, properties::IN_DISCONNECT)?;
            Ok(Packet::Disconnect {
                code,
                session_expiry: properties.number(Property::SessionExpiry),
            })
        }
    }
}

/// The version in which to answer the first packet, even if it is malformed.
pub fn claimed_version(frame: &Frame) -> Version {
    if frame.kind == PacketType::Connect && frame.body.starts_with(b"\0\x04MQTT\x05") {
        Version::V5
    } else {
        Version::V311
    }
}

fn ack(
    kind: AckKind,
    codes: &[u8],
    mut input: Input<'_>,
    version: Version,
) -> Result<Packet<'static>, DecodeError> {
    let id = input.packet_id()?;
    let (code, _) = input.reason(version, properties::IN_ACK)?;
    if !codes.contains(&code.0) {
        return Err(DecodeError::ReasonCode(code.0));
    }
    Ok(Packet::Ack(Ack { kind, id, code }))
}

pub(super) fn publish(frame: &Frame, version: Version) -> Result<Publish<'_>, DecodeError> {
    let mut input = Input(&frame.body);
    let dup = frame.flags & 0x08 != 0;
    let retain = frame.flags & 0x01 != 0;
    let qos = QoS::from_bits((frame.flags >> 1) & 3).ok_or(DecodeError::QoS3)?;
    let topic = input.text("topic")?;
    let delivery = match qos {
        QoS::AtMostOnce if dup => return Err(DecodeError::DupAtQoS0),
        QoS::AtMostOnce => Delivery::AtMostOnce,
        QoS::AtLeastOnce => Delivery::AtLeastOnce(input.packet_id()?),
        QoS::ExactlyOnce => Delivery::ExactlyOnce(input.packet_id()?),
    };
    let properties = input.properties(version, properties::IN_PUBLISH)?;
    if topic.is_empty() && properties.get(Property::TopicAlias).is_none() {
        return Err(DecodeError::EmptyTopic);
    }
    let payload = frame.body.slice(frame.body.len() - input.0.len()..);
    Ok(Publish { dup, retain, delivery, properties, topic, payload })
}

const USERNAME: u8 = 0x80;
const PASSWORD: u8 = 0x40;
const WILL_RETAIN: u8 = 0x20;
const WILL_QOS: u8 = 0x18;
const WILL: u8 = 0x04;
const CLEAN_SESSION: u8 = 0x02;
const RESERVED: u8 = 0x01;

fn connect(frame: &Frame) -> Result<Packet<'_>, DecodeError> {
    let mut input = Input(&frame.body);
    let name = input.text("protocol name")?;
    let level = input.u8("protocol level")?;
    match (name, level) {
        ("MQTT", 4 | 5) => connect_fields(input, frame).map(Packet::Connect),
        ("MQIsdp", 3) => {
            Ok(connect_fields(input, frame)
                .map_or(Packet::UnsupportedVersion(3), Packet::ConnectV31))
        }
        ("MQTT" | "MQIsdp", other) => Ok(Packet::UnsupportedVersion(other)),
        _ => Err(DecodeError::ProtocolName),
    }
}

/// Reads the fields after the protocol level, which are the same in MQTT 3.1 and 3.1.1.
fn connect_fields<'a>(mut input: Input<'a>, frame: &'a Frame) -> Result<Connect<'a>, DecodeError> {
    let version = claimed_version(frame);
    let flags = input.u8("connect flags")?;
    let will_flags_without_will = flags & WILL == 0 && flags & (WILL_QOS | WILL_RETAIN) != 0;
    let password_without_username =
        flags & USERNAME == 0 && flags & PASSWORD != 0 && version == Version::V311;
    if flags & RESERVED != 0 || will_flags_without_will || password_without_username {
        return Err(DecodeError::ConnectFlags(flags));
    }
    let will_qos = QoS::from_bits((flags & WILL_QOS) >> 3).ok_or(DecodeError::QoS3)?;
    let keep_alive = input.u16("keep alive")?;
    let properties = input.properties(version, properties::IN_CONNECT)?;
    if properties.get(Property::AuthenticationData).is_some()
        && properties.get(Property::AuthenticationMethod).is_none()
    {
        return Err(DecodeError::PropertyValue(Property::AuthenticationData));
    }
    let client_id = input.text("client id")?;
    let will = if flags & WILL != 0 {
        let properties = input.properties(version, properties::IN_WILL)?;
        let topic = input.topic("will topic")?;
        let payload = frame.body.slice_ref(input.bytes("will message")?);
        Some(Will { properties, topic, payload, qos: will_qos, retain: flags & WILL_RETAIN != 0 })
    } else {
        None
    };
    let username = (flags & USERNAME != 0).then(|| input.text("user name")).transpose()?;
    let password = (flags & PASSWORD != 0).then(|| input.bytes("password")).transpose()?;
    input.end()?;
    let clean_session = flags & CLEAN_SESSION != 0;
    Ok(Connect {
        version,
        properties,
        clean_session,
        keep_alive,
        client_id,
        will,
        username,
        password,
    })
}

/// Checks all filters, so that the iterator [`Filters`] cannot fail.
fn filters(
    mut input: Input<'_>,
    version: Version,
    has_options: bool,
) -> Result<(PacketId, Filters<'_>), DecodeError> {
    let id = input.packet_id()?;
    let properties = input.properties(
        version,
        if has_options { properties::IN_SUBSCRIBE } else { properties::IN_UNSUBSCRIBE },
    )?;
    if input.0.is_empty() {
        return Err(DecodeError::NoFilter);
    }
    let filters = Filters {
        input,
        version,
        has_options,
        identifier: properties.number(Property::SubscriptionIdentifier),
    };
    let mut rest = filters.clone();
    while !rest.input.0.is_empty() {
        rest.read()?;
    }
    Ok((id, filters))
}

/// Iterates over the valid topic filters of a SUBSCRIBE or UNSUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filters<'a> {
    input: Input<'a>,
    version: Version,
    has_options: bool,
    identifier: Option<u32>,
}

impl<'a> Filters<'a> {
    fn read(&mut self) -> Result<(&'a str, FilterOptions), DecodeError> {
        let filter = self.input.topic("topic filter")?;
        let bits = if self.has_options { self.input.u8("subscription options")? } else { 0 };
        if bits >= if self.version == Version::V5 { 0x30 } else { 0x04 } {
            return Err(DecodeError::SubscribeOptions(bits));
        }
        let qos = QoS::from_bits(bits & 3).ok_or(DecodeError::QoS3)?;
        let options = FilterOptions {
            qos,
            no_local: bits & 4 != 0,
            retain_as_published: bits & 8 != 0,
            retain_handling: bits >> 4,
            identifier: self.identifier,
        };
        Ok((filter, options))
    }
}

impl<'a> Iterator for Filters<'a> {
    type Item = (&'a str, FilterOptions);

    fn next(&mut self) -> Option<Self::Item> {
        self.read().ok()
    }
}

/// The bytes of a packet that are not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn take(
        &mut self,
        count: usize,
        field: &'static str,
    ) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(DecodeError::Truncated(field))?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        Ok(self.take(1, field)?[0])
    }

    fn u16(&mut self, field: &'static str) -> Result<u16, DecodeError> {
        let bytes = self.take(2, field)?;
        Ok(u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    pub(super) fn packet_id(&mut self) -> Result<PacketId, DecodeError> {
        PacketId::new(self.u16("packet identifier")?).ok_or(DecodeError::PacketIdZero)
    }

    pub(super) fn bytes(&mut self, field: &'static str) -> Result<&'a [u8], DecodeError> {
        let count = self.u16(field)?;
        self.take(usize::from(count), field)
    }

    pub(super) fn text(&mut self, field: &'static str) -> Result<&'a str, DecodeError> {
        let bytes = self.bytes(field)?;
        if bytes.contains(&0) {
            return Err(DecodeError::Text(field));
        }
        std::str::from_utf8(bytes).map_err(|_| DecodeError::Text(field))
    }

    fn topic(&mut self, field: &'static str) -> Result<&'a str, DecodeError> {
        match self.text(field)? {
            "" => Err(DecodeError::EmptyTopic),
            topic => Ok(topic),
        }
    }

    pub(super) fn variable_number(&mut self, field: &'static str) -> Result<u32, DecodeError> {
        let mut number = 0;
        for at in 0..4 {
            let byte = self.u8(field)?;
            number |= u32::from(byte & 0x7f) << (7 * at);
            match byte {
                0 if at > 0 => break,
                ..0x80 => return Ok(number),
                _ => {}
            }
        }
        Err(DecodeError::Number(field))
    }

    #[inline]
    fn properties(
        &mut self,
        version: Version,
        valid: &'static [Property],
    ) -> Result<Properties<'a>, DecodeError> {
        if version == Version::V5 {
            Properties::decode(self, valid)
        } else {
            Ok(Properties::default())
        }
    }

    /// Reads the end of a packet: a reason code and properties, which are both optional.
    fn reason(
        mut self,
        version: Version,
        valid: &'static [Property],
    ) -> Result<(ReasonCode, Properties<'a>), DecodeError> {
        let code =
            if version == Version::V311 || self.0.is_empty() { 0 } else { self.u8("reason code")? };
        let properties = if self.0.is_empty() {
            Properties::default()
        } else {
            self.properties(version, valid)?
        };
        self.end()?;
        Ok((ReasonCode(code), properties))
    }

    pub(super) fn end(&self) -> Result<(), DecodeError> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(DecodeError::Trailing(left)),
        }
    }
}
