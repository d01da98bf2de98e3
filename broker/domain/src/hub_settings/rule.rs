//! The valid values of a setting.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::limits::{INDEXED_TAGS_MAX, TWIN_KEY_BYTES_MAX};

/// The text that restores the default value.
pub(super) const DEFAULT: &str = "default";
/// Limits for texts and lists, which keep the document of the settings small.
const TEXT_BYTES_MAX: usize = 512;
const NAMES_MAX: usize = 32;

/// The valid values of a setting.
#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
    /// An integer.
    Number(RangeInclusive<u64>),
    /// An integer with this minimum, or 0 for no limit.
    Limit(u64),
    /// `true` or `false`.
    Flag,
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// A DNS name or IPv4 address.
    HostName,
    /// An ID scope of provisioning. It starts with a digit, like those of Azure, so that it differs from all paths of the hub.
    IdScope,
    /// Paths of tags. The prefix `tags.` is optional.
    TagPaths,
    /// An HTTPS URL, or an empty text.
    Url,
    /// A line of text.
    Text,
    /// A list of such texts.
    Names,
}

impl Rule {
    /// Converts a value to its normal form. Returns `None` if it is not valid.
    pub(super) fn normalize(&self, value: &Value) -> Option<Value> {
        match self {
            Self::Number(allowed) => {
                read_number(value).filter(|number| allowed.contains(number)).map(Value::from)
            }
            Self::Limit(min) => match read_number(value)? {
                0 => Some(Value::Null),
                number => (number >= *min).then(|| number.into()),
            },
            Self::Flag => match value {
                Value::Bool(_) => Some(value.clone()),
                Value::String(text) => text.trim().parse::<bool>().ok().map(Value::from),
                _ => None,
            },
            Self::OneOf(texts) => texts.iter().any(|text| value == text).then(|| value.clone()),
            Self::HostName => value.as_str().filter(|name| is_host_name(name)).map(Value::from),
            Self::IdScope => value.as_str().filter(|text| is_id_scope(text)).map(Value::from),
            Self::TagPaths => tag_paths(read_list(value)?).map(Value::from),
            Self::Url => {
                let is_url = |text: &str| text.is_empty() || text.starts_with("https://");
                value.as_str().filter(|text| is_line(text) && is_url(text)).map(Value::from)
            }
            Self::Text => value.as_str().filter(|text| is_line(text)).map(Value::from),
            Self::Names => {
                let names = read_list(value).filter(|names| names.len() <= NAMES_MAX)?;
                names.iter().all(|name| !name.is_empty() && is_line(name)).then(|| names.into())
            }
        }
    }

    /// The valid values as text that follows "must be".
    pub fn describe(&self) -> String {
        match self {
            Self::Number(allowed) => match (*allowed.start(), *allowed.end()) {
                (min, u64::MAX) => format!("an integer of at least {min}"),
                (min, max) => format!("between {min} and {max}"),
            },
            Self::Limit(min) => format!("an integer of at least {min}, or 0 for no limit"),
            Self::Flag => "true or false".into(),
            Self::OneOf(texts) => texts.join(" or "),
            Self::Url => "a URL that starts with https://".into(),
            Self::Text => format!("a text of at most {TEXT_BYTES_MAX} bytes"),
            Self::Names => format!("at most {NAMES_MAX} names, separated by commas"),
            Self::HostName => "a DNS name or IPv4 address".into(),
            Self::IdScope => "a digit and up to 31 further letters and digits".into(),
            Self::TagPaths => {
                format!("at most {INDEXED_TAGS_MAX} paths such as floor or location.building")
            }
        }
    }
}

fn read_number(value: &Value) -> Option<u64> {
    match value {
        Value::String(text) => text.trim().parse().ok(),
        value => value.as_u64(),
    }
}

/// Reads a JSON list of texts, or a text with commas.
fn read_list(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::String(text) => {
            Some(text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect())
        }
        Value::Array(texts) => texts.iter().map(Value::as_str).collect(),
        _ => None,
    }
}

fn is_line(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control)
}

fn is_id_scope(text: &str) -> bool {
    text.len() <= 32
        && text.starts_with(|first: char| first.is_ascii_digit())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

fn is_host_name(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    (1..=63).contains(&label.len())
        && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

/// Removes the prefix `tags.`, sorts the paths, and removes duplicates.
fn tag_paths(paths: Vec<&str>) -> Option<Vec<&str>> {
    let mut paths: Vec<&str> =
        paths.into_iter().map(|path| path.strip_prefix("tags.").unwrap_or(path)).collect();
    paths.sort_unstable();
    paths.dedup();
    (paths.len() <= INDEXED_TAGS_MAX && paths.iter().copied().all(is_tag_path)).then_some(paths)
}

fn is_tag_path(path: &str) -> bool {
    path.len() <= TWIN_KEY_BYTES_MAX && path.split('.').all(|name| !name.is_empty())
}
