//! `disposition` (OASIS AMQP 1.0 2.7.6).

use bytes::BytesMut;

use super::{DeliveryState, Role};
use crate::amqp::codec::{DecodeError, Decoder, put_composite};

pub(super) const CODE: u8 = 0x15;

/// Reports the state of the deliveries from `first` to `last`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Disposition {
    /// The role of the peer that sends this frame.
    pub role: Role,
    pub first: u32,
    /// `None` means the same as `first`.
    pub last: Option<u32>,
    pub settled: bool,
    pub state: Option<DeliveryState>,
    pub batchable: bool,
}

impl Disposition {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            Ok(Self {
                role: Role::from_flag(fields.boolean()?.ok_or(DecodeError::Missing("role"))?),
                first: fields.mandatory_integer("first")?,
                last: fields.unsigned_integer()?,
                settled: fields.boolean()?.unwrap_or(false),
                state: fields.field(DeliveryState::decode)?,
                batchable: fields.boolean()?.unwrap_or(false),
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.boolean(self.role.flag())
                .uint(self.first)
                .uint_or_null(self.last)
                .boolean(self.settled);
            list.composite_or_null(self.state.as_ref(), DeliveryState::encode);
            list.flag_or_null(self.batchable);
        });
    }
}
