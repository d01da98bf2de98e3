//! Rules for the members of a section: keys, values and nesting depth (device-protocols.md 7.3, service-protocols.md
//! 2.6).

use std::fmt;

use serde_json::{Number, Value};

use crate::HubError;
use crate::limits::{
    TWIN_DEPTH_MAX, TWIN_INTEGER_MAX, TWIN_INTEGER_MIN, TWIN_KEY_BYTES_MAX, TWIN_STRING_BYTES_MAX,
};
use crate::twin::document::Object;

/// Checks a patch or a whole section. `name` is the name of the section for error messages.
///
/// Objects and arrays below the root of the section count as levels, at most ten. Keys are checked even if the patch
/// deletes them.
pub fn check(name: &str, section: &Object) -> Result<(), HubError> {
    check_members(section, &MemberPath { parent: None, name }, 0)
}

struct MemberPath<'a> {
    parent: Option<&'a MemberPath<'a>>,
    name: &'a str,
}

impl fmt::Display for MemberPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// Longer keys are truncated.
        const SHOWN_CHARS: usize = 64;
        if let Some(parent) = self.parent {
            write!(f, "{parent}.")?;
        }
        match self.name.char_indices().nth(SHOWN_CHARS) {
            Some((end, _)) => write!(f, "{}...", self.name[..end].escape_debug()),
            None => write!(f, "{}", self.name.escape_debug()),
        }
    }
}

fn refuse(path: &MemberPath<'_>, why: impl fmt::Display) -> Result<(), HubError> {
    Err(HubError::InvalidArgument(format!("{path}: {why}")))
}

fn check_members(members: &Object, path: &MemberPath<'_>, depth: usize) -> Result<(), HubError> {
    for (key, value) in members {
        let path = MemberPath { parent: Some(path), name: key };
        check_key(key, &path)?;
        check_value(value, &path, depth)?;
    }
    Ok(())
}

/// Arrays are always replaced as a whole, so a null cannot delete anything. Azure IoT Hub refuses nulls in arrays at
/// any depth.
fn check_element(value: &Value, path: &MemberPath<'_>) -> Result<(), HubError> {
    match value {
        Value::Null => refuse(path, "an array cannot contain null"),
        Value::Object(members) => {
            members.values().try_for_each(|member| check_element(member, path))
        }
        // The elements of a nested array are checked together with that array.
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => Ok(()),
    }
}

fn check_key(key: &str, path: &MemberPath<'_>) -> Result<(), HubError> {
    if key.len() > TWIN_KEY_BYTES_MAX {
        return refuse(
            path,
            format_args!("key too long, the maximum is {TWIN_KEY_BYTES_MAX} bytes"),
        );
    }
    match key.chars().find(|c| c.is_control() || matches!(c, '.' | '$' | ' ')) {
        Some(bad) => refuse(path, format_args!("key contains the invalid character {bad:?}")),
        None => Ok(()),
    }
}

/// `depth` is the number of objects and arrays around the value, without the root of the section.
fn check_value(value: &Value, path: &MemberPath<'_>, depth: usize) -> Result<(), HubError> {
    match value {
        Value::Null | Value::Bool(_) => Ok(()),
        Value::Number(number) => check_number(number, path),
        Value::String(text) if text.len() > TWIN_STRING_BYTES_MAX => refuse(
            path,
            format_args!("string too long, the maximum is {TWIN_STRING_BYTES_MAX} bytes"),
        ),
        Value::String(_) => Ok(()),
        Value::Array(_) | Value::Object(_) if depth == TWIN_DEPTH_MAX => {
            refuse(path, format_args!("nested too deeply, the maximum is {TWIN_DEPTH_MAX} levels"))
        }
        Value::Array(elements) => elements.iter().try_for_each(|element| {
            check_value(element, path, depth + 1)?;
            check_element(element, path)
        }),
        Value::Object(members) => check_members(members, path, depth + 1),
    }
}

/// Integers have a limited range. All other numbers must be valid doubles.
fn check_number(number: &Number, path: &MemberPath<'_>) -> Result<(), HubError> {
    let in_range = match number.as_i64() {
        Some(integer) => (TWIN_INTEGER_MIN..=TWIN_INTEGER_MAX).contains(&integer),
        None => number.is_f64(),
    };
    if in_range {
        return Ok(());
    }
    refuse(path, format_args!("{number} must be from {TWIN_INTEGER_MIN} to {TWIN_INTEGER_MAX}"))
}
