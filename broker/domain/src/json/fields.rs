//! The reader for the JSON objects of all requests (service-protocols.md 2.1).
//!
//! - Names can have any letter case, as in Azure IoT Hub. Of several spellings, the exact one counts: Node's `azure-iothub`
//!   up to 1.16.4 sends both `symmetricKey` and `SymmetricKey`. Of equal names, the last one counts.
//! - Null means absent.
//! - Unknown members are ignored, because SDKs send whole responses back. An operation refuses all of them with
//!   [`Fields::allow_only`], or the misspelled ones with [`Fields::check_spelling`].
//! - Errors name the member.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{HubError, invalid, refuse, truncate};
use crate::twin::Object;

/// An object that is already parsed.
pub type ValueFields<'a> = Fields<Option<&'a Object>>;

/// An object whose values stay text until they are read. Payloads are not reformatted, and unknown members need little
/// [memory](super::memory).
pub type TextFields = Fields<BTreeMap<String, Box<RawValue>>>;

/// The members of a [`ValueFields`] or [`TextFields`]. The default has none.
pub trait Members: Default {
    /// The value of a member.
    type Value: Display;

    fn iter(&self) -> impl Iterator<Item = (&String, &Self::Value)> + Clone;

    fn is_null(value: &Self::Value) -> bool;

    fn convert<T: DeserializeOwned>(value: &Self::Value) -> Option<T>;

    /// The members of a member, if that is an object.
    fn open(&self, name: &str) -> Option<Self>;
}

impl Members for Option<&Object> {
    type Value = Value;

    fn iter(&self) -> impl Iterator<Item = (&String, &Value)> + Clone {
        self.map(Object::iter).into_iter().flatten()
    }

    fn is_null(value: &Value) -> bool {
        value.is_null()
    }

    fn convert<T: DeserializeOwned>(value: &Value) -> Option<T> {
        T::deserialize(value).ok()
    }

    fn open(&self, name: &str) -> Option<Self> {
        find((*self)?.iter(), name)?.as_object().map(Some)
    }
}

impl Members for BTreeMap<String, Box<RawValue>> {
    type Value = Box<RawValue>;

    fn iter(&self) -> impl Iterator<Item = (&String, &Self::Value)> + Clone {
        Self::iter(self)
    }

    fn is_null(value: &Self::Value) -> bool {
        value.get() == "null"
    }

    fn convert<T: DeserializeOwned>(value: &Self::Value) -> Option<T> {
        serde_json::from_str(value.get()).ok()
    }

    fn open(&self, name: &str) -> Option<Self> {
        Self::convert(find(self.iter(), name)?)
    }
}

/// Reads the members of a JSON object.
pub struct Fields<M> {
    members: M,
    /// The name of the object in errors; can be empty.
    context: Cow<'static, str>,
    to_error: fn(String) -> HubError,
}

impl TextFields {
    /// Splits a body into its members. Accepts [JSON that is not quite valid](super::read).
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        super::parse(body, "a JSON object").map(Self::with_members)
    }

    /// Parses a body, and keeps only the result of `read`. A request that waits must not hold the other members.
    pub fn read_body<T>(
        body: &[u8],
        read: impl FnOnce(&Self) -> Result<T, HubError>,
    ) -> Result<T, HubError> {
        read(&Self::parse(body)?)
    }

    /// The JSON text of a member.
    pub fn json(&self, name: &str) -> Option<&str> {
        self.get(name).map(|value| value.get())
    }

    pub fn required_json(&self, name: &str) -> Result<&str, HubError> {
        self.json(name).map_or_else(|| self.refuse(name, "is required"), Ok)
    }

    /// Like [`json`](Self::json), for members in which null has a meaning.
    pub fn json_or_null(&self, name: &str) -> Option<&str> {
        find(self.members.iter(), name).map(|value| value.get())
    }
}

impl<'a> ValueFields<'a> {
    pub fn new(object: &'a Object) -> Self {
        Self::with_members(Some(object))
    }

    /// Fails unless the value is an object. `context` names it in errors.
    pub fn of(context: &'static str, value: &'a Value) -> Result<Self, HubError> {
        let object =
            value.as_object().ok_or_else(|| invalid(format!("{context} must be an object")));
        Ok(Self::new(object?).named(context))
    }

    pub fn value(&self, name: &str) -> Option<&'a Value> {
        find(self.members?.iter(), name).filter(|value| !value.is_null())
    }

    /// An object whose names are data, and therefore case-sensitive.
    pub fn object(&self, name: &str) -> Result<Option<&'a Object>, HubError> {
        Ok(self.child(name)?.members)
    }

    /// An array; empty if it is absent.
    pub fn list(&self, name: &str) -> Result<&'a [Value], HubError> {
        match self.value(name) {
            None => Ok(&[]),
            Some(Value::Array(list)) => Ok(list),
            Some(_) => self.refuse(name, "must be an array"),
        }
    }
}

