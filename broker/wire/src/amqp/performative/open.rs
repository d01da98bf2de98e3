//! `open` (OASIS AMQP 1.0 2.7.1).

use bytes::BytesMut;

use crate::amqp::codec::{Compound, DecodeError, Decoder, Map, Symbol, Text, put_composite};

pub(super) const CODE: u8 = 0x10;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Open {
    pub container_id: Text,
    /// The host name of the hub, as the client knows it.
    pub hostname: Option<Text>,
    /// In bytes. `None` means no limit.
    pub max_frame_size: Option<u32>,
    pub channel_max: Option<u16>,
    /// In milliseconds.
    pub idle_time_out: Option<u32>,
    pub outgoing_locales: Vec<Symbol>,
    pub incoming_locales: Vec<Symbol>,
    pub offered_capabilities: Vec<Symbol>,
    pub desired_capabilities: Vec<Symbol>,
    /// Clients send their product name, version and platform.
    pub properties: Option<Map>,
}

impl Open {
    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            Ok(Self {
                container_id: fields.text()?.ok_or(DecodeError::Missing("container-id"))?,
                hostname: fields.text()?,
                max_frame_size: fields.unsigned_integer()?,
                channel_max: fields.unsigned_integer()?,
                idle_time_out: fields.unsigned_integer()?,
                outgoing_locales: fields.symbols()?,
                incoming_locales: fields.symbols()?,
                offered_capabilities: fields.symbols()?,
                desired_capabilities: fields.symbols()?,
                properties: fields.map()?,
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.text(self.container_id.as_str())
                .text_or_null(self.hostname.as_ref().map(Text::as_str))
                .uint_or_null(self.max_frame_size);
            list.optional(self.channel_max, Compound::ushort);
            list.uint_or_null(self.idle_time_out)
                .symbols(&self.outgoing_locales)
                .symbols(&self.incoming_locales)
                .symbols(&self.offered_capabilities)
                .symbols(&self.desired_capabilities)
                .map_or_null(self.properties.as_ref());
        });
    }
}
