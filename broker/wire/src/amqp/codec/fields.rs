//! Reads the fields of a list. Fields at the end may be omitted, which means null (OASIS AMQP 1.0 1.4).

use bytes::Bytes;

use super::{DecodeError, Decoder, Map, Symbol, Text, Value};

/// Each method reads the next field. It returns `None` if the field is null or omitted.
#[derive(Debug)]
pub struct Fields<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    left: u32,
}

impl<'d, 'a> Fields<'d, 'a> {
    pub(super) fn new(decoder: &'d mut Decoder<'a>, count: u32) -> Self {
        Self { decoder, left: count }
    }

    /// Reads the field with `read`, unless it is null or omitted.
    pub fn field<R>(
        &mut self,
        read: impl FnOnce(&mut Decoder<'a>) -> Result<R, DecodeError>,
    ) -> Result<Option<R>, DecodeError> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        if self.decoder.peek()? == 0x40 {
            self.decoder.byte()?;
            return Ok(None);
        }
        read(self.decoder).map(Some)
    }

    pub fn value(&mut self) -> Result<Option<Value>, DecodeError> {
        self.field(Decoder::value)
    }

    pub fn boolean(&mut self) -> Result<Option<bool>, DecodeError> {
        self.field(|decoder| match decoder.value()? {
            Value::Bool(flag) => Ok(flag),
            _ => Err(DecodeError::Expected("a boolean")),
        })
    }

    /// Accepts unsigned integers of any width if their value fits into `T`.
    pub fn unsigned_integer<T: TryFrom<u64>>(&mut self) -> Result<Option<T>, DecodeError> {
        self.field(|decoder| {
            let wide = match decoder.value()? {
                Value::Ubyte(n) => n.into(),
                Value::Ushort(n) => n.into(),
                Value::Uint(n) => n.into(),
                Value::Ulong(n) => n,
                _ => return Err(DecodeError::Expected("an unsigned integer")),
            };
            T::try_from(wide).map_err(|_| DecodeError::Expected("a smaller unsigned integer"))
        })
    }

    /// Like [`Self::unsigned_integer`], but returns an error with the `name` of the field if it is null or omitted.
    pub fn mandatory_integer<T: TryFrom<u64>>(
        &mut self,
        name: &'static str,
    ) -> Result<T, DecodeError> {
        self.unsigned_integer()?.ok_or(DecodeError::Missing(name))
    }

    /// In milliseconds since 1970.
    pub fn timestamp(&mut self) -> Result<Option<i64>, DecodeError> {
        self.field(|decoder| match decoder.value()? {
            Value::Timestamp(ms) => Ok(ms),
            _ => Err(DecodeError::Expected("a timestamp")),
        })
    }

    /// Accepts a string or a symbol.
    pub fn text(&mut self) -> Result<Option<Text>, DecodeError> {
        self.field(|decoder| match decoder.value()? {
            Value::String(text) => Ok(text),
            Value::Symbol(symbol) => Ok(Text::from(symbol.as_str())),
            _ => Err(DecodeError::Expected("a string")),
        })
    }

    /// Accepts a symbol or an ASCII string.
    pub fn symbol(&mut self) -> Result<Option<Symbol>, DecodeError> {
        self.field(|decoder| symbol(decoder.value()?))
    }

    /// Reads a field that the specification declares as `multiple`: a single symbol or an array of symbols.
    pub fn symbols(&mut self) -> Result<Vec<Symbol>, DecodeError> {
        let several = self.field(|decoder| match decoder.value()? {
            Value::Array(array) => array.into_values().into_iter().map(symbol).collect(),
            // Not allowed by the specification, but some clients send a list.
            Value::List(values) => values.into_iter().map(symbol).collect(),
            one => symbol(one).map(|one| vec![one]),
        })?;
        Ok(several.unwrap_or_default())
    }

    pub fn binary(&mut self) -> Result<Option<Bytes>, DecodeError> {
        self.field(|decoder| match decoder.value()? {
            Value::Binary(bytes) => Ok(bytes),
            _ => Err(DecodeError::Expected("binary")),
        })
    }

    pub fn map(&mut self) -> Result<Option<Map>, DecodeError> {
        self.field(|decoder| match decoder.value()? {
            Value::Map(map) => Ok(map),
            _ => Err(DecodeError::Expected("a map")),
        })
    }
}

fn symbol(value: Value) -> Result<Symbol, DecodeError> {
    match value {
        Value::Symbol(symbol) => Ok(symbol),
        Value::String(text) => Symbol::from_ascii(Bytes::copy_from_slice(text.as_str().as_bytes())),
        _ => Err(DecodeError::Expected("a symbol")),
    }
}