impl<M: Members> Fields<M> {
    fn with_members(members: M) -> Self {
        Self { members, context: Cow::Borrowed(""), to_error: HubError::InvalidArgument }
    }

    /// Sets the name of the object in errors.
    #[must_use]
    pub fn named(self, context: impl Into<Cow<'static, str>>) -> Self {
        Self { context: context.into(), ..self }
    }

    /// Reports wrong values as [`HubError::Malformed`], as Azure IoT Hub does for the items of imports and bulk requests.
    #[must_use]
    pub fn in_item(self) -> Self {
        Self { to_error: HubError::Malformed, ..self }
    }

    /// Creates the error for a member. `why` follows its name.
    pub fn refuse<T>(&self, name: &str, why: &str) -> Result<T, HubError> {
        let colon = if self.context.is_empty() { "" } else { ": " };
        Err((self.to_error)(format!("{}{colon}{name} {why}", self.context)))
    }

    fn get(&self, name: &str) -> Option<&M::Value> {
        find(self.members.iter(), name).filter(|value| !M::is_null(value))
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// A nested object. If it is absent, so are all its members.
    pub fn child(&self, name: &str) -> Result<Self, HubError> {
        let members = match self.members.open(name) {
            None if self.has(name) => return self.refuse(name, "must be an object"),
            members => members.unwrap_or_default(),
        };
        Ok(Self { members, context: self.context.clone(), to_error: self.to_error })
    }

    /// A member of any type but a struct, which would follow the rules of serde. `why` is the error for another type.
    pub fn read<T: DeserializeOwned>(&self, name: &str, why: &str) -> Result<Option<T>, HubError> {
        match self.get(name).map(M::convert) {
            Some(None) => self.refuse(name, why),
            value => Ok(value.flatten()),
        }
    }

    /// Refuses a missing member. `read` is one of the other methods, such as `Fields::flag`.
    pub fn require<T>(
        &self,
        name: &str,
        read: fn(&Self, &str) -> Result<Option<T>, HubError>,
    ) -> Result<T, HubError> {
        read(self, name)?.map_or_else(|| self.refuse(name, "is required"), Ok)
    }

    pub fn text(&self, name: &str) -> Result<Option<String>, HubError> {
        self.read(name, "must be a string")
    }

    pub fn required_text(&self, name: &str) -> Result<String, HubError> {
        self.require(name, Self::text)
    }

    /// An empty string is absent, because some SDKs send it for missing values.
    pub fn nonempty_text(&self, name: &str) -> Result<Option<String>, HubError> {
        Ok(self.text(name)?.filter(|text| !text.is_empty()))
    }

    pub fn flag(&self, name: &str) -> Result<Option<bool>, HubError> {
        self.read(name, "must be true or false")
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>, HubError> {
        self.read(name, "must be an integer that is not negative")
    }

    pub fn seconds(&self, name: &str) -> Result<Option<u64>, HubError> {
        self.read(name, "must be an integer number of seconds")
    }

    /// An array of strings; empty if it is absent.
    pub fn texts(&self, name: &str) -> Result<Vec<String>, HubError> {
        self.read::<Vec<IgnoredAny>>(name, "must be an array")?;
        Ok(self.read(name, "must contain only strings")?.unwrap_or_default())
    }

    /// An object of strings; empty if it is absent.
    pub fn text_map(&self, name: &str) -> Result<BTreeMap<String, String>, HubError> {
        self.child(name)?;
        Ok(self.read(name, "must contain only strings")?.unwrap_or_default())
    }

    /// The value that belongs to a word, in any letter case.
    pub fn one_of<T: Copy>(&self, name: &str, words: &[(&str, T)]) -> Result<Option<T>, HubError> {
        let Some(text) = self.nonempty_text(name)? else { return Ok(None) };
        if let Some((_, value)) = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(&text)) {
            return Ok(Some(*value));
        }
        let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
        self.refuse(name, &format!("must be one of: {}", words.join(", ")))
    }

    fn present(&self) -> impl Iterator<Item = (&String, &M::Value)> {
        self.members.iter().filter(|(_, value)| !M::is_null(value))
    }

    /// Refuses all members except the `known` ones, and a second spelling with another value. Otherwise a misspelled name
    /// would have the effect of a missing member.
    pub fn allow_only(&self, known: &[&str]) -> Result<(), HubError> {
        for (key, value) in self.present() {
            let Some(name) = known.iter().find(|name| name.eq_ignore_ascii_case(key)) else {
                let why = format!("{:?}; use one of: {}", truncate(key, 64), known.join(", "));
                return self.refuse("unknown member", &why);
            };
            let is_read = self.get(name).is_some_and(|read| {
                std::ptr::eq(read, value) || read.to_string() == value.to_string()
            });
            if !is_read {
                return self.refuse(name, "has two different values");
            }
        }
        Ok(())
    }

    /// Refuses a member whose name is nearly that of a missing one. `paths` lists the optional members whose default changes
    /// the meaning of the request. A path such as `capabilities.iotEdge` checks the name on each of its levels.
    pub fn check_spelling(&self, paths: &[&str]) -> Result<(), HubError> {
        for group in paths.chunk_by(|left, right| first_name(left) == first_name(right)) {
            let name = first_name(group[0]);
            if !self.has(name) {
                refuse_similar(self.present().map(|(key, _)| key), name, paths)?;
                continue;
            }
            let inner: Vec<_> =
                group.iter().filter_map(|path| Some(path.split_once('.')?.1)).collect();
            if !inner.is_empty()
                && let Some(members) = self.members.open(name)
            {
                Self::with_members(members).check_spelling(&inner)?;
            }
        }
        Ok(())
    }
}

/// Renames members that differ from one of `names` only in letter case, for code that then takes them out of the object.
pub(crate) fn normalize_names(object: &mut Object, names: &[&str]) {
    for name in names {
        if !object.contains_key(*name)
            && let Some(key) = object.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned()
            && let Some(value) = object.remove(&key)
        {
            object.insert((*name).to_owned(), value);
        }
    }
}

fn find<'a, V>(
    mut members: impl Iterator<Item = (&'a String, &'a V)> + Clone,
    name: &str,
) -> Option<&'a V> {
    let exact = members.clone().find(|(key, _)| *key == name);
    exact
        .or_else(|| members.find(|(key, _)| key.eq_ignore_ascii_case(name)))
        .map(|(_, value)| value)
}

