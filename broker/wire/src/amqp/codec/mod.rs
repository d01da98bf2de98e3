//! Encodes and decodes values of the AMQP type system (OASIS AMQP 1.0 part 1).
//!
//! The decoder checks nesting depth, number of values and sizes before it allocates. Decoded binary values, strings and
//! symbols are slices of the input and keep its buffer alive. Copy those that you store for a long time.

mod decode;
mod encode;
mod fields;
#[cfg(test)]
mod tests;
mod text;
mod value;

pub use decode::Decoder;
pub use encode::{Compound, put_composite, put_descriptor, put_map, put_value};
pub use fields::Fields;
pub use text::{Symbol, Text};
pub use value::{Array, Described, Map, Value};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("value extends beyond the end of its frame, list, map or array")]
    Incomplete,
    #[error("unknown constructor 0x{0:02x}")]
    UnknownConstructor(u8),
    #[error("string is not utf-8")]
    InvalidUtf8,
    #[error("symbol is not ascii")]
    InvalidSymbol,
    #[error("char is not a unicode scalar value")]
    InvalidChar,
    #[error("boolean must be 0 or 1")]
    InvalidBoolean,
    /// See [`super::limits::DEPTH_MAX`].
    #[error("values are nested too deeply")]
    TooDeep,
    /// See [`super::limits::VALUES_MAX`] and [`super::limits::EMPTY_ELEMENTS_MAX`].
    #[error("too many values")]
    TooManyValues,
    #[error("size of a list, map or array does not match its content")]
    SizeMismatch,
    #[error("map has an odd number of elements")]
    OddMap,
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("mandatory field {0} is missing")]
    Missing(&'static str),
    #[error("unknown descriptor")]
    UnknownDescriptor,
    #[error("field {0} is too long")]
    TooLong(&'static str),
}
