//! Converts AMQP values of properties to text, because the hub and all other protocols store properties as text
//! (device-protocols.md 3.8, service-protocols.md 3.4).

use ironhub_domain::HubError;
use ironhub_domain::time::UnixMs;
use ironhub_wire::amqp::{MessageId, Value};
use uuid::Uuid;

/// The reason for which a value cannot be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotText {
    /// Replacement characters would silently change the data.
    #[error("binary properties must be UTF-8")]
    Binary,
    /// Lists, maps, decimals and similar types.
    #[error("properties must be strings, numbers, timestamps or UUIDs")]
    Type,
}

impl From<NotText> for HubError {
    fn from(why: NotText) -> Self {
        Self::InvalidArgument(why.to_string())
    }
}

/// Converts a value as the other protocols represent it. Null stays null.
pub(super) fn text_of(value: &Value) -> Result<Option<String>, NotText> {
    Ok(Some(match value {
        Value::Null => return Ok(None),
        Value::String(text) => text.as_str().to_owned(),
        Value::Symbol(symbol) => symbol.as_str().to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Timestamp(ms) => iso8601(*ms),
        Value::Ulong(n) => n.to_string(),
        Value::Float(n) => n.to_string(),
        Value::Double(n) => n.to_string(),
        Value::Char(c) => c.to_string(),
        Value::Uuid(bytes) => Uuid::from_bytes(*bytes).to_string(),
        Value::Binary(bytes) => std::str::from_utf8(bytes).map_err(|_| NotText::Binary)?.to_owned(),
        Value::Ubyte(_)
        | Value::Ushort(_)
        | Value::Uint(_)
        | Value::Byte(_)
        | Value::Short(_)
        | Value::Int(_)
        | Value::Long(_) => value.as_integer().unwrap_or_default().to_string(),
        Value::Decimal32(_)
        | Value::Decimal64(_)
        | Value::Decimal128(_)
        | Value::List(_)
        | Value::Map(_)
        | Value::Array(_)
        | Value::Described(_) => return Err(NotText::Type),
    }))
}

/// Times before 1970 are shown as 1970-01-01.
pub(super) fn iso8601(ms: i64) -> String {
    UnixMs(u64::try_from(ms).unwrap_or(0)).iso8601()
}

/// Converts a message id or correlation id.
pub(super) fn id_text(id: Option<MessageId>) -> Result<Option<String>, NotText> {
    id.map_or(Ok(None), |id| text_of(&id.to_value()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ironhub_wire::amqp::Map;

    use super::*;

    fn check(value: Value, expected: Result<Option<&str>, NotText>) {
        let shown = text_of(&value);
        assert_eq!(shown.as_ref().map(Option::as_deref).map_err(|why| *why), expected, "{value:?}");
    }

    #[test]
    fn converts_simple_types_and_refuses_others() {
        let id = [0x0f, 0x1e, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255];
        check(Value::string("v"), Ok(Some("v")));
        check(Value::symbol("s"), Ok(Some("s")));
        check(Value::Null, Ok(None));
        check(Value::Bool(true), Ok(Some("true")));
        check(Value::Int(-5), Ok(Some("-5")));
        check(Value::Ulong(u64::MAX), Ok(Some("18446744073709551615")));
        check(Value::Double(1.5), Ok(Some("1.5")));
        check(Value::Timestamp(1_767_323_045_678), Ok(Some("2026-01-02T03:04:05.678Z")));
        check(Value::Timestamp(-1), Ok(Some("1970-01-01T00:00:00.000Z")));
        check(Value::Uuid(id), Ok(Some("0f1e0203-0405-0607-0809-0a0b0c0d0eff")));
        check(Value::Binary(Bytes::from_static(b"b")), Ok(Some("b")));
        check(Value::Binary(Bytes::from_static(&[0xff])), Err(NotText::Binary));
        check(Value::List(Vec::new()), Err(NotText::Type));
        check(Value::Map(Map::default()), Err(NotText::Type));
    }
}
