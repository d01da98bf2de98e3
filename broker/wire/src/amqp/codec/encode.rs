//! Encodes values.
//!
//! Scalars are written in their shortest encoding. Lists and maps are written as list32 and map32, whose size is filled
//! in after the content is written, and never as list0 (service-protocols.md 3.1 E2).

use bytes::{BufMut, BytesMut};

use super::{Array, Map, Symbol, Value};

/// Writes the elements of a list, map or array.
#[derive(Debug)]
pub struct Compound<'a> {
    out: &'a mut BytesMut,
    count: u32,
}

impl Compound<'_> {
    /// Appends an element with `write`, which must write exactly one value.
    pub fn with(&mut self, write: impl FnOnce(&mut BytesMut)) -> &mut Self {
        write(self.out);
        self.count += 1;
        self
    }

    pub fn null(&mut self) -> &mut Self {
        self.with(|out| out.put_u8(0x40))
    }

    /// Appends `value` with `write`, or null if there is none.
    pub fn optional<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self, value),
            None => self.null(),
        }
    }

    pub fn composite_or_null<T>(
        &mut self,
        value: Option<&T>,
        encode: impl FnOnce(&T, &mut BytesMut),
    ) -> &mut Self {
        self.optional(value, |list, value| list.with(|out| encode(value, out)))
    }

    pub fn value(&mut self, value: &Value) -> &mut Self {
        self.with(|out| put_value(out, value))
    }

    pub fn value_or_null(&mut self, value: Option<&Value>) -> &mut Self {
        self.value(value.unwrap_or(&Value::Null))
    }

    pub fn boolean(&mut self, flag: bool) -> &mut Self {
        self.with(|out| out.put_u8(if flag { 0x41 } else { 0x42 }))
    }

    /// Writes false as null, for fields whose default is false.
    pub fn flag_or_null(&mut self, flag: bool) -> &mut Self {
        if flag { self.boolean(true) } else { self.null() }
    }

    pub fn ubyte(&mut self, n: u8) -> &mut Self {
        self.with(|out| out.put_slice(&[0x50, n]))
    }

    pub fn ushort(&mut self, n: u16) -> &mut Self {
        self.with(|out| put_ushort(out, n))
    }

    pub fn uint(&mut self, n: u32) -> &mut Self {
        self.with(|out| put_uint(out, n))
    }

    pub fn uint_or_null(&mut self, n: Option<u32>) -> &mut Self {
        self.optional(n, Self::uint)
    }

    pub fn ulong(&mut self, n: u64) -> &mut Self {
        self.with(|out| put_ulong(out, n))
    }

    pub fn long(&mut self, n: i64) -> &mut Self {
        self.with(|out| put_long(out, n))
    }

    /// `ms` are milliseconds since 1970.
    pub fn timestamp(&mut self, ms: i64) -> &mut Self {
        self.with(|out| {
            out.put_u8(0x83);
            out.put_i64(ms);
        })
    }

    pub fn text(&mut self, text: &str) -> &mut Self {
        self.with(|out| put_variable(out, 0xa1, text.as_bytes()))
    }

    pub fn text_or_null(&mut self, text: Option<&str>) -> &mut Self {
        self.optional(text, Self::text)
    }

    /// `text` must be ASCII.
    pub fn symbol(&mut self, text: &str) -> &mut Self {
        self.with(|out| put_variable(out, 0xa3, text.as_bytes()))
    }

    pub fn symbol_or_null(&mut self, symbol: Option<&Symbol>) -> &mut Self {
        self.optional(symbol.map(Symbol::as_str), Self::symbol)
    }

    /// Writes null if `symbols` is empty.
    pub fn symbols(&mut self, symbols: &[Symbol]) -> &mut Self {
        if symbols.is_empty() {
            return self.null();
        }
        self.value(&Value::Array(Array::symbols(symbols.iter().cloned())))
    }

    pub fn binary(&mut self, bytes: &[u8]) -> &mut Self {
        self.with(|out| put_variable(out, 0xa0, bytes))
    }

    pub fn map_or_null(&mut self, map: Option<&Map>) -> &mut Self {
        self.optional(map, |list, map| list.with(|out| put_map_value(out, map)))
    }
}

