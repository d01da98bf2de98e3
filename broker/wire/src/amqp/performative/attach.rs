//! `attach` (OASIS AMQP 1.0 2.7.3).

use bytes::BytesMut;

use super::terminus::{Source, Target, symbols_bytes};
use crate::amqp::codec::{
    Compound, DecodeError, Decoder, Map, Symbol, Text, Value, put_composite, put_descriptor,
    put_value,
};

pub(super) const CODE: u8 = 0x12;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Sender,
    Receiver,
}

impl Role {
    pub(super) fn flag(self) -> bool {
        self == Self::Receiver
    }

    pub(super) fn from_flag(receiver: bool) -> Self {
        if receiver { Self::Receiver } else { Self::Sender }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderSettleMode {
    Unsettled = 0,
    Settled = 1,
    Mixed = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverSettleMode {
    /// The receiver settles spontaneously.
    First = 0,
    /// The receiver settles after the sender has settled.
    Second = 1,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Attach {
    pub name: Text,
    pub handle: u32,
    /// The role of the peer that sends this frame.
    pub role: Role,
    pub snd_settle_mode: Option<SenderSettleMode>,
    pub rcv_settle_mode: Option<ReceiverSettleMode>,
    pub source: Option<Source>,
    /// `None` if `coordinator` is set.
    pub target: Option<Target>,
    /// The target is a transaction coordinator. The hub does not support transactions.
    pub coordinator: bool,
    pub unsettled: Option<Map>,
    pub incomplete_unsettled: bool,
    pub initial_delivery_count: Option<u32>,
    /// In bytes. `None` and 0 mean no limit.
    pub max_message_size: Option<u64>,
    pub offered_capabilities: Vec<Symbol>,
    pub desired_capabilities: Vec<Symbol>,
    /// Clients send their version, the epoch of a receiver, or a model id.
    pub properties: Option<Map>,
}

impl Attach {
    /// Memory that this value uses, in bytes.
    pub(in crate::amqp) fn footprint(&self) -> usize {
        size_of::<Self>()
            + self.name.as_str().len()
            + self.source.as_ref().map_or(0, Source::heap_bytes)
            + self.target.as_ref().map_or(0, Target::heap_bytes)
            + [&self.unsettled, &self.properties]
                .into_iter()
                .flatten()
                .map(Map::heap_bytes)
                .sum::<usize>()
            + symbols_bytes(&self.offered_capabilities)
            + symbols_bytes(&self.desired_capabilities)
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        decoder.list(|fields| {
            let name = fields.text()?.ok_or(DecodeError::Missing("name"))?;
            let handle = fields.mandatory_integer("handle")?;
            let role = Role::from_flag(fields.boolean()?.ok_or(DecodeError::Missing("role"))?);
            let snd_settle_mode = match fields.unsigned_integer::<u8>()? {
                None => None,
                Some(0) => Some(SenderSettleMode::Unsettled),
                Some(1) => Some(SenderSettleMode::Settled),
                Some(2) => Some(SenderSettleMode::Mixed),
                Some(_) => return Err(DecodeError::Expected("a sender settle mode")),
            };
            let rcv_settle_mode = match fields.unsigned_integer::<u8>()? {
                None => None,
                Some(0) => Some(ReceiverSettleMode::First),
                Some(1) => Some(ReceiverSettleMode::Second),
                Some(_) => return Err(DecodeError::Expected("a receiver settle mode")),
            };
            let source = fields.field(Source::decode)?;
            let target = fields.field(Target::decode_or_coordinator)?;
            Ok(Self {
                name,
                handle,
                role,
                snd_settle_mode,
                rcv_settle_mode,
                source,
                coordinator: matches!(target, Some(None)),
                target: target.flatten(),
                unsettled: fields.map()?,
                incomplete_unsettled: fields.boolean()?.unwrap_or(false),
                initial_delivery_count: fields.unsigned_integer()?,
                max_message_size: fields.unsigned_integer()?,
                offered_capabilities: fields.symbols()?,
                desired_capabilities: fields.symbols()?,
                properties: fields.map()?,
            })
        })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, CODE, |list| {
            list.text(self.name.as_str()).uint(self.handle).boolean(self.role.flag());
            list.optional(self.snd_settle_mode.map(|mode| mode as u8), Compound::ubyte);
            list.optional(self.rcv_settle_mode.map(|mode| mode as u8), Compound::ubyte);
            list.composite_or_null(self.source.as_ref(), Source::encode);
            match &self.target {
                Some(target) => list.with(|out| target.encode(out)),
                None if self.coordinator => list.with(|out| {
                    put_descriptor(out, 0x30);
                    put_value(out, &Value::List(Vec::new()));
                }),
                None => list.null(),
            };
            list.map_or_null(self.unsettled.as_ref());
            list.boolean(self.incomplete_unsettled);
            list.uint_or_null(self.initial_delivery_count);
            list.optional(self.max_message_size, Compound::ulong);
            list.symbols(&self.offered_capabilities)
                .symbols(&self.desired_capabilities)
                .map_or_null(self.properties.as_ref());
        });
    }
}
