//! Reads the members of JSON documents. Names are case-insensitive, and null means absent.

use serde_json::Value;

use crate::error::{HubError, invalid};
use crate::json;
use crate::twin::{Object, SectionChange, TwinUpdate};

/// A member that may be absent, with its name for errors.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    name: &'a str,
    value: Option<&'a Value>,
}

impl<'a> Field<'a> {
    pub(super) fn root(value: &'a Value) -> Self {
        Self { name: "the body", value: Some(value) }
    }

    pub(super) fn value(self) -> Option<&'a Value> {
        self.value
    }

    /// A member of this object. All members of an absent object are absent.
    pub(super) fn get(self, name: &'a str) -> Result<Self, HubError> {
        let value = self.object()?.and_then(|object| json::member(object.iter(), name));
        Ok(Self { name, value: value.filter(|value| !value.is_null()) })
    }

    pub(super) fn object(self) -> Result<Option<&'a Object>, HubError> {
        self.read(Value::as_object, "an object")
    }

    /// An empty text is absent, because the Java SDK sends it for missing values.
    pub(super) fn text(self) -> Result<Option<&'a str>, HubError> {
        Ok(self.read(Value::as_str, "a string")?.filter(|text| !text.is_empty()))
    }

    pub(super) fn required_text(self) -> Result<&'a str, HubError> {
        self.text()?.ok_or_else(|| invalid(format!("{} is required", self.name)))
    }

    pub(super) fn flag(self) -> Result<Option<bool>, HubError> {
        self.read(Value::as_bool, "true or false")
    }

    pub(super) fn number(self) -> Result<Option<u64>, HubError> {
        self.read(Value::as_u64, "an integer that is not negative")
    }

    pub(super) fn list(self) -> Result<&'a [Value], HubError> {
        Ok(self.read(Value::as_array, "an array")?.map_or(&[][..], Vec::as_slice))
    }

    /// The value that belongs to the text, in any letter case.
    pub(super) fn one_of<T: Copy>(self, words: &[(&str, T)]) -> Result<Option<T>, HubError> {
        let Some(text) = self.text()? else { return Ok(None) };
        match words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)) {
            Some((_, value)) => Ok(Some(*value)),
            None => {
                let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                Err(self.error(&format!("one of: {}", words.join(", "))))
            }
        }
    }

    /// The tags and desired properties of a twin.
    pub(super) fn twin(self) -> Result<TwinUpdate, HubError> {
        TwinUpdate::take(&mut self.object()?.cloned().unwrap_or_default(), SectionChange::Replace)
    }

    pub(super) fn error(self, expected: &str) -> HubError {
        invalid(format!("{} must be {expected}", self.name))
    }

    fn read<T>(
        self,
        convert: impl FnOnce(&'a Value) -> Option<T>,
        expected: &str,
    ) -> Result<Option<T>, HubError> {
        self.value.map(|value| convert(value).ok_or_else(|| self.error(expected))).transpose()
    }
}

/// Parses a JSON object. An empty body is an object without members.
pub(super) fn parse(body: &[u8], bytes_max: usize) -> Result<Value, HubError> {
    if body.trim_ascii().is_empty() {
        return Ok(Object::new().into());
    }
    crate::twin::parse::read(body, bytes_max).map(Value::from)
}

/// Removes the members of an object that are null. Several SDKs fail on null where they accept a missing member.
pub(super) fn omit_nulls(mut object: Value) -> Value {
    if let Value::Object(members) = &mut object {
        members.retain(|_, value| !value.is_null());
    }
    object
}