fn first_name(path: &str) -> &str {
    path.split_once('.').map_or(path, |(name, _)| name)
}

fn refuse_similar<'a>(
    mut keys: impl Iterator<Item = &'a String>,
    name: &str,
    paths: &[&str],
) -> Result<(), HubError> {
    // Two edits turn a short name into another word: `tags` into `etag`.
    let edits_max = if name.len() <= 4 { 1 } else { (name.len() / 5).max(2) };
    let lowercase = name.to_ascii_lowercase();
    let misspelled = keys.find(|key| {
        key.len().abs_diff(name.len()) <= edits_max
            && !paths.iter().any(|known| first_name(known).eq_ignore_ascii_case(key))
            && strsim::osa_distance(&key.to_ascii_lowercase(), &lowercase) <= edits_max
    });
    misspelled.map_or(Ok(()), |key| refuse(format!("unknown member {key:?}; use {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_inner<M: Members>(fields: &Fields<M>) -> Option<Option<u64>> {
        fields.child("inner").and_then(|inner| inner.number("x")).ok()
    }

    #[test]
    fn the_exact_name_counts_and_null_is_absent() {
        for (text, expected) in [
            (r#"{"inner":{"x":7},"more":1}"#, Some(Some(7))),
            (r#"{"Inner":{"X":7}}"#, Some(Some(7))),
            (r#"{"INNER":{"x":7}}"#, Some(Some(7))),
            (r#"{"inner":{"x":7},"Inner":{"x":8}}"#, Some(Some(7))),
            (r#"{"Inner":{"x":8},"inner":{"X":9,"x":7}}"#, Some(Some(7))),
            (r#"{"inner":{"x":8},"inner":{"x":7}}"#, Some(Some(7))),
            (r#"{"inner":{}}"#, Some(None)),
            (r#"{"inner":null}"#, Some(None)),
            ("{}", Some(None)),
            (r#"{"inner":[7]}"#, None),
            (r#"{"Inner":[7]}"#, None),
            (r#"[{"x":7}]"#, None),
            ("[null]", None),
            ("null", None),
        ] {
            let fields = TextFields::parse(text.as_bytes());
            assert_eq!(fields.ok().as_ref().and_then(read_inner), expected, "{text}");
            let value = serde_json::from_str(text).unwrap();
            let fields = ValueFields::of("the body", &value);
            assert_eq!(fields.ok().as_ref().and_then(read_inner), expected, "{text}");
        }
    }

    #[test]
    fn only_a_name_near_a_missing_one_is_refused() {
        let paths = ["tags", "moduleId", "modelId", "keys.primary", "keys.secondary"];
        for (text, advice) in [
            (r#"{"tag":{}}"#, Some("use tags")),
            (r#"{"tags":null,"tag":{}}"#, Some("use tags")),
            (r#"{"key":{"primary":1}}"#, Some("use keys")),
            (r#"{"Keys":{"primary":1,"secundary":2}}"#, Some("use secondary")),
            (r#"{"tags":{"primry":1},"tag":1}"#, None),
            (r#"{"tag":null,"etag":"a","modelId":"b","keys":1}"#, None),
        ] {
            let result =
                ValueFields::new(&serde_json::from_str(text).unwrap()).check_spelling(&paths);
            let in_text = TextFields::parse(text.as_bytes()).unwrap().check_spelling(&paths);
            assert_eq!(result, in_text, "{text}");
            match advice {
                Some(advice) => assert!(result.unwrap_err().to_string().contains(advice), "{text}"),
                None => assert_eq!(result, Ok(()), "{text}"),
            }
        }
    }
}
