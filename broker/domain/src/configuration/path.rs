//! Paths of desired properties.

use std::cmp::Ordering;

use serde_json::Value;

use crate::ids::text_id;
use crate::twin::Object;

/// The names of members, separated by dots, which keys in twins cannot contain. Never empty.
///
/// Sorted so that a path is directly before the paths below it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct DesiredPath(String);

impl DesiredPath {
    /// Parses `a.b.c`. Returns `None` if a name is empty. Does not check whether twins allow the names.
    pub fn parse(text: &str) -> Option<Self> {
        text.split('.').all(|name| !name.is_empty()).then(|| Self(text.to_owned()))
    }

    /// The names of the members.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.split('.')
    }

    /// The paths of the objects that contain this path, the innermost first.
    pub fn above(&self) -> impl Iterator<Item = Self> {
        self.0.rmatch_indices('.').map(|(dot, _)| Self(self.0[..dot].to_owned()))
    }

    /// Whether `other` contains this path.
    pub fn is_below(&self, other: &Self) -> bool {
        self.0.strip_prefix(other.as_str()).is_some_and(|rest| rest.starts_with('.'))
    }

    /// Whether a change at one of the paths changes the value at the other one.
    pub fn overlaps(&self, other: &Self) -> bool {
        self == other || self.is_below(other) || other.is_below(self)
    }

    /// The path of a member.
    pub(super) fn member(&self, name: &str) -> Self {
        Self(format!("{}.{name}", self.0))
    }

    /// A path with one name.
    pub(super) fn root(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// The value at this path.
    pub fn get<'a>(&self, object: &'a Object) -> Option<&'a Value> {
        let mut names = self.names();
        let mut value = object.get(names.next()?)?;
        for name in names {
            value = value.as_object()?.get(name)?;
        }
        Some(value)
    }

    /// Sets the value at this path. Creates objects on the way, and replaces other values with them.
    pub(super) fn set(&self, object: &mut Object, value: Value) {
        *self.place(object) = value;
    }

    /// Makes sure that there is an object at this path.
    pub(super) fn set_object(&self, object: &mut Object) {
        let place = self.place(object);
        if !place.is_object() {
            *place = Value::Object(Object::new());
        }
    }

    fn place<'a>(&self, object: &'a mut Object) -> &'a mut Value {
        let mut names = self.names();
        let first = names.next().unwrap_or_default();
        let mut place = object.entry(first).or_insert(Value::Null);
        for name in names {
            if !place.is_object() {
                *place = Value::Object(Object::new());
            }
            // This is an object, so indexing creates a missing member.
            place = &mut place[name];
        }
        place
    }
}

impl Ord for DesiredPath {
    fn cmp(&self, other: &Self) -> Ordering {
        self.names().cmp(other.names())
    }
}

impl PartialOrd for DesiredPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

text_id!(DesiredPath);
