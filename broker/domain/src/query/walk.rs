//! Paths in JSON values.

use serde_json::Value;

use super::datum::Datum;
use super::evaluate::Row;
use super::expression::Step;
use crate::twin::Object;

/// The value at a path. The path may be empty.
fn walk<'a>(value: &'a Value, path: &[Step]) -> Option<&'a Value> {
    path.iter().try_fold(value, |value, step| match step {
        Step::Name(name) => value.as_object()?.get(name),
        Step::Index(index) => value.as_array()?.get(*index),
    })
}

/// Like [`walk`], but for a value that was computed for this purpose.
pub(super) fn walk_owned<'a>(value: Value, path: &[Step]) -> Option<Datum<'a>> {
    if path.is_empty() { Some(value.into()) } else { walk(&value, path).cloned().map(Datum::from) }
}

/// Like [`walk`], but for the members of an object. Copies the object only if the path is empty.
pub fn walk_members<'a>(members: &'a Object, path: &[Step]) -> Option<Datum<'a>> {
    match path.split_first() {
        None => Some(Value::Object(members.clone()).into()),
        Some((Step::Name(name), rest)) => walk(members.get(name)?, rest).map(Datum::from),
        Some((Step::Index(_), _)) => None,
    }
}

impl Row for Value {
    fn value(&self, path: &[Step]) -> Option<Datum<'_>> {
        walk(self, path).map(Datum::from)
    }
}
