//! Delivery states (OASIS AMQP 1.0 3.4).

use bytes::BytesMut;

use super::Error;
use crate::amqp::codec::{
    DecodeError, Decoder, Described, Map, Value, put_composite, put_descriptor, put_value,
};

const RECEIVED: u8 = 0x23;
const ACCEPTED: u8 = 0x24;
const REJECTED: u8 = 0x25;
const RELEASED: u8 = 0x26;
const MODIFIED: u8 = 0x27;

#[derive(Clone, Debug, PartialEq)]
pub enum DeliveryState {
    /// The position up to which the message has arrived. The only standard state that is not an outcome.
    Received {
        section_number: u32,
        /// In bytes.
        section_offset: u64,
    },
    Accepted,
    Rejected(Option<Box<Error>>),
    /// The message was not processed and may be delivered again.
    Released,
    /// Like `Released`, but the message is modified before it is delivered again.
    Modified {
        /// Counts as a failed delivery attempt.
        delivery_failed: bool,
        /// Must not be delivered to this link again.
        undeliverable_here: bool,
        /// Annotations to merge into the message.
        annotations: Option<Map>,
    },
    /// A state of an extension, for example of transactions.
    Other(Box<Described>),
}

impl DeliveryState {
    pub fn rejection(error: Error) -> Self {
        Self::Rejected(Some(Box::new(error)))
    }

    /// Whether this is a final state.
    pub fn is_outcome(&self) -> bool {
        !matches!(self, Self::Received { .. } | Self::Other(_))
    }

    /// Removes the maps that a peer can add to a state. One frame can report the state of thousands of deliveries, and
    /// the state is copied for each of them. Returns `None` for a state of an extension.
    pub(in crate::amqp) fn without_details(self) -> Option<Self> {
        match self {
            Self::Rejected(error) => Some(Self::Rejected(error.map(|mut error| {
                error.info = None;
                error
            }))),
            Self::Modified { delivery_failed, undeliverable_here, .. } => {
                Some(Self::Modified { delivery_failed, undeliverable_here, annotations: None })
            }
            Self::Other(_) => None,
            state @ (Self::Received { .. } | Self::Accepted | Self::Released) => Some(state),
        }
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let code = decoder.descriptor(code_of_name)?;
        Ok(match u8::try_from(code) {
            Ok(RECEIVED) => decoder.list(|fields| {
                Ok(Self::Received {
                    section_number: fields.unsigned_integer()?.unwrap_or(0),
                    section_offset: fields.unsigned_integer()?.unwrap_or(0),
                })
            })?,
            Ok(ACCEPTED) => decoder.list(|_| Ok(Self::Accepted))?,
            Ok(REJECTED) => decoder
                .list(|fields| Ok(Self::Rejected(fields.field(Error::decode)?.map(Box::new))))?,
            Ok(RELEASED) => decoder.list(|_| Ok(Self::Released))?,
            Ok(MODIFIED) => decoder.list(|fields| {
                Ok(Self::Modified {
                    delivery_failed: fields.boolean()?.unwrap_or(false),
                    undeliverable_here: fields.boolean()?.unwrap_or(false),
                    annotations: fields.map()?,
                })
            })?,
            _ => {
                let descriptor = Value::Ulong(code);
                let value = decoder.value()?;
                Self::Other(Box::new(Described { descriptor, value }))
            }
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Received { section_number, section_offset } => {
                put_composite(out, RECEIVED, |list| {
                    list.uint(*section_number).ulong(*section_offset);
                })
            }
            Self::Accepted => put_empty_composite(out, ACCEPTED),
            Self::Rejected(error) => put_composite(out, REJECTED, |list| {
                list.composite_or_null(error.as_deref(), Error::encode);
            }),
            Self::Released => put_empty_composite(out, RELEASED),
            Self::Modified { delivery_failed, undeliverable_here, annotations } => {
                put_composite(out, MODIFIED, |list| {
                    list.boolean(*delivery_failed)
                        .boolean(*undeliverable_here)
                        .map_or_null(annotations.as_ref());
                });
            }
            Self::Other(described) => put_value(out, &Value::Described(described.clone())),
        }
    }
}

/// Writes a list0, which is safe inside a frame (service-protocols.md 3.1).
fn put_empty_composite(out: &mut BytesMut, code: u8) {
    put_descriptor(out, code);
    out.extend_from_slice(&[0x45]);
}

fn code_of_name(name: &str) -> Option<u64> {
    let code = match name {
        "amqp:received:list" => RECEIVED,
        "amqp:accepted:list" => ACCEPTED,
        "amqp:rejected:list" => REJECTED,
        "amqp:released:list" => RELEASED,
        "amqp:modified:list" => MODIFIED,
        // A state of an extension.
        _ => 0,
    };
    Some(code.into())
}
