//! `flow` (OASIS AMQP 1.0 2.7.4).

use bytes::BytesMut;

use crate::amqp::codec::{DecodeError, Decoder, Map, put_composite};

pub(super) const CODE: u8 = 0x13;

/// Updates the windows of a session and, if `handle` is set, the credit of a link.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Flow {
    /// `None` if the sender of this frame has not received `begin` yet.
    pub next_incoming_id: Option<u32>,
    pub incoming_window: u32,
    pub next_outgoing_id: u32,
    pub outgoing_window: u32,
    pub handle: Option<u32>,
    pub delivery_count: Option<u32>,
    pub link_credit: Option<u32>,
    pub available: Option<u32>,
    pub drain: bool,
    /// Requests a `flow` from the other peer.
    pub echo: bool,
    pub properties: Option<Map>,
}

impl Flow {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            Ok(Self {
                next_incoming_id: fields.unsigned_integer()?,
                incoming_window: fields.mandatory_integer("incoming-window")?,
                next_outgoing_id: fields.mandatory_integer("next-outgoing-id")?,
                outgoing_window: fields.mandatory_integer("outgoing-window")?,
                handle: fields.unsigned_integer()?,
                delivery_count: fields.unsigned_integer()?,
                link_credit: fields.unsigned_integer()?,
                available: fields.unsigned_integer()?,
                drain: fields.boolean()?.unwrap_or(false),
                echo: fields.boolean()?.unwrap_or(false),
                properties: fields.map()?,
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.uint_or_null(self.next_incoming_id)
                .uint(self.incoming_window)
                .uint(self.next_outgoing_id)
                .uint(self.outgoing_window)
                .uint_or_null(self.handle)
                .uint_or_null(self.delivery_count)
                .uint_or_null(self.link_credit)
                .uint_or_null(self.available)
                .flag_or_null(self.drain)
                .flag_or_null(self.echo)
                .map_or_null(self.properties.as_ref());
        });
    }
}
