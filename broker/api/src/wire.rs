//! The protobuf encoding of everything that nodes store or send to each other.
//!
//! [`message!`](crate::message) encodes a struct with numbered fields, [`choice!`](crate::choice) an enum whose variants
//! contain data, and [`names!`](crate::names) an enum without data. [`Schema`] prints these declarations.
//!
//! Nodes of different versions read these messages. A new field gets a new number, and its type must have a value
//! for the case that an older node did not write it: a number, a text, a list, an [`Option`], or a message of such
//! fields. A number is never used for another field. Unknown fields are ignored.
//!
//! Fields are written in the order of their declaration. Replicas are compared byte by byte, so this order must not
//! change either.

mod formats;
mod primitives;
mod read;
mod schema;
mod write;

use std::collections::BTreeMap;

use bytes::Bytes;

pub use formats::{Fixed32, Format, Inline, Keyed, OmitDefault, Packed, Plain, Required, Zigzag};
pub use read::{Fields, Malformed, Payload};
pub use schema::Schema;
pub use write::{write_bytes, write_message, write_number};

/// Most commands and records fit into a buffer of this size.
pub(crate) const BUFFER_BYTES: usize = 256;

/// A value that is encoded as one field.
pub trait Value: Sized {
    /// Appends the field.
    fn write(&self, number: u32, out: &mut Vec<u8>);

    /// Appends the field, unless the value is that of [`Self::absent`] and needs no bytes.
    #[inline]
    fn write_or_omit(&self, number: u32, out: &mut Vec<u8>) {
        self.write(number, out);
    }

    /// Decodes the value.
    fn read(payload: Payload) -> Result<Self, Malformed>;

    /// The value of a field that was not written.
    fn absent() -> Result<Self, Malformed> {
        Err(Malformed::missing())
    }

    /// Adds the type to the schema, and returns its name.
    fn describe(schema: &mut Schema) -> String;
}

/// A value that is encoded as a length and a content.
pub trait Delimited: Value {
    /// Appends the content without a length.
    fn write_content(&self, out: &mut Vec<u8>);
}

/// A value that consists of fields. `base` is added to their numbers; it is 0 unless the message is [`Inline`].
pub trait Message: Sized {
    /// Appends the fields.
    fn write_fields(&self, base: u32, out: &mut Vec<u8>);

    /// Decodes the value.
    fn read_fields(base: u32, fields: &Fields) -> Result<Self, Malformed>;

    /// Adds the fields to the message that the schema is describing.
    fn describe_fields(base: u32, schema: &mut Schema);

    /// The name in the schema.
    fn name() -> String {
        Schema::name_of::<Self>()
    }
}

impl<T: Message> Value for T {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        write_message(number, out, |out| self.write_fields(0, out));
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        payload.with_fields(|fields| Self::read_fields(0, fields))
    }

    fn absent() -> Result<Self, Malformed> {
        Self::read_fields(0, &Fields::default())
    }

    fn describe(schema: &mut Schema) -> String {
        schema.add_message(Self::name(), |schema| Self::describe_fields(0, schema))
    }
}

impl<T: Message> Delimited for T {
    fn write_content(&self, out: &mut Vec<u8>) {
        self.write_fields(0, out);
    }
}

/// An enum whose variants have a number and a content. As a [`Message`] it has one field, like a `oneof`.
pub trait Choice: Sized {
    /// The number of the variant.
    fn variant(&self) -> u32;

    /// Appends the content of the variant without a length.
    fn write_variant(&self, out: &mut Vec<u8>);

    /// Decodes the content of a variant. Returns `None` if no variant has this number.
    fn read_variant(number: u32, content: Payload) -> Option<Result<Self, Malformed>>;
}

/// A member of a message: a [`Value`], or an optional or repeated one.
pub trait Member: Sized {
    /// Appends the member, unless it can be omitted.
    fn put(&self, number: u32, out: &mut Vec<u8>);

    /// Decodes the member.
    fn take(number: u32, fields: &Fields) -> Result<Self, Malformed>;

    /// Adds the type to the schema, and returns its name with `optional` or `repeated`.
    fn describe_member(schema: &mut Schema) -> String;
}

impl<T: Value> Member for T {
    #[inline]
    fn put(&self, number: u32, out: &mut Vec<u8>) {
        self.write_or_omit(number, out);
    }

    #[inline]
    fn take(number: u32, fields: &Fields) -> Result<Self, Malformed> {
        let value = fields.last(number).map_or_else(T::absent, T::read);
        value.map_err(|error| error.in_field(number))
    }

    fn describe_member(schema: &mut Schema) -> String {
        T::describe(schema)
    }
}

impl<T: Value> Member for Option<T> {
    #[inline]
    fn put(&self, number: u32, out: &mut Vec<u8>) {
        if let Some(value) = self {
            value.write(number, out);
        }
    }

    #[inline]
    fn take(number: u32, fields: &Fields) -> Result<Self, Malformed> {
        fields.last(number).map(T::read).transpose()
    }

    fn describe_member(schema: &mut Schema) -> String {
        format!("optional {}", T::describe(schema))
    }
}

impl<T: Value> Member for Vec<T> {
    fn put(&self, number: u32, out: &mut Vec<u8>) {
        self.iter().for_each(|value| value.write(number, out));
    }

    fn take(number: u32, fields: &Fields) -> Result<Self, Malformed> {
        let mut values = Self::new();
        for payload in fields.all(number) {
            values.push(T::read(payload)?);
        }
        Ok(values)
    }

    fn describe_member(schema: &mut Schema) -> String {
        format!("repeated {}", T::describe(schema))
    }
}

/// Encoded like a protobuf map, in the order of the keys.
impl<K: Value + Ord, V: Value> Member for BTreeMap<K, V> {
    fn put(&self, number: u32, out: &mut Vec<u8>) {
        for (key, value) in self {
            write_message(number, out, |out| {
                key.put(1, out);
                value.put(2, out);
            });
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<Self, Malformed> {
        fields.all(number).map(<(K, V)>::read).collect()
    }

    fn describe_member(schema: &mut Schema) -> String {
        format!("map<{}, {}>", K::describe(schema), V::describe(schema))
    }
}

/// Encodes a value on its own, as field 1.
pub fn encode(value: &impl Member) -> Vec<u8> {
    let mut out = Vec::new();
    value.put(1, &mut out);
    out
}

/// Decodes the result of [`encode`].
pub fn decode<T: Member>(bytes: Bytes) -> Result<T, Malformed> {
    Payload::from(&bytes).with_fields(|fields| T::take(1, fields))
}
