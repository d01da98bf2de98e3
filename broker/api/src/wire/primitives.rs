//! The encoding of numbers, texts, pairs and other types of the standard library.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::{
    BUFFER_BYTES, Delimited, Fields, Format, Malformed, Member, Message, Payload, Plain, Schema,
    Value, write_bytes, write_message, write_number,
};

/// Implements [`Value`] for a type whose default value is omitted.
macro_rules! scalar {
    ($type:ty, $name:literal, |$value:ident, $number:ident, $out:ident| $write:expr, $read:expr) => {
        impl Value for $type {
            #[inline]
            fn write(&self, $number: u32, $out: &mut Vec<u8>) {
                let $value = self;
                $write
            }

            #[inline]
            fn write_or_omit(&self, number: u32, out: &mut Vec<u8>) {
                if *self != Self::default() {
                    self.write(number, out);
                }
            }

            #[inline]
            fn read(payload: Payload) -> Result<Self, Malformed> {
                let read: fn(Payload) -> Result<Self, Malformed> = $read;
                read(payload)
            }

            #[inline]
            fn absent() -> Result<Self, Malformed> {
                Ok(Self::default())
            }

            fn describe(_: &mut Schema) -> String {
                $name.to_owned()
            }
        }
    };
}

scalar!(
    String,
    "string",
    |text, number, out| write_bytes(number, text.as_bytes(), out),
    |payload| { payload.text().map(str::to_owned) }
);

impl Delimited for String {
    fn write_content(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

scalar!(Bytes, "bytes", |bytes, number, out| write_payload(number, bytes, out), |payload| payload
    .bytes());

// Unlike `Bytes`, it does not keep the buffer from which it was decoded.
scalar!(Box<[u8]>, "bytes", |bytes, number, out| write_payload(number, bytes, out), |payload| {
    payload.slice().map(Box::from)
});

fn write_payload(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    // With room for the following fields, the buffer does not grow again and copy the payload.
    if bytes.len() > BUFFER_BYTES / 2 {
        out.reserve(bytes.len() + BUFFER_BYTES);
    }
    write_bytes(number, bytes, out);
}

macro_rules! numbers {
    ($($type:ty: $name:literal),*) => {$(
        // All of these types fit, and a negative number is encoded as in two's complement.
        scalar!($type, $name, |value, number, out| write_number(number, *value as u64, out), |payload| {
            let number = payload.number()?;
            let value = number as $type;
            if value as u64 == number { Ok(value) } else { Err(Malformed::new("number out of range")) }
        });
    )*};
}

numbers!(u8: "uint8", u16: "uint16", u32: "uint32", u64: "uint64", usize: "uint64", i32: "int32", i64: "int64");

scalar!(bool, "bool", |value, number, out| write_number(number, (*value).into(), out), |payload| {
    Ok(payload.number()? != 0)
});

through!(
    Duration,
    u64,
    |duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
    |millis| { Ok(Duration::from_millis(millis)) }
);

impl Value for () {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        write_bytes(number, &[], out);
    }

    fn write_or_omit(&self, _: u32, _: &mut Vec<u8>) {}

    fn read(_: Payload) -> Result<Self, Malformed> {
        Ok(())
    }

    fn absent() -> Result<Self, Malformed> {
        Ok(())
    }

    fn describe(_: &mut Schema) -> String {
        "Empty".to_owned()
    }
}

impl<const N: usize> Value for [u8; N] {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        write_bytes(number, self, out);
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        payload.slice()?.try_into().map_err(|_| Malformed::new(format!("expected {N} bytes")))
    }

    fn describe(_: &mut Schema) -> String {
        format!("bytes[{N}]")
    }
}

impl<T: Message> Message for Box<T> {
    fn write_fields(&self, base: u32, out: &mut Vec<u8>) {
        T::write_fields(self, base, out);
    }

    fn read_fields(base: u32, fields: &Fields) -> Result<Self, Malformed> {
        T::read_fields(base, fields).map(Self::new)
    }

    fn describe_fields(base: u32, schema: &mut Schema) {
        T::describe_fields(base, schema);
    }

    fn name() -> String {
        T::name()
    }
}

impl<A: Member, B: Member> Message for (A, B) {
    fn write_fields(&self, base: u32, out: &mut Vec<u8>) {
        self.0.put(base + 1, out);
        self.1.put(base + 2, out);
    }

    fn read_fields(base: u32, fields: &Fields) -> Result<Self, Malformed> {
        Ok((A::take(base + 1, fields)?, B::take(base + 2, fields)?))
    }

    fn describe_fields(base: u32, schema: &mut Schema) {
        <Plain as Format<A>>::describe(base + 1, "first", schema);
        <Plain as Format<B>>::describe(base + 2, "second", schema);
    }
}

/// A message with the value in field 1, or the error in field 2.
impl<T: Member, E: Value> Value for Result<T, E> {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        write_message(number, out, |out| match self {
            Ok(value) => value.put(1, out),
            Err(error) => error.write(2, out),
        });
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        payload.with_fields(|fields| match fields.last(2) {
            Some(error) => E::read(error).map(Err),
            None => T::take(1, fields).map(Ok),
        })
    }

    fn describe(schema: &mut Schema) -> String {
        schema.add_message(Schema::name_of::<Self>(), |schema| {
            <Plain as Format<T>>::describe(1, "value", schema);
            <Plain as Format<Option<E>>>::describe(2, "error", schema);
        })
    }
}

impl<T: Value> Value for Arc<T> {
    fn write(&self, number: u32, out: &mut Vec<u8>) {
        T::write(self, number, out);
    }

    fn read(payload: Payload) -> Result<Self, Malformed> {
        T::read(payload).map(Self::new)
    }

    fn describe(schema: &mut Schema) -> String {
        T::describe(schema)
    }
}
