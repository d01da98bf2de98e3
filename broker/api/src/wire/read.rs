//! Splits a message into its fields, in one pass and without copying them.

use std::fmt::Display;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::ids::IdError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use smallvec::SmallVec;

use super::Choice;

/// Maximum depth of nested messages. The deepest values are twins, see
/// [`TWIN_DEPTH_MAX`](ironhub_domain::limits::TWIN_DEPTH_MAX).
const DEPTH_MAX: u8 = 64;

/// A message with up to this many fields needs no allocation, and lower field numbers need no search.
const FIELDS_EXPECTED: usize = 16;

/// A message that cannot be decoded. The box keeps the results of all decoding functions small.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid message: {}", .0.why)]
pub struct Malformed(Box<Reason>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Reason {
    why: String,
    refusal: Option<HubError>,
}

impl Malformed {
    /// The error for an invalid value.
    #[cold]
    pub fn new(why: impl Display) -> Self {
        Self(Box::new(Reason { why: why.to_string(), refusal: None }))
    }

    /// The description of the error.
    pub fn why(&self) -> &str {
        &self.0.why
    }

    /// The error of the rule that refused a value, such as an id, if the encoding itself is intact.
    pub fn refusal(&self) -> Option<&HubError> {
        self.0.refusal.as_ref()
    }

    pub(super) fn missing() -> Self {
        Self::new("a required field is missing")
    }

    #[cold]
    pub(super) fn in_field(mut self, number: u32) -> Self {
        self.0.why = format!("field {number}: {}", self.0.why);
        self
    }
}

impl From<HubError> for Malformed {
    fn from(error: HubError) -> Self {
        Self(Box::new(Reason { why: error.to_string(), refusal: Some(error) }))
    }
}

impl From<IdError> for Malformed {
    fn from(error: IdError) -> Self {
        HubError::from(error).into()
    }
}

#[derive(Clone, Copy, Debug)]
enum Raw<'a> {
    Number(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
    /// A wire type that no value uses.
    Other,
}

/// The encoded value of a field, or a whole message.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    raw: Raw<'a>,
    /// The buffer that contains the payload, if values may share it.
    buffer: Option<&'a Bytes>,
    depth: u8,
}

/// Decoded [`Bytes`] are copies.
impl<'a> From<&'a [u8]> for Payload<'a> {
    #[inline]
    fn from(bytes: &'a [u8]) -> Self {
        Self { raw: Raw::Bytes(bytes), buffer: None, depth: 0 }
    }
}

/// Decoded [`Bytes`] share the buffer.
impl<'a> From<&'a Bytes> for Payload<'a> {
    #[inline]
    fn from(buffer: &'a Bytes) -> Self {
        Self::within(buffer, buffer)
    }
}

impl<'a> Payload<'a> {
    /// A payload that is a part of `buffer`.
    #[inline]
    pub(crate) fn within(buffer: &'a Bytes, part: &'a [u8]) -> Self {
        Self { raw: Raw::Bytes(part), buffer: Some(buffer), depth: 0 }
    }

    /// The number.
    #[inline]
    pub fn number(self) -> Result<u64, Malformed> {
        match self.raw {
            Raw::Number(number) => Ok(number),
            _ => Err(Malformed::new("expected a number")),
        }
    }

    pub(super) fn fixed32(self) -> Result<u32, Malformed> {
        match self.raw {
            Raw::Fixed32(number) => Ok(number),
            _ => Err(Malformed::new("expected a number of four bytes")),
        }
    }

    /// The content.
    #[inline]
    pub fn slice(self) -> Result<&'a [u8], Malformed> {
        match self.raw {
            Raw::Bytes(bytes) => Ok(bytes),
            _ => Err(Malformed::new("expected bytes")),
        }
    }

    /// The content as a text.
    #[inline]
    pub fn text(self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.slice()?).map_err(Malformed::new)
    }

    /// The content, without a copy if possible.
    #[inline]
    pub fn bytes(self) -> Result<Bytes, Malformed> {
        let slice = self.slice()?;
        Ok(self.buffer.map_or_else(|| Bytes::copy_from_slice(slice), |all| all.slice_ref(slice)))
    }

    /// Calls `read` with the fields of the message. They are too large to be returned cheaply.
    #[inline]
    pub fn with_fields<T>(
        self,
        read: impl FnOnce(&Fields<'a>) -> Result<T, Malformed>,
    ) -> Result<T, Malformed> {
        let mut fields = Fields::default();
        fields.scan(self)?;
        read(&fields)
    }
}

