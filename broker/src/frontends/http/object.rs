//! Deserializes JSON objects strictly. Derived deserializers also accept an array of the field values, which no client
//! intends. Member names can have any letter case, as in Azure IoT Hub. If a member has several spellings, the exact one
//! counts: Node's `azure-iothub` up to 1.16.4 sends both `symmetricKey` and `SymmetricKey`.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;

/// A struct that is accepted only as a JSON object. It must be read from a slice or a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(ObjectDeserializer(deserializer)).map(Object)
    }
}

/// The member names of a struct.
type Names = &'static [&'static str];

struct ObjectDeserializer<D>(D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for ObjectDeserializer<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_struct("", &[], visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(ObjectVisitor { names, visitor })
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

struct ObjectVisitor<V> {
    names: Names,
    visitor: V,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for ObjectVisitor<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        let input = Some(input);
        self.visitor.visit_map(Members {
            input,
            names: self.names,
            found: BTreeMap::new(),
            value: None,
        })
    }
}

/// Returns members with another spelling last, and only if the exact name did not occur.
struct Members<'de, A> {
    /// `None` after its end.
    input: Option<A>,
    names: Names,
    /// The names that occurred, with their value if the spelling was never exact.
    found: BTreeMap<&'static str, Option<&'de RawValue>>,
    /// The value of the current member, after the end of the input.
    value: Option<&'de RawValue>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Members<'de, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(input) = &mut self.input {
            let Some(key) = input.next_key::<String>()? else {
                self.input = None;
                break;
            };
            match self.names.iter().copied().find(|name| name.eq_ignore_ascii_case(&key)) {
                Some(name) if name != key => {
                    let value = input.next_value()?;
                    self.found.entry(name).or_insert(Some(value));
                }
                exact => {
                    self.found.extend(exact.map(|name| (name, None)));
                    return seed.deserialize(key.into_deserializer()).map(Some);
                }
            }
        }
        while let Some((name, value)) = self.found.pop_first() {
            if value.is_some() {
                self.value = value;
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        match (&mut self.input, self.value.take()) {
            (Some(input), _) => input.next_value_seed(seed),
            (None, Some(value)) => seed.deserialize(value).map_err(Error::custom),
            (None, None) => Err(Error::custom("a member has no name")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Deserialize, PartialEq)]
    struct Inner {
        x: Option<u8>,
    }

    #[derive(Debug, Deserialize, PartialEq)]
    struct Outer {
        inner: Option<Object<Inner>>,
    }

    #[test]
    fn refuses_arrays_and_accepts_null_for_options() {
        let check = |json: &str, expected: Option<Option<u8>>| {
            let read = serde_json::from_str::<Object<Outer>>(json);
            let read = read.ok().map(|outer| outer.0.inner.and_then(|inner| inner.0.x));
            assert_eq!(read, expected, "{json}");
        };
        check(r#"{"inner":{"x":7},"more":1}"#, Some(Some(7)));
        check(r#"{"Inner":{"X":7}}"#, Some(Some(7)));
        check(r#"{"INNER":{"x":7}}"#, Some(Some(7)));
        check(r#"{"inner":{"x":7},"Inner":{"x":8}}"#, Some(Some(7)));
        check(r#"{"Inner":{"x":8},"inner":{"X":9,"x":7}}"#, Some(Some(7)));
        check(r#"{"inner":{},"inner":{}}"#, None);
        check(r#"{"Inner":[7]}"#, None);
        check(r#"{"inner":{}}"#, Some(None));
        check(r#"{"inner":null}"#, Some(None));
        check("{}", Some(None));
        check(r#"{"inner":[7]}"#, None);
        check(r#"[{"x":7}]"#, None);
        check("[null]", None);
        check("null", None);
    }
}
