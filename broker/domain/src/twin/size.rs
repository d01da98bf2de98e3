//! The size of a section (device-protocols.md 7.3).

use std::io;

use serde_json::Value;

use crate::error::{HubError, refuse};
use crate::json::memory::object_bytes;
use crate::limits::{TWIN_JSON_BYTES_MAX, TwinLimits};
use crate::twin::document::Object;

// A section with the maximum size must be within the other limit, even if each character has four bytes in JSON.
const _: () = assert!(TwinLimits::DEFAULT.desired_bytes_max * 8 <= TWIN_JSON_BYTES_MAX);
const _: () = assert!(TwinLimits::DEFAULT.reported_bytes_max * 8 <= TWIN_JSON_BYTES_MAX);

/// A parsed section may need this multiple of its size limit as memory. With the default limit, these are about 3,000
/// objects. Nested objects with empty keys have the size 0, so the other limits would permit 33 MB.
const MEMORY_FACTOR: usize = 64;

/// The size that the limits of a section count: the sum of all keys and values. Strings count their characters without
/// control characters, numbers 8, booleans 4, null 0, and objects and arrays the size of their members.
///
/// Azure's documentation mentions both characters and bytes of UTF-8. Counting characters refuses less.
pub fn counted_size(object: &Object) -> usize {
    object.iter().map(|(key, value)| characters(key) + counted_value(value)).sum()
}

fn counted_value(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 4,
        Value::Number(_) => 8,
        Value::String(text) => characters(text),
        Value::Array(elements) => elements.iter().map(counted_value).sum(),
        Value::Object(members) => counted_size(members),
    }
}

/// Control characters do not count.
fn characters(text: &str) -> usize {
    text.chars().filter(|c| !c.is_control()).count()
}

/// The size of the section as JSON. It has a limit of its own, [`TWIN_JSON_BYTES_MAX`], because some values have the
/// size 0 above: nulls in arrays, control characters and empty strings.
pub fn json_bytes(object: &Object) -> usize {
    struct Count(usize);
    impl io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    match serde_json::to_writer(&mut count, object) {
        Ok(()) => count.0,
        // Cannot happen: keys are strings, and the writer never fails.
        Err(_) => usize::MAX,
    }
}

/// Checks the size of the section `name` after a change. A section that was too large before may stay so, but must not
/// grow.
pub fn check_growth(
    name: &str,
    old: &Object,
    new: &Object,
    counted_max: usize,
) -> Result<(), HubError> {
    for (measure, max) in [
        (counted_size as fn(&Object) -> usize, counted_max),
        (json_bytes as fn(&Object) -> usize, TWIN_JSON_BYTES_MAX),
    ] {
        let size = measure(new);
        if size > max && size > measure(old) {
            return refuse(format!("{name} too large: {size} bytes, the maximum is {max}"));
        }
    }
    let memory = object_bytes(new);
    let max = MEMORY_FACTOR * counted_max.max(TwinLimits::DEFAULT.desired_bytes_max);
    if memory > max && memory > object_bytes(old) {
        return refuse(format!(
            "{name} has too many objects and arrays: they need {memory} bytes of memory, the maximum is {max}"
        ));
    }
    Ok(())
}
