//! Accepts JSON that is not quite valid.
//!
//! Azure IoT Hub accepts more than RFC 8259 allows: strings in single quotes, names without quotes, trailing commas,
//! and zero bytes at the end, which C programs send with a string. Microsoft's tutorials use it. This hub accepts the
//! same input and converts it to valid JSON, because most receivers accept nothing else.

pub mod memory;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::error::{HubError, invalid, refuse, truncate};

/// Parses JSON. If `parse` fails, converts the text to valid JSON and tries again. Errors refer to the original
/// text.
pub fn read<T>(
    text: &[u8],
    parse: impl Fn(&[u8]) -> serde_json::Result<T>,
) -> serde_json::Result<T> {
    parse(text).or_else(|error| match to_valid_json(text) {
        Some(strict) => parse(strict.as_bytes()),
        None => Err(error),
    })
}

/// Finds a member of an object. If there is no exact match, letter case is ignored: clients of Azure IoT Hub write both
/// `query` and `Query`.
pub fn member<'a, V: 'a>(
    mut members: impl Iterator<Item = (&'a String, &'a V)> + Clone,
    name: &str,
) -> Option<&'a V> {
    let exact = members.clone().find(|(key, _)| *key == name);
    exact
        .or_else(|| members.find(|(key, _)| key.eq_ignore_ascii_case(name)))
        .map(|(_, value)| value)
}

/// The members of a request body. Their values stay JSON text, so that payloads are not reformatted.
pub(crate) struct Members(pub BTreeMap<String, Box<RawValue>>);

impl Members {
    /// The JSON text of a member, which may be `null`.
    pub fn raw(&self, name: &str) -> Option<&str> {
        member(self.0.iter(), name).map(|value| value.get())
    }

    /// The JSON text of a member. Null means absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|value| *value != "null")
    }

    pub fn require(&self, name: &str) -> Result<&str, HubError> {
        self.get(name).ok_or_else(|| invalid(format!("{name} is required")))
    }

    pub fn text(&self, name: &str) -> Result<Option<String>, HubError> {
        let text = self.get(name).map(serde_json::from_str).transpose();
        text.map_err(|_| invalid(format!("{name} must be a string")))
    }

    pub fn seconds(&self, name: &str) -> Result<Option<u64>, HubError> {
        let seconds = self.get(name).map(serde_json::from_str).transpose();
        seconds.map_err(|_| invalid(format!("{name} must be an integer number of seconds")))
    }
}

/// Renames members that differ from one of `names` only in letter case.
pub fn normalize_names(object: &mut Map<String, Value>, names: &[&str]) {
    for name in names {
        if !object.contains_key(*name)
            && let Some(key) = object.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned()
            && let Some(value) = object.remove(&key)
        {
            object.insert((*name).to_owned(), value);
        }
    }
}

/// Returns a member of a value like [`member`], or null.
pub fn get<'a>(value: &'a Value, name: &str) -> &'a Value {
    value.as_object().and_then(|object| member(object.iter(), name)).unwrap_or(&Value::Null)
}

/// Refuses a member that [`member`] would not return for any of the `known` names, unless it is null. Otherwise a
/// misspelled name would have the effect of a missing member. `context` names the object in the error.
pub fn check_members(context: &str, value: &Value, known: &[&str]) -> Result<(), HubError> {
    let members = value.as_object().into_iter().flatten();
    for (key, found) in members.filter(|(_, found)| !found.is_null()) {
        match known.iter().find(|name| name.eq_ignore_ascii_case(key)) {
            Some(name) if get(value, name) == found => {}
            Some(name) => return refuse(format!("{context}: {name} has two different values")),
            None => {
                let key = truncate(key, 64);
                let known = known.join(", ");
                return refuse(format!("{context}: unknown member {key:?}; use one of: {known}"));
            }
        }
    }
    Ok(())
}

/// Converts the payload of a direct method to valid JSON without surrounding white space. An empty payload stays empty.
/// Returns `None` for other text.
pub fn payload(text: &Bytes) -> Option<Bytes> {
    let trimmed = text.trim_ascii();
    if trimmed.is_empty() || is_json(trimmed) {
        return Some(text.slice_ref(trimmed));
    }
    to_valid_json(text)
        .filter(|strict| strict.is_empty() || is_json(strict.as_bytes()))
        .map(Bytes::from)
}

