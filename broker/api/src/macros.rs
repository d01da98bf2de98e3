//! Macros that define the encoding of types by the numbers of their fields and variants.

/// Encodes a struct as a message: `message!(Thumbprints { 1 primary, 2 secondary });`
///
/// `3 number as Fixed32` gives a field another [`Format`](crate::wire::Format). Fields in a following `skip { a, b }` are
/// not encoded and get their default value.
#[macro_export]
macro_rules! message {
    ($type:ty { $($number:literal $field:ident $(as $format:ty)?),* $(,)? }
        $(skip { $($skipped:ident),* })?) => {
        impl $crate::wire::Message for $type {
            fn write_fields(&self, _base: u32, _out: &mut Vec<u8>) {
                $(<$crate::field_format!($($format)?) as $crate::wire::Format<_>>::put(
                    &self.$field, _base + $number, _out,
                );)*
            }

            fn read_fields(
                _base: u32,
                _fields: &$crate::wire::Fields,
            ) -> Result<Self, $crate::wire::Malformed> {
                Ok(Self {
                    $($field: $crate::take_field!(_fields, _base + $number $(, $format)?),)*
                    $($($skipped: Default::default(),)*)?
                })
            }

            fn describe_fields(_base: u32, _schema: &mut $crate::wire::Schema) {
                $(let $field = $crate::describe_field!(_schema, _base + $number, $field $(, $format)?);)*
                // Never called. It tells the compiler the types of the fields.
                let _ = || Some(Self { $($field: $field?,)* $($($skipped: Default::default(),)*)? });
            }
        }
    };
}