/// Writes a composite value (OASIS AMQP 1.0 1.4): a descriptor and a list32. `write` appends the fields.
pub fn put_composite(out: &mut BytesMut, code: u8, write: impl FnOnce(&mut Compound<'_>)) {
    put_descriptor(out, code);
    out.put_u8(0xd0);
    put_sized(out, write);
}

/// Writes the descriptor of a type of the specification as a smallulong.
pub fn put_descriptor(out: &mut BytesMut, code: u8) {
    out.put_slice(&[0x00, 0x53, code]);
}

/// Writes a map32. `write` appends keys and values alternately.
pub fn put_map(out: &mut BytesMut, write: impl FnOnce(&mut Compound<'_>)) {
    out.put_u8(0xd1);
    put_sized(out, write);
}

/// Writes a 32-bit size, a 32-bit count and the elements. Size and count are filled in after the elements are written.
fn put_sized(out: &mut BytesMut, write: impl FnOnce(&mut Compound<'_>)) {
    let start = out.len();
    out.put_bytes(0, 8);
    let mut compound = Compound { out, count: 0 };
    write(&mut compound);
    let count = compound.count;
    let size = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
    out[start + 4..start + 8].copy_from_slice(&count.to_be_bytes());
}

pub fn put_value(out: &mut BytesMut, value: &Value) {
    match value {
        Value::Null => out.put_u8(0x40),
        Value::Bool(flag) => out.put_u8(if *flag { 0x41 } else { 0x42 }),
        Value::Ubyte(n) => out.put_slice(&[0x50, *n]),
        Value::Ushort(n) => put_ushort(out, *n),
        Value::Uint(n) => put_uint(out, *n),
        Value::Ulong(n) => put_ulong(out, *n),
        Value::Int(n) => match i8::try_from(*n) {
            Ok(small) => out.put_slice(&[0x54, small as u8]),
            Err(_) => put_longest_form(out, value),
        },
        Value::Long(n) => put_long(out, *n),
        Value::Binary(bytes) => put_variable(out, 0xa0, bytes),
        Value::String(text) => put_variable(out, 0xa1, text.as_str().as_bytes()),
        Value::Symbol(symbol) => put_variable(out, 0xa3, symbol.as_str().as_bytes()),
        Value::Described(described) => {
            out.put_u8(0x00);
            put_value(out, &described.descriptor);
            put_value(out, &described.value);
        }
        _ => put_longest_form(out, value),
    }
}

fn put_longest_form(out: &mut BytesMut, value: &Value) {
    out.put_u8(longest_form_code(value));
    put_content(out, value, true);
}

/// The constructor that can encode every value of this type.
fn longest_form_code(value: &Value) -> u8 {
    match value {
        Value::Null => 0x40,
        Value::Bool(_) => 0x56,
        Value::Ubyte(_) => 0x50,
        Value::Ushort(_) => 0x60,
        Value::Uint(_) => 0x70,
        Value::Ulong(_) => 0x80,
        Value::Byte(_) => 0x51,
        Value::Short(_) => 0x61,
        Value::Int(_) => 0x71,
        Value::Long(_) => 0x81,
        Value::Float(_) => 0x72,
        Value::Double(_) => 0x82,
        Value::Decimal32(_) => 0x74,
        Value::Decimal64(_) => 0x84,
        Value::Decimal128(_) => 0x94,
        Value::Char(_) => 0x73,
        Value::Timestamp(_) => 0x83,
        Value::Uuid(_) => 0x98,
        Value::Binary(_) => 0xb0,
        Value::String(_) => 0xb1,
        Value::Symbol(_) => 0xb3,
        Value::List(_) => 0xd0,
        Value::Map(_) => 0xd1,
        Value::Array(_) => 0xf0,
        Value::Described(_) => 0x00,
    }
}

/// Writes the data after the constructor. `wide` selects 32-bit lengths for binary values, strings and symbols.
fn put_content(out: &mut BytesMut, value: &Value, wide: bool) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => out.put_u8((*flag).into()),
        Value::Ubyte(n) => out.put_u8(*n),
        Value::Ushort(n) => out.put_u16(*n),
        Value::Uint(n) => out.put_u32(*n),
        Value::Ulong(n) => out.put_u64(*n),
        Value::Byte(n) => out.put_i8(*n),
        Value::Short(n) => out.put_i16(*n),
        Value::Int(n) => out.put_i32(*n),
        Value::Long(n) | Value::Timestamp(n) => out.put_i64(*n),
        Value::Float(n) => out.put_f32(*n),
        Value::Double(n) => out.put_f64(*n),
        Value::Decimal32(bytes) => out.put_slice(bytes),
        Value::Decimal64(bytes) => out.put_slice(bytes),
        Value::Decimal128(bytes) | Value::Uuid(bytes) => out.put_slice(bytes),
        Value::Char(c) => out.put_u32(*c as u32),
        Value::Binary(bytes) => put_with_length(out, bytes, wide),
        Value::String(text) => put_with_length(out, text.as_str().as_bytes(), wide),
        Value::Symbol(symbol) => put_with_length(out, symbol.as_str().as_bytes(), wide),
        Value::List(values) => put_sized(out, |list| values.iter().for_each(|v| _ = list.value(v))),
        Value::Map(map) => put_entries(out, map),
        Value::Array(array) => put_elements(out, array),
        // The descriptor is part of the constructor that all elements of the array share.
        Value::Described(described) => put_content(out, &described.value, true),
    }
}

fn put_entries(out: &mut BytesMut, map: &Map) {
    put_sized(out, |entries| {
        for (key, value) in &map.0 {
            entries.value(key).value(value);
        }
    });
}

fn put_map_value(out: &mut BytesMut, map: &Map) {
    out.put_u8(0xd1);
    put_entries(out, map);
}

fn put_elements(out: &mut BytesMut, array: &Array) {
    let values = array.values();
    let start = out.len();
    out.put_u32(0);
    out.put_u32(values.len() as u32);
    let wide = values.iter().any(|value| variable_length(value).is_none_or(|length| length > 255));
    match values.first() {
        None => out.put_u8(0x40),
        Some(first) => put_shared_constructor(out, first, wide),
    }
    values.iter().for_each(|value| put_content(out, value, wide));
    let size = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&size.to_be_bytes());
}