/// Converts the response of a device like [`payload`]. Plain text becomes a JSON string.
pub fn answer(text: &Bytes) -> Bytes {
    payload(text).unwrap_or_else(|| {
        let plain = String::from_utf8_lossy(text);
        Value::from(plain.trim_end_matches('\0')).to_string().into()
    })
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(text).is_ok()
}

/// Converts text to valid JSON notation. Returns `None` if it contains a word that is neither a name nor a value. The
/// result may still be invalid JSON.
fn to_valid_json(text: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(text).ok()?;
    let text = text.trim_start_matches('\u{feff}');
    let mut rest = text.trim_end_matches(|c: char| c == '\0' || c.is_ascii_whitespace());
    let mut out = String::with_capacity(rest.len() + 16);
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        rest = match first {
            '"' | '\'' => copy_string(first, after, &mut out)?,
            ',' => {
                if !after.trim_start().starts_with(['}', ']']) {
                    out.push(',');
                }
                after
            }
            '0'..='9' | '+' | '-' | '.' => {
                let (number, after) =
                    split(rest, |c| c.is_ascii_alphanumeric() || "+-.".contains(c));
                out.push_str(number);
                after
            }
            first if is_word(first) => {
                let (word, after) = split(rest, is_word);
                if after.trim_start().starts_with(':') {
                    out.extend(["\"", word, "\""]);
                } else if matches!(word, "true" | "false" | "null") {
                    out.push_str(word);
                } else {
                    return None;
                }
                after
            }
            first => {
                out.push(first);
                after
            }
        };
    }
    Some(out)
}

/// Copies a string whose opening quote was `end`, and returns the text after it.
fn copy_string<'a>(end: char, text: &'a str, out: &mut String) -> Option<&'a str> {
    out.push('"');
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (at, c) if c == end => {
                out.push('"');
                return Some(&text[at + end.len_utf8()..]);
            }
            (_, '\\') => match chars.next()?.1 {
                '\'' => out.push('\''),
                c => out.extend(['\\', c]),
            },
            (_, '"') => out.push_str("\\\""),
            (_, c) if c.is_ascii_control() => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            (_, c) => out.push(c),
        }
    }
}

fn split(text: &str, is_part: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()))
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '$' | '-')
}

/// Finds misspelled members in operations that must ignore unknown ones, because SDKs send whole responses back.
///
/// Each operation lists the optional members whose default changes its meaning. A path such as `capabilities.iotEdge` checks
/// the name on each of its levels.
///
/// Refuses a member whose name is nearly that of a missing one.
pub fn check_spelling(object: &Map<String, Value>, paths: &[&str]) -> Result<(), HubError> {
    let keys = object.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key);
    for (name, inner_paths) in group_by_first_name(paths) {
        match member(object.iter(), name) {
            None | Some(Value::Null) => refuse_similar(keys.clone(), name, paths)?,
            Some(Value::Object(inner)) => check_spelling(inner, &inner_paths)?,
            Some(_) => {}
        }
    }
    Ok(())
}

/// Like [`check_spelling`], but parses only the objects on the paths. Ignores a text that is not an object.
pub fn check_spelling_in_text(text: &[u8], paths: &[&str]) -> Result<(), HubError> {
    let members = read(text, |text| serde_json::from_slice(text)).unwrap_or_default();
    Members(members).check_spelling(paths)
}

impl Members {
    /// See [`check_spelling`].
    pub fn check_spelling(&self, paths: &[&str]) -> Result<(), HubError> {
        let keys = self.0.iter().filter(|(_, value)| value.get() != "null").map(|(key, _)| key);
        for (name, inner_paths) in group_by_first_name(paths) {
            match self.get(name) {
                None => refuse_similar(keys.clone(), name, paths)?,
                Some(_) if inner_paths.is_empty() => {}
                Some(inner) => check_spelling_in_text(inner.as_bytes(), &inner_paths)?,
            }
        }
        Ok(())
    }
}

