//! Reads the members of a JSON object. Names are case-insensitive. Errors contain the names of the object and the member.

use serde_json::Value;

use crate::error::{HubError, refuse};
use crate::json;
use crate::twin::Object;

/// A JSON object with its name for errors.
pub(in crate::routing) struct Fields<'a> {
    context: String,
    object: &'a Value,
}

impl<'a> Fields<'a> {
    pub(in crate::routing) fn of(
        context: impl Into<String>,
        value: &'a Value,
    ) -> Result<Self, HubError> {
        let context = context.into();
        match value {
            Value::Object(_) => Ok(Self { context, object: value }),
            _ => refuse(format!("{context} must be an object")),
        }
    }

    pub(in crate::routing) fn invalid<T>(&self, name: &str, why: &str) -> Result<T, HubError> {
        refuse(format!("{}: {name} {why}", self.context))
    }

    /// Refuses all members except these.
    pub(in crate::routing) fn allow_only(&self, names: &[&str]) -> Result<(), HubError> {
        json::check_members(&self.context, self.object, names)
    }

    /// The same object with another name.
    pub(super) fn with_context(&self, context: String) -> Self {
        Self { context, object: self.object }
    }

    pub(in crate::routing) fn value(&self, name: &str) -> Option<&'a Value> {
        Some(json::get(self.object, name)).filter(|value| !value.is_null())
    }

    pub(in crate::routing) fn text(&self, name: &str) -> Result<Option<&'a str>, HubError> {
        match self.value(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text)),
            Some(_) => self.invalid(name, "must be a string"),
        }
    }

    pub(in crate::routing) fn required_text(&self, name: &str) -> Result<&'a str, HubError> {
        match self.text(name)? {
            Some(text) => Ok(text),
            None => self.invalid(name, "is required"),
        }
    }

    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, HubError> {
        match self.value(name) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(_) => self.invalid(name, "must be true or false"),
        }
    }

    pub(super) fn number(&self, name: &str, default: u64) -> Result<u64, HubError> {
        match self.value(name) {
            None => Ok(default),
            Some(value) => match value.as_u64() {
                Some(number) => Ok(number),
                None => self.invalid(name, "must be an integer"),
            },
        }
    }

    pub(super) fn list(&self, name: &str) -> Result<&'a [Value], HubError> {
        match self.value(name) {
            None => Ok(&[]),
            Some(Value::Array(list)) => Ok(list),
            Some(_) => self.invalid(name, "must be an array"),
        }
    }

    pub(super) fn texts(&self, name: &str) -> Result<Vec<String>, HubError> {
        let texts = self.list(name)?.iter().map(|value| value.as_str().map(str::to_owned));
        match texts.collect() {
            Some(texts) => Ok(texts),
            None => self.invalid(name, "must contain only strings"),
        }
    }

    /// The members of a nested object; `None` if it is absent.
    pub(in crate::routing) fn members(&self, name: &str) -> Result<Option<&'a Object>, HubError> {
        match self.value(name) {
            None => Ok(None),
            Some(Value::Object(members)) => Ok(Some(members)),
            Some(_) => self.invalid(name, "must be an object"),
        }
    }
}
