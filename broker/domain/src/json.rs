//! Reads the JSON of requests: [`parse`] accepts text that is not quite valid, and [`Fields`] reads the members of objects.
//!
//! Azure IoT Hub accepts more than RFC 8259 allows: strings in single quotes, names without quotes, trailing commas,
//! and zero bytes at the end, which C programs send with a string. Microsoft's tutorials use it. This hub accepts the
//! same input and converts it to valid JSON, because most receivers accept nothing else.

mod fields;
pub mod memory;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{HubError, invalid, refuse};
pub(crate) use fields::normalize_names;
pub use fields::{Fields, Members, TextFields, ValueFields};

/// Refuses a body that is longer than `bytes_max`.
pub(crate) fn check_length(body: &[u8], bytes_max: usize) -> Result<(), HubError> {
    if body.len() > bytes_max {
        return refuse(format!("body too large, the maximum is {bytes_max} bytes"));
    }
    Ok(())
}

/// Parses a body like [`read`]. `expected` describes `T` in errors, which never contain the body: it can be a secret.
pub fn parse<T: DeserializeOwned>(body: &[u8], expected: &str) -> Result<T, HubError> {
    read(body, |text| serde_json::from_slice(text)).map_err(|error| {
        if error.is_data() {
            return invalid(format!("the body must be {expected}"));
        }
        invalid(format!("the body must be valid JSON: {error}"))
    })
}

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
}