fn first_name(path: &str) -> &str {
    path.split_once('.').map_or(path, |(name, _)| name)
}

/// Converts `a.b, a.c, d` to `(a, [b, c]), (d, [])`.
fn group_by_first_name<'a>(paths: &[&'a str]) -> impl Iterator<Item = (&'a str, Vec<&'a str>)> {
    paths.chunk_by(|a, b| first_name(a) == first_name(b)).map(|group| {
        let inner_paths = group.iter().filter_map(|path| Some(path.split_once('.')?.1));
        (first_name(group[0]), inner_paths.collect())
    })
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
    use serde_json::json;

    use super::*;

    fn value(text: &str) -> Option<Value> {
        read(text.as_bytes(), |json| serde_json::from_slice(json)).ok()
    }

    #[test]
    fn handwritten_json_is_accepted() {
        for (text, expected) in [
            (r#"{"a":1}"#, json!({"a": 1})),
            ("{'a':'it\\'s \"so\"'}", json!({"a": "it's \"so\""})),
            ("{ uri : 'http://x/?a=b,}', on: true}", json!({"uri": "http://x/?a=b,}", "on": true})),
            ("{a-b_$:[1,2,],}", json!({"a-b_$": [1, 2]})),
            ("{\"a\":1}\0\0", json!({"a": 1})),
            ("\u{feff}{\"a\":-1.5e3} \0", json!({"a": -1500.0})),
            ("'Door was locked.'", json!("Door was locked.")),
            ("\"two\nlines\"", json!("two\nlines")),
            (r#"{'a':"é\u00e9\\"}"#, json!({"a": "éé\\"})),
        ] {
            assert_eq!(value(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn other_text_is_refused() {
        for text in
            ["", "{", "{a:b}", "{'a':1", "'a", "{,}x", "{a 1}", "[1 2]", "{'a':1}{}", "1.2.3"]
        {
            assert_eq!(value(text), None, "{text}");
        }
        let deep = "[".repeat(100_000);
        assert_eq!(value(&format!("{{a:{deep}")), None);
    }

    #[test]
    fn response_is_always_json() {
        for (text, expected) in [
            ("", ""),
            (" \n", ""),
            ("\0", ""),
            (" {\"a\": 1.10}\n", r#"{"a": 1.10}"#),
            ("\"done\"\0", r#""done""#),
            ("{'ok':1}", r#"{"ok":1}"#),
            ("OK", r#""OK""#),
            ("it's \"on\"", r#""it's \"on\"""#),
            ("{} {}", r#""{} {}""#),
        ] {
            let text = Bytes::copy_from_slice(text.as_bytes());
            assert_eq!(answer(&text), expected.as_bytes(), "{text:?}");
            let is_plain = expected.starts_with('"') && !text.starts_with(b"\"");
            assert_eq!(payload(&text).is_none(), is_plain, "{text:?}");
        }
        assert!(is_json(&answer(&Bytes::from_static(b"\xff\xfe"))));
    }

    #[test]
    fn fuzz_handwritten_json() {
        let samples = [
            r#"{"a": [1, -2.5e3, true, null], "b": {"c": "\u00e9\n\"é"}}"#,
            r#"{a: 'it\'s "on"', $b_1: [True, None, 1,], }"#,
            "\u{feff} plain text\0",
        ];
        fuzzer::fuzz(&samples, 100_000, |text| {
            let bytes = Bytes::copy_from_slice(text);
            let converted = answer(&bytes);
            assert!(converted.is_empty() || is_json(&converted));
            if let Ok(strict) = serde_json::from_slice::<Value>(text) {
                assert_eq!(serde_json::from_slice::<Value>(&converted).unwrap(), strict);
            }
            let _ = read(text, |text| serde_json::from_slice::<Value>(text));
        });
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
            let result = check_spelling(&serde_json::from_str(text).unwrap(), &paths);
            assert_eq!(result, check_spelling_in_text(text.as_bytes(), &paths), "{text}");
            match advice {
                Some(advice) => assert!(result.unwrap_err().to_string().contains(advice), "{text}"),
                None => assert_eq!(result, Ok(()), "{text}"),
            }
        }
    }
}
