//! The valid values of a setting.

use std::ops::RangeInclusive;

use serde_json::Value;

use crate::limits::{INDEXED_TAGS_MAX, TWIN_KEY_BYTES_MAX};

/// The text that restores the default value.
pub(super) const DEFAULT: &str = "default";

/// The valid values of a setting.
#[derive(Clone, Debug, PartialEq)]
pub enum Rule {
    /// An integer.
    Number(RangeInclusive<u64>),
    /// `true` or `false`.
    Flag,
    /// One of these texts.
    OneOf(&'static [&'static str]),
    /// A DNS name or IPv4 address.
    HostName,
    /// Paths of tags. The prefix `tags.` is optional.
    TagPaths,
}

impl Rule {
    /// Converts a value to its normal form. Returns `None` if it is not valid.
    pub(super) fn normalize(&self, value: &Value) -> Option<Value> {
        match self {
            Self::Number(allowed) => {
                let number = match value {
                    Value::String(text) => text.trim().parse().ok()?,
                    value => value.as_u64()?,
                };
                allowed.contains(&number).then(|| number.into())
            }
            Self::Flag => match value {
                Value::Bool(_) => Some(value.clone()),
                Value::String(text) => text.trim().parse::<bool>().ok().map(Value::from),
                _ => None,
            },
            Self::OneOf(texts) => texts.iter().any(|text| value == text).then(|| value.clone()),
            Self::HostName => value.as_str().filter(|name| is_host_name(name)).map(Value::from),
            Self::TagPaths => {
                let paths: Vec<&str> = match value {
                    Value::String(text) => {
                        text.split(',').map(str::trim).filter(|path| !path.is_empty()).collect()
                    }
                    Value::Array(paths) => {
                        paths.iter().map(Value::as_str).collect::<Option<_>>()?
                    }
                    _ => return None,
                };
                tag_paths(paths).map(Value::from)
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
            Self::Flag => "true or false".into(),
            Self::OneOf(texts) => texts.join(" or "),
            Self::HostName => "a DNS name or IPv4 address".into(),
            Self::TagPaths => {
                format!("at most {INDEXED_TAGS_MAX} paths such as floor or location.building")
            }
        }
    }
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
