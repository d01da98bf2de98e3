//! `begin` (OASIS AMQP 1.0 2.7.2).

use bytes::BytesMut;

use crate::amqp::codec::{Compound, DecodeError, Decoder, Map, Symbol, put_composite};

pub(super) const CODE: u8 = 0x11;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Begin {
    /// In a reply: the channel on which the peer began the session.
    pub remote_channel: Option<u16>,
    pub next_outgoing_id: u32,
    pub incoming_window: u32,
    pub outgoing_window: u32,
    pub handle_max: Option<u32>,
    pub offered_capabilities: Vec<Symbol>,
    pub desired_capabilities: Vec<Symbol>,
    pub properties: Option<Map>,
}

impl Begin {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            Ok(Self {
                remote_channel: fields.unsigned_integer()?,
                next_outgoing_id: fields.mandatory_integer("next-outgoing-id")?,
                incoming_window: fields.mandatory_integer("incoming-window")?,
                outgoing_window: fields.mandatory_integer("outgoing-window")?,
                handle_max: fields.unsigned_integer()?,
                offered_capabilities: fields.symbols()?,
                desired_capabilities: fields.symbols()?,
                properties: fields.map()?,
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.optional(self.remote_channel, Compound::ushort);
            list.uint(self.next_outgoing_id)
                .uint(self.incoming_window)
                .uint(self.outgoing_window)
                .uint_or_null(self.handle_max)
                .symbols(&self.offered_capabilities)
                .symbols(&self.desired_capabilities)
                .map_or_null(self.properties.as_ref());
        });
    }
}
