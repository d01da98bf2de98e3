//! Other encodings of a field than that of its type: `message!(Container { 1 id as Inline, 3 etag });`

use std::collections::BTreeMap;

use prost::encoding::{WireType, decode_varint};

use super::write::{write_key, write_varint};
use super::{Fields, Malformed, Member, Message, Schema, Value, write_message};

/// An encoding of fields of the type `T`.
pub trait Format<T> {
    /// Appends the field, unless it can be omitted.
    fn put(value: &T, number: u32, out: &mut Vec<u8>);

    /// Decodes the field.
    fn take(number: u32, fields: &Fields) -> Result<T, Malformed>;

    /// Adds the field to the message that the schema is describing.
    fn describe(number: u32, name: &str, schema: &mut Schema);
}

/// The encoding of the type itself. It is the default.
pub struct Plain;

impl<T: Member> Format<T> for Plain {
    #[inline]
    fn put(value: &T, number: u32, out: &mut Vec<u8>) {
        value.put(number, out);
    }

    #[inline]
    fn take(number: u32, fields: &Fields) -> Result<T, Malformed> {
        T::take(number, fields)
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        let kind = T::describe_member(schema);
        schema.add_field(&kind, name, number);
    }
}

/// The fields of a message are part of the outer message: with `3 update as Inline`, its fields 1 and 2 become 3 and 4.
/// [`Schema`] panics if a number is then used twice.
pub struct Inline;

impl<T: Message> Format<T> for Inline {
    #[inline]
    fn put(value: &T, number: u32, out: &mut Vec<u8>) {
        value.write_fields(number - 1, out);
    }

    #[inline]
    fn take(number: u32, fields: &Fields) -> Result<T, Malformed> {
        T::read_fields(number - 1, fields)
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_inline(name, |schema| T::describe_fields(number - 1, schema));
    }
}

/// A message that must be present, because its empty value would be wrong.
pub struct Required;

impl<T: Message> Format<T> for Required {
    fn put(value: &T, number: u32, out: &mut Vec<u8>) {
        value.write(number, out);
    }

    fn take(number: u32, fields: &Fields) -> Result<T, Malformed> {
        let value = fields.last(number).map_or_else(|| Err(Malformed::missing()), T::read);
        value.map_err(|error| error.in_field(number))
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        let kind = format!("required {}", T::describe(schema));
        schema.add_field(&kind, name, number);
    }
}

/// A message that is omitted if it has the default value. Other messages are always written.
pub struct OmitDefault;

impl<T: Message + Default + PartialEq> Format<T> for OmitDefault {
    fn put(value: &T, number: u32, out: &mut Vec<u8>) {
        if *value != T::default() {
            value.write(number, out);
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<T, Malformed> {
        fields.last(number).map_or_else(|| Ok(T::default()), T::read)
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        <Plain as Format<Option<T>>>::describe(number, name, schema);
    }
}

/// A map as a list of its values, each with its key in field 1.
pub struct Keyed;

impl<K: Value + Ord, V: Message> Format<BTreeMap<K, V>> for Keyed {
    fn put(map: &BTreeMap<K, V>, number: u32, out: &mut Vec<u8>) {
        for (key, value) in map {
            write_message(number, out, |out| {
                key.put(1, out);
                value.write_fields(0, out);
            });
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<BTreeMap<K, V>, Malformed> {
        if fields.last(number).is_none() {
            return Ok(BTreeMap::new());
        }
        let entries = fields.all(number).map(|entry| {
            entry.with_fields(|fields| Ok((K::take(1, fields)?, V::read_fields(0, fields)?)))
        });
        entries.collect()
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        let entry = schema.add_message(format!("{}Entry", V::name()), |schema| {
            <Plain as Format<K>>::describe(1, "key", schema);
            V::describe_fields(0, schema);
        });
        schema.add_field(&format!("repeated {entry}"), name, number);
    }
}

/// A list of numbers in one field.
pub struct Packed;

impl Format<Vec<u64>> for Packed {
    fn put(values: &Vec<u64>, number: u32, out: &mut Vec<u8>) {
        if !values.is_empty() {
            write_message(number, out, |out| {
                values.iter().for_each(|value| write_varint(*value, out))
            });
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<Vec<u64>, Malformed> {
        let mut values = Vec::new();
        for payload in fields.all(number) {
            let mut rest = payload.slice()?;
            while !rest.is_empty() {
                values.push(decode_varint(&mut rest).map_err(Malformed::new)?);
            }
        }
        Ok(values)
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_field("packed uint64", name, number);
    }
}

/// A number with four bytes.
pub struct Fixed32;

impl Format<u32> for Fixed32 {
    fn put(value: &u32, number: u32, out: &mut Vec<u8>) {
        if *value != 0 {
            write_key(number, WireType::ThirtyTwoBit, out);
            out.extend_from_slice(&value.to_le_bytes());
        }
    }

    fn take(number: u32, fields: &Fields) -> Result<u32, Malformed> {
        fields.last(number).map_or(Ok(0), |payload| payload.fixed32())
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_field("fixed32", name, number);
    }
}

/// A signed number with the sign in its lowest bit.
pub struct Zigzag;

impl Format<Option<i64>> for Zigzag {
    fn put(value: &Option<i64>, number: u32, out: &mut Vec<u8>) {
        value.map(|value| ((value << 1) ^ (value >> 63)) as u64).put(number, out);
    }

    fn take(number: u32, fields: &Fields) -> Result<Option<i64>, Malformed> {
        let bits: Option<u64> = Member::take(number, fields)?;
        Ok(bits.map(|bits| (bits >> 1) as i64 ^ -((bits & 1) as i64)))
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_field("optional sint64", name, number);
    }
}

impl Format<i32> for Zigzag {
    fn put(value: &i32, number: u32, out: &mut Vec<u8>) {
        <Self as Format<Option<i64>>>::put(
            &(*value != 0).then_some(i64::from(*value)),
            number,
            out,
        );
    }

    fn take(number: u32, fields: &Fields) -> Result<i32, Malformed> {
        let value = <Self as Format<Option<i64>>>::take(number, fields)?;
        value.unwrap_or(0).try_into().map_err(Malformed::new)
    }

    fn describe(number: u32, name: &str, schema: &mut Schema) {
        schema.add_field("sint32", name, number);
    }
}
