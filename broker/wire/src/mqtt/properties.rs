//! The properties of MQTT 5.0 §2.2.2.

use bytes::BufMut;

use super::decode::{DecodeError, Input};
use super::encode::remaining_length;

/// In one packet. Each lookup reads them all.
pub const PROPERTIES_MAX: usize = 1024;

/// The properties that a client may send, and those that the hub sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    PayloadFormat = 0x01,
    MessageExpiry = 0x02,
    ContentType = 0x03,
    ResponseTopic = 0x08,
    CorrelationData = 0x09,
    SubscriptionIdentifier = 0x0b,
    SessionExpiry = 0x11,
    AssignedClientId = 0x12,
    ServerKeepAlive = 0x13,
    AuthenticationMethod = 0x15,
    AuthenticationData = 0x16,
    RequestProblemInformation = 0x17,
    WillDelay = 0x18,
    RequestResponseInformation = 0x19,
    ServerReference = 0x1c,
    ReasonString = 0x1f,
    ReceiveMaximum = 0x21,
    TopicAliasMaximum = 0x22,
    TopicAlias = 0x23,
    MaximumQos = 0x24,
    User = 0x26,
    MaximumPacketSize = 0x27,
}

use Property::*;

/// The properties that are valid in each packet of a client.
pub(super) const IN_CONNECT: &[Property] = &[
    SessionExpiry,
    AuthenticationMethod,
    AuthenticationData,
    RequestProblemInformation,
    RequestResponseInformation,
    ReceiveMaximum,
    TopicAliasMaximum,
    User,
    MaximumPacketSize,
];
pub(super) const IN_WILL: &[Property] =
    &[PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData, WillDelay, User];
pub(super) const IN_PUBLISH: &[Property] =
    &[PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData, TopicAlias, User];
pub(super) const IN_ACK: &[Property] = &[ReasonString, User];
pub(super) const IN_SUBSCRIBE: &[Property] = &[SubscriptionIdentifier, User];
pub(super) const IN_UNSUBSCRIBE: &[Property] = &[User];
pub(super) const IN_DISCONNECT: &[Property] = &[SessionExpiry, ServerReference, ReasonString, User];
/// Subscribers get these unchanged (§3.3.2.3).
const FORWARDED: &[Property] = &[PayloadFormat, ContentType, ResponseTopic, CorrelationData, User];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Number(u32),
    Text(&'a str),
    Binary(&'a [u8]),
    Pair(&'a str, &'a str),
}

enum Encoding {
    /// With this number of bytes.
    Number(usize),
    VariableNumber,
    Text,
    Binary,
    Pair,
}

impl Property {
    fn encoding(self) -> Encoding {
        match self {
            PayloadFormat | RequestProblemInformation | RequestResponseInformation | MaximumQos => {
                Encoding::Number(1)
            }
            ServerKeepAlive | ReceiveMaximum | TopicAliasMaximum | TopicAlias => {
                Encoding::Number(2)
            }
            MessageExpiry | SessionExpiry | WillDelay | MaximumPacketSize => Encoding::Number(4),
            SubscriptionIdentifier => Encoding::VariableNumber,
            ContentType | ResponseTopic | AssignedClientId | AuthenticationMethod
            | ServerReference | ReasonString => Encoding::Text,
            CorrelationData | AuthenticationData => Encoding::Binary,
            User => Encoding::Pair,
        }
    }

    fn permits(self, value: Value<'_>) -> bool {
        match (self, value) {
            (
                PayloadFormat | RequestProblemInformation | RequestResponseInformation,
                Value::Number(flag),
            ) => flag <= 1,
            (
                ReceiveMaximum | MaximumPacketSize | SubscriptionIdentifier,
                Value::Number(number),
            ) => number > 0,
            (ResponseTopic, Value::Text(topic)) => !topic.is_empty() && !topic.contains(['+', '#']),
            _ => true,
        }
    }

    /// `value` must have the type of the property, and fit it.
    pub fn write(self, value: Value<'_>, out: &mut Vec<u8>) {
        out.push(self as u8);
        match (value, self.encoding()) {
            (Value::Number(number), Encoding::Number(bytes)) => out.put_uint(number.into(), bytes),
            (Value::Number(number), _) => remaining_length(out, number as usize),
            (Value::Text(text), _) => write_binary(text.as_bytes(), out),
            (Value::Binary(bytes), _) => write_binary(bytes, out),
            (Value::Pair(name, value), _) => {
                [name, value].into_iter().for_each(|text| write_binary(text.as_bytes(), out))
            }
        }
    }
}

fn write_binary(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u16(bytes.len() as u16);
    out.put_slice(bytes);
}

/// Valid properties. Packets of MQTT 3.1.1 have none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a> {
    encoded: &'a [u8],
    valid: &'static [Property],
}

impl<'a> Properties<'a> {
    pub(super) fn decode(
        input: &mut Input<'a>,
        valid: &'static [Property],
    ) -> Result<Self, DecodeError> {
        let length = input.variable_number("property length")?;
        let properties = Self { encoded: input.take(length as usize, "properties")?, valid };
        let (mut rest, mut seen) = (properties, 0_u64);
        for _ in 0..=PROPERTIES_MAX {
            if rest.is_empty() {
                return Ok(properties);
            }
            let (property, value) = rest.read()?;
            if property != User && seen & 1 << property as u8 != 0 || !property.permits(value) {
                return Err(DecodeError::PropertyValue(property));
            }
            seen |= 1 << property as u8;
        }
        Err(DecodeError::TooManyProperties)
    }

    fn read(&mut self) -> Result<(Property, Value<'a>), DecodeError> {
        const FIELD: &str = "property";
        let mut input = Input(self.encoded);
        let id = input.u8(FIELD)?;
        let property = *self
            .valid
            .iter()
            .find(|property| **property as u8 == id)
            .ok_or(DecodeError::Property(id))?;
        let value = match property.encoding() {
            Encoding::Number(bytes) => Value::Number(
                input
                    .take(bytes, FIELD)?
                    .iter()
                    .fold(0, |number, byte| number << 8 | u32::from(*byte)),
            ),
            Encoding::VariableNumber => Value::Number(input.variable_number(FIELD)?),
            Encoding::Text => Value::Text(input.text(FIELD)?),
            Encoding::Binary => Value::Binary(input.bytes(FIELD)?),
            Encoding::Pair => Value::Pair(input.text(FIELD)?, input.text(FIELD)?),
        };
        self.encoded = input.0;
        Ok((property, value))
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.encoded.is_empty()
    }

    pub fn iter(mut self) -> impl Iterator<Item = (Property, Value<'a>)> {
        std::iter::from_fn(move || if self.is_empty() { None } else { self.read().ok() })
    }

    pub fn get(self, wanted: Property) -> Option<Value<'a>> {
        self.iter().find_map(|(property, value)| (property == wanted).then_some(value))
    }

    pub fn number(self, wanted: Property) -> Option<u32> {
        if let Some(Value::Number(number)) = self.get(wanted) { Some(number) } else { None }
    }

    /// Encodes the properties of a message that its subscribers get.
    pub fn to_forwarded(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.encoded.len());
        self.iter()
            .filter(|(property, _)| FORWARDED.contains(property))
            .for_each(|(property, value)| property.write(value, &mut out));
        out
    }

    /// Reads the result of [`Self::to_forwarded`].
    pub fn from_forwarded(encoded: &'a [u8]) -> Self {
        Self { encoded, valid: FORWARDED }
    }
}
