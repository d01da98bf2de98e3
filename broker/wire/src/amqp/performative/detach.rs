//! `detach` (OASIS AMQP 1.0 2.7.7).

use bytes::BytesMut;

use super::Error;
use crate::amqp::codec::{DecodeError, Decoder, put_composite};

pub(super) const CODE: u8 = 0x16;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Detach {
    pub handle: u32,
    /// The link is closed, not only detached, and cannot be resumed.
    pub closed: bool,
    pub error: Option<Box<Error>>,
}

impl Detach {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            Ok(Self {
                handle: fields.mandatory_integer("handle")?,
                closed: fields.boolean()?.unwrap_or(false),
                error: fields.field(Error::decode)?.map(Box::new),
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.uint(self.handle).boolean(self.closed);
            list.composite_or_null(self.error.as_deref(), Error::encode);
        });
    }
}
