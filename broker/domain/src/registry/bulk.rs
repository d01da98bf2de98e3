//! `POST /devices`: bulk registry operations with a separate result for each item (service-protocols.md 2.5).

use std::collections::HashSet;

use serde_json::value::RawValue;
use serde_json::{Deserializer, Value, json};

use crate::error::{HubError, check_size, invalid, refuse};
use crate::ids::IdentityId;
use crate::json::memory;
use crate::limits::{BULK_ITEMS_MAX, BULK_JSON_BYTES_MAX};
use crate::registry::import::{ImportItem, ItemFault};

/// Parses the body, a JSON array of 1 to [`BULK_ITEMS_MAX`] items. Invalid items have separate errors. If an identity
/// occurs more than once, the later items fail with [`HubError::DefinedTwice`].
///
/// Fails if the body is too large, is not an array, or has too many items or none.
pub fn parse(body: &[u8]) -> Result<Vec<Result<ImportItem, ItemFault>>, HubError> {
    check_size(body.len(), BULK_JSON_BYTES_MAX)?;
    memory::check_text(body, BULK_JSON_BYTES_MAX)?;
    let items = split_array(body, BULK_ITEMS_MAX)?;
    if items.is_empty() {
        return refuse("the body must contain at least one item");
    }
    let mut seen = HashSet::new();
    Ok(items.into_iter().map(|json| parse_unique(json, &mut seen)).collect())
}

/// Parses an item. Fails if an earlier item has the same identity.
fn parse_unique(json: &[u8], seen: &mut HashSet<IdentityId>) -> Result<ImportItem, ItemFault> {
    let item = ImportItem::parse(json)?;
    let identity = item.operation.identity();
    let name = identity.to_string();
    if !seen.insert(identity) {
        return Err(ItemFault::of(&item, HubError::DefinedTwice(name)));
    }
    Ok(item)
}

/// Splits a JSON array into its elements. Stops if there are more than `max`.
fn split_array(body: &[u8], max: usize) -> Result<Vec<&[u8]>, HubError> {
    let mut rest = body.trim_ascii().strip_prefix(b"[").ok_or_else(|| array_error("missing ["))?;
    let mut found = Vec::new();
    loop {
        rest = rest.trim_ascii_start();
        if found.is_empty() && rest == b"]" {
            return Ok(found);
        }
        if found.len() == max {
            return Err(HubError::TooManyItems { max });
        }
        let mut values = Deserializer::from_slice(rest).into_iter::<&RawValue>();
        match values.next() {
            Some(Ok(value)) => found.push(value.get().as_bytes()),
            Some(Err(error)) => return Err(array_error(error)),
            None => return Err(array_error("unexpected end")),
        }
        rest = rest[values.byte_offset()..].trim_ascii_start();
        match rest.split_first() {
            Some((b',', more)) => rest = more,
            Some((b']', [])) => return Ok(found),
            Some(_) | None => return Err(array_error("expected , or ]")),
        }
    }
}

fn array_error(why: impl std::fmt::Display) -> HubError {
    invalid(format!("the body must be a JSON array: {why}"))
}

/// The response body. The HTTP status is 200 if there are no errors, otherwise 400.
pub fn result_json(faults: &[ItemFault]) -> Value {
    json!({
        "isSuccessful": faults.is_empty(),
        "errors": faults.iter().map(ItemFault::bulk_json).collect::<Vec<_>>(),
        "warnings": [],
    })
}