/// Encodes an enum as a message with one field, whose number is that of the variant. The field contains:
///
/// | variant | content |
/// | --- | --- |
/// | `1 Any` | nothing |
/// | `2 Stored { 1 uri, 2 bytes }`, `3 Change(1 id, 2 new_id)` | a message with these fields, as in [`message!`] |
/// | `4 Tags(tags)` | a message with the value in field 1 |
/// | `5 Sas(..keys)` | the value itself, which is a message or a text |
#[macro_export]
macro_rules! choice {
    ($type:ty { $($number:literal $variant:ident
        $(($value:ident))?
        $((..$content:ident))?
        $(($($place:literal $item:ident),+))?
        $({ $($inner:literal $field:ident $(as $format:ty)?),* $(,)? })?
    ),* $(,)? }) => {
        impl $crate::wire::Choice for $type {
            fn variant(&self) -> u32 {
                match self { $(Self::$variant { .. } => $number),* }
            }

            fn write_variant(&self, _out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($value))? $(($content))? $(($($item),+))? $({ $($field),* })? => {
                        $($crate::wire::Member::put($value, 1, _out);)?
                        $($crate::wire::Delimited::write_content($content, _out);)?
                        $($($crate::wire::Member::put($item, $place, _out);)+)?
                        $($(<$crate::field_format!($($format)?) as $crate::wire::Format<_>>::put(
                            $field, $inner, _out,
                        );)*)?
                    }
                )*}
            }

            fn read_variant(
                number: u32,
                content: $crate::wire::Payload,
            ) -> Option<Result<Self, $crate::wire::Malformed>> {
                match number {
                    $($number => Some($crate::choice!(@read content, $variant $(..$content)?, |_fields| Ok(
                        Self::$variant
                            $(({ let $value = $crate::take_field!(_fields, 1); $value }))?
                            $(($($crate::take_field!(_fields, $place)),+))?
                            $({ $($field: $crate::take_field!(_fields, $inner $(, $format)?)),* })?
                    ))),)*
                    _ => None,
                }
            }
        }

        impl $crate::wire::Message for $type {
            fn write_fields(&self, base: u32, out: &mut Vec<u8>) {
                let number = base + $crate::wire::Choice::variant(self);
                $crate::wire::write_message(number, out, |out| {
                    $crate::wire::Choice::write_variant(self, out);
                });
            }

            fn read_fields(
                base: u32,
                fields: &$crate::wire::Fields,
            ) -> Result<Self, $crate::wire::Malformed> {
                fields.read_choice(base)
            }

            fn describe_fields(base: u32, schema: &mut $crate::wire::Schema) {
                $($crate::choice!(@describe schema, base + $number, $variant $(..$content)?, |_schema| {
                    $(let $value = $crate::describe_field!(_schema, 1, $value);)?
                    $($(let $item = $crate::describe_field!(_schema, $place, $item);)+)?
                    $($(let $field = $crate::describe_field!(_schema, $inner, $field $(, $format)?);)*)?
                    let _ = || Some(Self::$variant $(($value?))? $(($($item?),+))? $({ $($field: $field?),* })?);
                });)*
            }
        }
    };
    (@read $payload:ident, $variant:ident ..$content:ident, $unused:expr) => {
        $crate::wire::Value::read($payload).map(Self::$variant)
    };
    (@read $payload:ident, $variant:ident, $read:expr) => {
        $payload.with_fields($read)
    };
    (@describe $schema:ident, $number:expr, $variant:ident ..$content:ident, $unused:expr) => {
        let _ = $schema.add_inferred_variant($number, stringify!($variant)).map(Self::$variant);
    };
    (@describe $schema:ident, $number:expr, $variant:ident, $describe:expr) => {
        let name = format!("{}.{}", $crate::wire::Schema::name_of::<Self>(), stringify!($variant));
        let kind = format!("oneof {}", $schema.add_message(name, $describe));
        $schema.add_field(&kind, stringify!($variant), $number);
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! field_format {
    () => {
        $crate::wire::Plain
    };
    ($format:ty) => {
        $format
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! take_field {
    ($fields:ident, $number:expr $(, $format:ty)?) => {
        <$crate::field_format!($($format)?) as $crate::wire::Format<_>>::take($number, $fields)?
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! describe_field {
    ($schema:ident, $number:expr, $field:ident $(, $format:ty)?) => {
        $schema.add_inferred::<$crate::field_format!($($format)?), _>($number, stringify!($field))
    };
}

/// Encodes an enum without data as a number: `names!(NoticeKind { 1 Feedback, 2 FileUpload });`
///
/// A variant with the number 0 is the default, and is omitted.
#[macro_export]
macro_rules! names {
    ($type:ty { $($number:literal $variant:ident),* $(,)? }) => {
        $crate::through!(@value $type, u32, |value| match value { $(Self::$variant => $number),* },
            |number| match number {
                $($number => Ok(Self::$variant),)*
                _ => Err($crate::wire::Malformed::new(format!("unknown {} {number}", stringify!($type)))),
            },
            |schema| schema.add_enum::<Self>(&[$(($number, stringify!($variant))),*]));
    };
}

/// Encodes a type as a text: `text!(DeviceId, DeviceId::as_str, DeviceId::new);`
#[macro_export]
macro_rules! text {
    ($type:ty, $write:expr, $read:expr) => {
        impl $crate::wire::Value for $type {
            fn write(&self, number: u32, out: &mut Vec<u8>) {
                let text: &str = ($write)(self);
                $crate::wire::write_bytes(number, text.as_bytes(), out);
            }

            fn read(payload: $crate::wire::Payload) -> Result<Self, $crate::wire::Malformed> {
                ($read)(payload.text()?).map_err($crate::wire::Malformed::from)
            }

            fn absent() -> Result<Self, $crate::wire::Malformed> {
                Self::read($crate::wire::Payload::from("".as_bytes()))
            }

            fn describe(_: &mut $crate::wire::Schema) -> String {
                "string".to_owned()
            }
        }
    };
}

/// Encodes a type through another one: `through!(UnixMs, u64, |time| time.0, |number| Ok(UnixMs(number)));`
///
/// With `through!(message Type, ..)` the other type is a [`Message`](crate::wire::Message), and so is this one.
#[macro_export]
macro_rules! through {
    (message $type:ty, $other:ty, $write:expr, $read:expr) => {
        impl $crate::wire::Message for $type {
            fn write_fields(&self, base: u32, out: &mut Vec<u8>) {
                let write: fn(&$type) -> $other = $write;
                $crate::wire::Message::write_fields(&write(self), base, out);
            }

            fn read_fields(
                base: u32,
                fields: &$crate::wire::Fields,
            ) -> Result<Self, $crate::wire::Malformed> {
                let read: fn($other) -> Result<$type, $crate::wire::Malformed> = $read;
                read($crate::wire::Message::read_fields(base, fields)?)
            }

            fn describe_fields(base: u32, schema: &mut $crate::wire::Schema) {
                <$other as $crate::wire::Message>::describe_fields(base, schema);
            }
        }
    };
    (@value $type:ty, $other:ty, $write:expr, $read:expr, $describe:expr) => {
        impl $crate::wire::Value for $type {
            #[inline]
            fn write(&self, number: u32, out: &mut Vec<u8>) {
                let write: fn(&$type) -> $other = $write;
                $crate::wire::Value::write(&write(self), number, out);
            }

            #[inline]
            fn write_or_omit(&self, number: u32, out: &mut Vec<u8>) {
                let write: fn(&$type) -> $other = $write;
                $crate::wire::Value::write_or_omit(&write(self), number, out);
            }

            #[inline]
            fn read(payload: $crate::wire::Payload) -> Result<Self, $crate::wire::Malformed> {
                let read: fn($other) -> Result<$type, $crate::wire::Malformed> = $read;
                read($crate::wire::Value::read(payload)?)
            }

            #[inline]
            fn absent() -> Result<Self, $crate::wire::Malformed> {
                let read: fn($other) -> Result<$type, $crate::wire::Malformed> = $read;
                read($crate::wire::Value::absent()?)
            }

            fn describe(schema: &mut $crate::wire::Schema) -> String {
                let describe: fn(&mut $crate::wire::Schema) -> String = $describe;
                describe(schema)
            }
        }
    };
    ($type:ty, $other:ty, $write:expr, $read:expr) => {
        $crate::through!(@value $type, $other, $write, $read, <$other as $crate::wire::Value>::describe);
    };
}

/// Defines a request with its number, fields and reply, its [`Effect`](crate::Effect), and where it is answered:
///
/// ```ignore
/// request! {
///     /// Reads the twin of an identity.
///     20 GetTwin { 1 identity: IdentityId } -> TwinView, Read at |request| Place::Device(&request.identity.device);
/// }
/// ```
macro_rules! request {
    ($($(#[$doc:meta])* $kind:literal $name:ident {
        $($(#[$about:meta])* $number:literal $field:ident: $type:ty),* $(,)?
    } -> $reply:ty, $effect:ident at $place:expr;)*) => {$(
        $(#[$doc])*
        #[allow(missing_docs, reason = "fields without a comment are named after their types")]
        #[derive(Clone, Debug)]
        pub struct $name {
            $($(#[$about])* pub $field: $type,)*
        }

        $crate::message!($name { $($number $field),* });

        impl $crate::Request for $name {
            type Reply = $reply;
            const KIND: u32 = $kind;
            const NAME: &'static str = stringify!($name);
            const EFFECT: $crate::Effect = $crate::Effect::$effect;

            fn place(&self) -> $crate::Place<'_> {
                let place: fn(&Self) -> $crate::Place<'_> = $place;
                place(self)
            }
        }
    )*};
}
