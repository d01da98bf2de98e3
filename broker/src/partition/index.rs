//! Counters of identities, and indexes of a few properties, so that queries do not have to read all records.
//!
//! An index is updated in the same batch as its record, so it is always current. The indexes of connection state and
//! status contain only the rarer of their two values, because a query for the other one has to read most records
//! anyway.

use ironhub_domain::device::{DeviceIdentity, DeviceStatus, Presence};
use ironhub_domain::limits::INDEX_VALUE_BYTES_MAX;
use ironhub_domain::twin::Twin;
use serde_json::Value;

pub use ironhub_api::views::RegistryCounts;

/// The index of connected devices and modules. Its only value is `Connected`.
pub const CONNECTION_STATE: &str = "connectionState";
/// The index of disabled devices. Its only value is `disabled`.
pub const STATUS: &str = "status";

/// The index of devices and modules with a trouble, by its kind and cause.
pub const TROUBLE: &str = "trouble";

/// The index of devices by the scope of their parent.
pub const PARENT: &str = "parentScopes";

/// The name of the index for a path of tags.
pub fn tag(path: &str) -> String {
    format!("tags.{path}")
}

/// Marks a truncated text. The byte is not valid UTF-8, so no complete text ends with it.
const CUT: u8 = 0xff;

/// Encodes a value for an index key, or returns `None` for values that are not indexed. Values that a query considers
/// equal have the same encoding. Different values can also have the same encoding, unless [`value_of`] returns the
/// value.
pub fn index_value(value: &Value) -> Option<Vec<u8>> {
    let (kind, text) = match value {
        Value::String(text) => (b's', text.clone()),
        Value::Bool(value) => (b'b', value.to_string()),
        // Numbers are encoded as doubles, so that 1 and 1.0 are equal.
        Value::Number(number) => (b'n', number.as_f64()?.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => return None,
    };
    let end = text.bytes().position(|byte| byte == 0).unwrap_or(text.len());
    let end = end.min(INDEX_VALUE_BYTES_MAX);
    let mut form = vec![kind];
    form.extend(text.bytes().take(end));
    if end < text.len() {
        form.push(CUT);
    }
    Some(form)
}

/// Returns the value with this encoding, or `None` if several different values have it.
pub fn value_of(form: &[u8]) -> Option<Value> {
    /// All integers below this limit have an exact representation as a double.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    let (kind, text) = form.split_first()?;
    let text = std::str::from_utf8(text).ok()?;
    match kind {
        b's' => Some(text.into()),
        b'b' => text.parse().ok().map(Value::Bool),
        b'n' => {
            let number: f64 = text.parse().ok()?;
            let value =
                if number.fract() == 0.0 { Value::from(number as i64) } else { number.into() };
            (number.abs() < EXACT).then_some(value)
        }
        _ => None,
    }
}

/// An index entry: the name of the index and the encoded value.
pub(super) type Entry = (String, Vec<u8>);

pub(super) fn of_device(device: Option<&DeviceIdentity>) -> Vec<Entry> {
    let disabled = device.is_some_and(|device| device.status == DeviceStatus::Disabled);
    let value = Value::from(DeviceStatus::Disabled.as_str());
    let parent = device.and_then(|device| device.parent_scopes.first());
    let parent = parent.map(|scope| (PARENT.to_owned(), scope.as_str().into()));
    entries(disabled.then_some((STATUS.to_owned(), value)).into_iter().chain(parent))
}

pub(super) fn of_presence(presence: Option<&Presence>) -> Vec<Entry> {
    let connected = presence.is_some_and(|presence| presence.connected);
    let trouble = presence.and_then(|presence| presence.trouble.as_ref());
    let trouble = trouble
        .map(|trouble| (TROUBLE.to_owned(), trouble.kind.index_value(&trouble.cause).into()));
    entries(
        connected
            .then(|| (CONNECTION_STATE.to_owned(), "Connected".into()))
            .into_iter()
            .chain(trouble),
    )
}

pub(super) fn of_twin(twin: Option<&Twin>, paths: &[String]) -> Vec<Entry> {
    let Some(twin) = twin else { return Vec::new() };
    entries(paths.iter().filter_map(|path| {
        let mut names = path.split('.');
        let first = twin.tags.get(names.next()?)?;
        let value = names.try_fold(first, |value, name| value.get(name))?;
        Some((tag(path), value.clone()))
    }))
}

fn entries(found: impl IntoIterator<Item = (String, Value)>) -> Vec<Entry> {
    found.into_iter().filter_map(|(name, value)| Some((name, index_value(&value)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unambiguous_values_can_be_decoded() {
        let long = "x".repeat(INDEX_VALUE_BYTES_MAX);
        for (json, is_unambiguous) in [
            ("\"\"", true),
            (r#""a\u0001\u00e4""#, true),
            (r#""a\u0000""#, false),
            ("true", true),
            ("false", true),
            ("0", true),
            ("-7", true),
            ("7.0", true),
            ("0.1", true),
            ("-1e-300", false),
            ("-1e-30", true),
            ("9007199254740991", true),
            ("9007199254740993", false),
            ("1e300", false),
            (&format!("\"{long}\""), true),
            (&format!("\"{long}y\""), false),
            (&format!("\"{}\u{e4}\"", &long[1..]), false),
        ] {
            let value: Value = serde_json::from_str(json).unwrap();
            let found = value_of(&index_value(&value).unwrap());
            let key = ironhub_domain::query::index_key;
            assert_eq!(
                found.as_ref().and_then(key),
                is_unambiguous.then(|| key(&value).unwrap()),
                "{json}"
            );
        }
        assert_eq!(value_of(b""), None);
    }

    #[test]
    fn values_that_are_equal_in_queries_have_the_same_encoding() {
        let form = |json: &str| index_value(&serde_json::from_str(json).unwrap());
        for (a, b, same) in [
            ("1", "1.0", true),
            ("1", "\"1\"", false),
            ("true", "\"true\"", false),
            ("\"a\"", "\"A\"", false),
            ("\"a\\u0000b\"", "\"a\\u0000c\"", true),
            ("-1", "1", false),
            ("4503599627370495", "4503599627370494", false),
        ] {
            assert_eq!(form(a) == form(b), same, "{a} {b}");
        }
        for nothing in ["null", "[1]", "{}"] {
            assert_eq!(form(nothing), None);
        }
        let long = |end: char| Value::from(format!("{}{end}", "x".repeat(INDEX_VALUE_BYTES_MAX)));
        assert_eq!(index_value(&long('a')), index_value(&long('b')));
    }
}
