//! `transfer` (OASIS AMQP 1.0 2.7.5).

use bytes::{Bytes, BytesMut};

use super::DeliveryState;
use crate::amqp::codec::{Compound, DecodeError, Decoder, put_composite};
use crate::amqp::limits::TAG_BYTES_MAX;

pub(super) const CODE: u8 = 0x14;

/// The payload follows after this performative.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transfer {
    pub handle: u32,
    /// May be `None` if this is not the first transfer of the delivery.
    pub delivery_id: Option<u32>,
    pub delivery_tag: Option<Bytes>,
    pub message_format: Option<u32>,
    pub settled: Option<bool>,
    pub more: bool,
    pub rcv_settle_mode: Option<u8>,
    pub state: Option<DeliveryState>,
    pub resume: bool,
    pub aborted: bool,
    pub batchable: bool,
}

impl Transfer {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            let transfer = Self {
                handle: fields.mandatory_integer("handle")?,
                delivery_id: fields.unsigned_integer()?,
                delivery_tag: fields.binary()?,
                message_format: fields.unsigned_integer()?,
                settled: fields.boolean()?,
                more: fields.boolean()?.unwrap_or(false),
                rcv_settle_mode: fields.unsigned_integer()?,
                state: fields.field(DeliveryState::decode)?,
                resume: fields.boolean()?.unwrap_or(false),
                aborted: fields.boolean()?.unwrap_or(false),
                batchable: fields.boolean()?.unwrap_or(false),
            };
            match &transfer.delivery_tag {
                Some(tag) if tag.len() > TAG_BYTES_MAX => Err(DecodeError::TooLong("delivery-tag")),
                _ => Ok(transfer),
            }
        })
    }

    /// Writes all eleven fields, because one client expects the payload after the eleventh field.
    pub(in crate::amqp) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.uint(self.handle).uint_or_null(self.delivery_id);
            list.optional(self.delivery_tag.as_deref(), Compound::binary);
            list.uint_or_null(self.message_format);
            list.optional(self.settled, Compound::boolean);
            list.boolean(self.more);
            list.optional(self.rcv_settle_mode, Compound::ubyte);
            list.composite_or_null(self.state.as_ref(), DeliveryState::encode);
            list.boolean(self.resume).boolean(self.aborted).boolean(self.batchable);
        });
    }
}