fn put_shared_constructor(out: &mut BytesMut, first: &Value, wide: bool) {
    match first {
        Value::Described(described) => {
            out.put_u8(0x00);
            put_value(out, &described.descriptor);
            out.put_u8(longest_form_code(&described.value));
        }
        // One client can only read short strings with 8-bit lengths (service-protocols.md 4.3).
        _ if !wide => out.put_u8(longest_form_code(first) - 0x10),
        _ => out.put_u8(longest_form_code(first)),
    }
}

/// The length of a binary value, string or symbol. `None` for other types.
fn variable_length(value: &Value) -> Option<usize> {
    match value {
        Value::Binary(bytes) => Some(bytes.len()),
        Value::String(text) => Some(text.as_str().len()),
        Value::Symbol(symbol) => Some(symbol.as_str().len()),
        _ => None,
    }
}

/// Writes a binary value, string or symbol. `code` is the constructor with an 8-bit length.
fn put_variable(out: &mut BytesMut, code: u8, bytes: &[u8]) {
    let wide = bytes.len() > 255;
    out.put_u8(if wide { code + 0x10 } else { code });
    put_with_length(out, bytes, wide);
}

fn put_with_length(out: &mut BytesMut, bytes: &[u8], wide: bool) {
    if wide {
        out.put_u32(bytes.len() as u32);
    } else {
        out.put_u8(bytes.len() as u8);
    }
    out.put_slice(bytes);
}

fn put_ushort(out: &mut BytesMut, n: u16) {
    out.put_u8(0x60);
    out.put_u16(n);
}

fn put_uint(out: &mut BytesMut, n: u32) {
    match n {
        0 => out.put_u8(0x43),
        1..=255 => out.put_slice(&[0x52, n as u8]),
        _ => {
            out.put_u8(0x70);
            out.put_u32(n);
        }
    }
}

fn put_ulong(out: &mut BytesMut, n: u64) {
    match n {
        0 => out.put_u8(0x44),
        1..=255 => out.put_slice(&[0x53, n as u8]),
        _ => {
            out.put_u8(0x80);
            out.put_u64(n);
        }
    }
}

fn put_long(out: &mut BytesMut, n: i64) {
    match i8::try_from(n) {
        Ok(small) => out.put_slice(&[0x55, small as u8]),
        Err(_) => {
            out.put_u8(0x81);
            out.put_i64(n);
        }
    }
}
