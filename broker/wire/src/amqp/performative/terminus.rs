//! Source and target of a link (OASIS AMQP 1.0 3.5.3, 3.5.4).

use bytes::BytesMut;

use crate::amqp::codec::{DecodeError, Decoder, Fields, Map, Symbol, Text, Value, put_composite};

const SOURCE: u8 = 0x28;
const TARGET: u8 = 0x29;
const COORDINATOR: u8 = 0x30;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Source {
    /// A path or a URL.
    pub address: Option<Text>,
    pub durable: Option<u32>,
    pub expiry_policy: Option<Symbol>,
    /// In seconds.
    pub timeout: Option<u32>,
    pub dynamic: Option<bool>,
    pub dynamic_node_properties: Option<Map>,
    pub distribution_mode: Option<Symbol>,
    pub filter: Option<Map>,
    pub default_outcome: Option<Value>,
    pub outcomes: Vec<Symbol>,
    pub capabilities: Vec<Symbol>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Target {
    /// A path or a URL.
    pub address: Option<Text>,
    pub durable: Option<u32>,
    pub expiry_policy: Option<Symbol>,
    /// In seconds.
    pub timeout: Option<u32>,
    pub dynamic: Option<bool>,
    pub dynamic_node_properties: Option<Map>,
    pub capabilities: Vec<Symbol>,
}

impl Source {
    /// Memory that the fields use in addition to the size of this struct, in bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        let maps = [&self.dynamic_node_properties, &self.filter];
        let symbols = [&self.expiry_policy, &self.distribution_mode];
        self.address.as_ref().map_or(0, |address| address.as_str().len())
            + maps.into_iter().flatten().map(Map::heap_bytes).sum::<usize>()
            + symbols.into_iter().flatten().map(|symbol| symbol.as_str().len()).sum::<usize>()
            + self.default_outcome.as_ref().map_or(0, Value::heap_bytes)
            + symbols_bytes(&self.outcomes)
            + symbols_bytes(&self.capabilities)
    }

    pub(super) fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        match decoder.descriptor(code_of_name)? {
            code if code == SOURCE.into() => decoder.list(|fields| {
                Ok(Self {
                    address: address(fields)?,
                    durable: fields.unsigned_integer()?,
                    expiry_policy: fields.symbol()?,
                    timeout: fields.unsigned_integer()?,
                    dynamic: fields.boolean()?,
                    dynamic_node_properties: fields.map()?,
                    distribution_mode: fields.symbol()?,
                    filter: fields.map()?,
                    default_outcome: fields.value()?,
                    outcomes: fields.symbols()?,
                    capabilities: fields.symbols()?,
                })
            }),
            _ => Err(DecodeError::UnknownDescriptor),
        }
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, SOURCE, |list| {
            list.text_or_null(self.address.as_ref().map(Text::as_str))
                .uint_or_null(self.durable)
                .symbol_or_null(self.expiry_policy.as_ref())
                .uint_or_null(self.timeout)
                .value_or_null(self.dynamic.map(Value::Bool).as_ref())
                .map_or_null(self.dynamic_node_properties.as_ref())
                .symbol_or_null(self.distribution_mode.as_ref())
                .map_or_null(self.filter.as_ref())
                .value_or_null(self.default_outcome.as_ref())
                .symbols(&self.outcomes)
                .symbols(&self.capabilities);
        });
    }
}

impl Target {
    /// Memory that the fields use in addition to the size of this struct, in bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        self.address.as_ref().map_or(0, |address| address.as_str().len())
            + self.expiry_policy.as_ref().map_or(0, |symbol| symbol.as_str().len())
            + self.dynamic_node_properties.as_ref().map_or(0, Map::heap_bytes)
            + symbols_bytes(&self.capabilities)
    }

    /// Returns `None` for a transaction coordinator.
    pub(super) fn decode_or_coordinator(
        decoder: &mut Decoder<'_>,
    ) -> Result<Option<Self>, DecodeError> {
        match decoder.descriptor(code_of_name)? {
            code if code == COORDINATOR.into() => decoder.list(|_| Ok(None)),
            code if code == TARGET.into() => decoder.list(|fields| {
                Ok(Some(Self {
                    address: address(fields)?,
                    durable: fields.unsigned_integer()?,
                    expiry_policy: fields.symbol()?,
                    timeout: fields.unsigned_integer()?,
                    dynamic: fields.boolean()?,
                    dynamic_node_properties: fields.map()?,
                    capabilities: fields.symbols()?,
                }))
            }),
            _ => Err(DecodeError::UnknownDescriptor),
        }
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        put_composite(out, TARGET, |list| {
            list.text_or_null(self.address.as_ref().map(Text::as_str))
                .uint_or_null(self.durable)
                .symbol_or_null(self.expiry_policy.as_ref())
                .uint_or_null(self.timeout)
                .value_or_null(self.dynamic.map(Value::Bool).as_ref())
                .map_or_null(self.dynamic_node_properties.as_ref())
                .symbols(&self.capabilities);
        });
    }
}

pub(super) fn symbols_bytes(symbols: &[Symbol]) -> usize {
    symbols.iter().map(|symbol| size_of::<Symbol>() + symbol.as_str().len()).sum()
}

/// The specification allows addresses of any type. The hub ignores all but strings and symbols.
fn address(fields: &mut Fields<'_, '_>) -> Result<Option<Text>, DecodeError> {
    Ok(fields.value()?.and_then(|value| match value {
        Value::String(text) => Some(text),
        Value::Symbol(symbol) => Some(Text::from(symbol.as_str())),
        _ => None,
    }))
}

fn code_of_name(name: &str) -> Option<u64> {
    let code = match name {
        "amqp:source:list" => SOURCE,
        "amqp:target:list" => TARGET,
        "amqp:coordinator:list" => COORDINATOR,
        _ => return None,
    };
    Some(code.into())
}
