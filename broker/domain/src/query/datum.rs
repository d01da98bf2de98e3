//! The values of expressions, and their comparison. An undefined value is `None` instead of a datum.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt::Write as _;

use serde_json::{Number, Value};

/// A JSON value, borrowed from the row if possible.
#[derive(Clone, Debug, PartialEq)]
pub enum Datum<'a> {
    /// `null`
    Null,
    Bool(bool),
    Number(Number),
    Text(Cow<'a, str>),
    /// An object or array. It cannot be compared.
    Composite(Cow<'a, Value>),
}

impl<'a> Datum<'a> {
    /// A borrowed string.
    pub fn text(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// An owned string.
    pub fn string(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }

    /// Converts a number. It becomes an integer if a double represents it exactly. Returns `None` for infinity and NaN.
    pub(super) fn number(number: f64) -> Option<Self> {
        /// All integers up to this one are exact doubles.
        const EXACT: f64 = 9_007_199_254_740_992.0;
        if number.fract() == 0.0 && number.abs() <= EXACT {
            Some(Self::Number((number as i64).into()))
        } else {
            Number::from_f64(number).map(Self::Number)
        }
    }

    pub fn into_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(value),
            Self::Number(number) => Value::Number(number),
            Self::Text(text) => Value::String(text.into_owned()),
            Self::Composite(value) => value.into_owned(),
        }
    }

    /// Whether two primitives are equal. Values of different types are not equal. Returns `None` for objects and
    /// arrays.
    pub(super) fn equals(&self, other: &Self) -> Option<bool> {
        match (self, other) {
            (Self::Composite(_), _) | (_, Self::Composite(_)) => None,
            (Self::Number(a), Self::Number(b)) => Some(compare_numbers(a, b) == Ordering::Equal),
            (a, b) => Some(a == b),
        }
    }

    /// The order of two primitives of the same type. Strings are ordered by their characters, and false comes before
    /// true. Returns `None` for other values.
    pub(super) fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Null, Self::Null) => Some(Ordering::Equal),
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::Number(a), Self::Number(b)) => Some(compare_numbers(a, b)),
            (Self::Text(a), Self::Text(b)) => Some(a.cmp(b)),
            _ => None,
        }
    }

    /// The order of types for MIN and MAX. Returns `None` for objects and arrays.
    pub(super) fn rank(&self) -> Option<u8> {
        match self {
            Self::Null => Some(0),
            Self::Bool(_) => Some(1),
            Self::Number(_) => Some(2),
            Self::Text(_) => Some(3),
            Self::Composite(_) => None,
        }
    }

    /// Appends a text that is equal only for equal values.
    pub(super) fn write_key(&self, key: &mut String) {
        match self {
            Self::Null => key.push('n'),
            Self::Bool(value) => key.push(if *value { 't' } else { 'f' }),
            Self::Number(number) => match to_integer(number) {
                Some(whole) => drop(write!(key, "#{whole}")),
                None => drop(write!(key, "#{number}")),
            },
            Self::Text(text) => {
                key.push('\'');
                key.push_str(text);
            }
            Self::Composite(value) => drop(write!(key, "{value}")),
        }
    }
}

/// The key of a value in an index. Keys are equal if the values are, for example 1 and 1.0. Returns `None` for objects
/// and arrays.
pub fn index_key(value: &Value) -> Option<String> {
    let datum = Datum::from(value);
    datum.rank()?;
    let mut key = String::new();
    datum.write_key(&mut key);
    Some(key)
}

impl<'a> From<&'a Value> for Datum<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::Number(number.clone()),
            Value::String(text) => Self::text(text),
            Value::Array(_) | Value::Object(_) => Self::Composite(Cow::Borrowed(value)),
        }
    }
}

impl From<Value> for Datum<'_> {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(value),
            Value::Number(number) => Self::Number(number),
            Value::String(text) => Self::string(text),
            Value::Array(_) | Value::Object(_) => Self::Composite(Cow::Owned(value)),
        }
    }
}

/// Converts a number to an integer if it is one.
pub(super) fn to_integer(number: &Number) -> Option<i128> {
    /// Larger than all 64-bit integers, and smaller than the largest 128-bit integer.
    const MAX: f64 = 1e30;
    let from_double = || number.as_f64().filter(|f| f.fract() == 0.0 && f.abs() < MAX);
    number.as_i128().or_else(|| from_double().map(|f| f as i128))
}

/// Compares integers and floating point numbers by value.
pub(super) fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    match (to_integer(a), to_integer(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => {
            let a = a.as_f64().unwrap_or_default();
            let b = b.as_f64().unwrap_or_default();
            // JSON numbers are never NaN.
            a.partial_cmp(&b).unwrap_or(Ordering::Equal)
        }
    }
}
