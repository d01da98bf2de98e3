//! `close` (OASIS AMQP 1.0 2.7.9).

use bytes::BytesMut;

use super::Error;
use crate::amqp::codec::{DecodeError, Decoder, put_composite};

pub(super) const CODE: u8 = 0x18;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Close {
    pub error: Option<Box<Error>>,
}

impl Close {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| Ok(Self { error: fields.field(Error::decode)?.map(Box::new) }))
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.composite_or_null(self.error.as_deref(), Error::encode);
        });
    }
}