/// The fields of a message, in the order in which they were encoded.
#[derive(Debug, Default)]
pub struct Fields<'a> {
    entries: SmallVec<[(u32, Raw<'a>); FIELDS_EXPECTED]>,
    /// For each low field number, the position after its last entry, or 0.
    ends: [u32; FIELDS_EXPECTED],
    buffer: Option<&'a Bytes>,
    depth: u8,
}

impl<'a> Fields<'a> {
    fn scan(&mut self, message: Payload<'a>) -> Result<(), Malformed> {
        if message.depth >= DEPTH_MAX {
            return Err(Malformed::new("too deeply nested"));
        }
        self.buffer = message.buffer;
        self.depth = message.depth + 1;
        let mut rest = message.slice()?;
        let mut count = 0;
        while !rest.is_empty() {
            let (number, kind) = decode_key(&mut rest).map_err(Malformed::new)?;
            self.entries.push((number, split_value(number, kind, &mut rest)?));
            count += 1;
            if let Some(end) = self.ends.get_mut(number as usize) {
                *end = count;
            }
        }
        Ok(())
    }

    /// The entries up to the last one with this number.
    #[inline]
    fn until_last(&self, number: u32) -> &[(u32, Raw<'a>)] {
        match self.ends.get(number as usize) {
            Some(0) => &[],
            Some(end) => &self.entries[..*end as usize],
            None => {
                let last = self.entries.iter().rposition(|entry| entry.0 == number);
                &self.entries[..last.map_or(0, |last| last + 1)]
            }
        }
    }

    #[inline]
    fn payload(&self, raw: Raw<'a>) -> Payload<'a> {
        Payload { raw, buffer: self.buffer, depth: self.depth }
    }

    /// The last value with this number. Earlier ones are ignored.
    #[inline]
    pub fn last(&self, number: u32) -> Option<Payload<'a>> {
        self.until_last(number).last().map(|entry| self.payload(entry.1))
    }

    /// All values with this number.
    #[inline]
    pub fn all(&self, number: u32) -> impl Iterator<Item = Payload<'a>> {
        let entries = self.until_last(number).iter();
        entries.filter(move |entry| entry.0 == number).map(|entry| self.payload(entry.1))
    }

    /// Decodes the last field that is a variant of `C`.
    pub fn read_choice<C: Choice>(&self, base: u32) -> Result<C, Malformed> {
        let variant = self.entries.iter().rev().find_map(|(number, raw)| {
            C::read_variant(number.checked_sub(base)?, self.payload(*raw))
        });
        variant.unwrap_or_else(|| {
            Err(Malformed::new(format!("unknown variant of {}", super::Schema::name_of::<C>())))
        })
    }
}

/// Removes the value of a field from the start of `rest`.
#[inline]
fn split_value<'a>(number: u32, kind: WireType, rest: &mut &'a [u8]) -> Result<Raw<'a>, Malformed> {
    let raw = match kind {
        WireType::Varint => Some(Raw::Number(decode_varint(rest).map_err(Malformed::new)?)),
        WireType::LengthDelimited => {
            let length = decode_varint(rest).map_err(Malformed::new)?;
            usize::try_from(length).ok().and_then(|length| rest.split_off(..length)).map(Raw::Bytes)
        }
        WireType::ThirtyTwoBit => {
            let bytes = rest.split_off(..4).and_then(<[u8]>::first_chunk);
            bytes.map(|bytes| Raw::Fixed32(u32::from_le_bytes(*bytes)))
        }
        other => {
            skip_field(other, number, rest, DecodeContext::default()).map_err(Malformed::new)?;
            Some(Raw::Other)
        }
    };
    raw.ok_or_else(|| Malformed::new("a length beyond the end"))
}
