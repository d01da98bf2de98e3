//! Deserializes JSON objects strictly. Derived deserializers also accept an array of the field values, which no client
//! intends. Member names can begin with a capital letter, as some clients of Azure IoT Hub write them.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A `T` that is accepted only as a JSON object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(PhantomData))
    }
}

struct Members<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Members<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Self::Value, A::Error> {
        T::deserialize(MapAccessDeserializer::new(CamelCase(members))).map(Object)
    }
}

/// Converts the first letter of member names to lower case.
struct CamelCase<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for CamelCase<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        self.0.next_key_seed(Name(seed))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}

struct Name<K>(K);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for Name<K> {
    type Value = K::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<K::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de, K: DeserializeSeed<'de>> Visitor<'de> for Name<K> {
    type Value = K::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<K::Value, E> {
        match name.split_at_checked(1) {
            Some((first, rest)) if first.as_bytes()[0].is_ascii_uppercase() => {
                let name = first.to_ascii_lowercase() + rest;
                self.0.deserialize(name.into_deserializer())
            }
            _ => self.0.deserialize(name.into_deserializer()),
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
        check(r#"{"inner":{}}"#, Some(None));
        check(r#"{"inner":null}"#, Some(None));
        check("{}", Some(None));
        check(r#"{"inner":[7]}"#, None);
        check(r#"[{"x":7}]"#, None);
        check("[null]", None);
        check("null", None);
    }
}
