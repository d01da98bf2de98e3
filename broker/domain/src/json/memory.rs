//! Estimates the memory of parsed JSON. It can be 130 times the size of the text, because each object allocates a node
//! for eleven members. Limits for parsed values must therefore count these estimates, not the text.
//!
//! The results depend only on the JSON, so all replicas come to the same decision.

use serde_json::{Map, Value};

use crate::error::{HubError, refuse};

/// A node of the tree of an object.
const NODE_BYTES: usize = 640;
/// The members of a node. The nodes of a large tree are about half full.
const NODE_MEMBERS: usize = 6;
/// An element of an array.
const ELEMENT_BYTES: usize = 32;
/// A parsed body may need this multiple of the largest permitted text. A twin with its metadata needs about 20.
const GROWTH_MAX: usize = 32;

/// The memory that a value owns.
pub fn value_bytes(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len(),
        Value::Array(elements) => {
            elements.iter().map(|element| ELEMENT_BYTES + value_bytes(element)).sum()
        }
        Value::Object(members) => object_bytes(members),
    }
}

/// The memory that an object owns.
pub fn object_bytes(object: &Map<String, Value>) -> usize {
    let members: usize = object.iter().map(|(name, value)| name.len() + value_bytes(value)).sum();
    tree_bytes(object.len()) + members
}

/// The memory of a map with this number of members, without the memory that they own.
pub(crate) fn tree_bytes(members: usize) -> usize {
    members.div_ceil(NODE_MEMBERS) * NODE_BYTES
}

/// The memory that a text will need when it is parsed. Punctuation in strings counts, too, so that the result also holds
/// for JSON that is not quite valid.
pub fn parsed_bytes(text: &[u8]) -> usize {
    let costs = text.iter().map(|byte| match byte {
        b'{' => NODE_BYTES,
        b'[' => 4 * ELEMENT_BYTES,
        b':' => 2 * ELEMENT_BYTES,
        b',' => ELEMENT_BYTES,
        _ => 1,
    });
    costs.sum()
}

/// Returns [`parsed_bytes`], or refuses a text that would need too much memory. `bytes_max` is the limit for its length.
pub fn check_text(text: &[u8], bytes_max: usize) -> Result<usize, HubError> {
    let size = parsed_bytes(text);
    let max = bytes_max.saturating_mul(GROWTH_MAX);
    if size <= max {
        return Ok(size);
    }
    refuse(format!(
        "the body has too many objects and arrays: they need {size} bytes of memory, the maximum is {max}"
    ))
}
