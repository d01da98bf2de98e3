//! Topics and topic filters (MQTT 5.0 §4.7, §4.8.2).

use super::limits::{LEVELS_MAX, NAME_BYTES_MAX};

const SHARE_PREFIX: &str = "$share/";

/// The reason for which a text is not a free topic, or not a filter for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// A violation of the protocol.
    #[error("{0}")]
    Malformed(&'static str),
    #[error("a topic must have at most {NAME_BYTES_MAX} bytes and {LEVELS_MAX} levels")]
    TooLong,
    #[error("topics that start with devices/, ih/ or $ belong to the hub")]
    Reserved,
}

/// Whether the first level belongs to the hub's own topics. Microsoft's MQTT 5 profile uses `ih`.
#[inline]
pub fn is_reserved(name: &str) -> bool {
    matches!(name.as_bytes(), [b'$', ..] | b"devices" | b"ih")
        || name.starts_with("devices/")
        || name.starts_with("ih/")
}

pub fn check_topic(topic: &str) -> Result<(), NameError> {
    if topic.bytes().any(|byte| matches!(byte, b'+' | b'#')) {
        return Err(NameError::Malformed("a topic must not contain + or #"));
    }
    check_name(topic)
}

/// Checks a filter without the prefix of a shared subscription.
pub fn check_filter(filter: &str) -> Result<(), NameError> {
    let is_misplaced = |level: &str| level.len() > 1 && level.contains(['+', '#']);
    if filter.split('/').any(is_misplaced) || filter.contains("#/") {
        return Err(NameError::Malformed(
            "+ and # must fill a whole level, and # must be the last one",
        ));
    }
    check_name(filter)
}

/// Checks the filter of a SUBSCRIBE, which may be that of a shared subscription.
pub fn check_subscription(filter: &str) -> Result<(), NameError> {
    let Some(rest) = filter.strip_prefix(SHARE_PREFIX) else { return check_filter(filter) };
    match rest.split_once('/') {
        _ if filter.len() > NAME_BYTES_MAX => Err(NameError::TooLong),
        Some((group, filter))
            if !group.is_empty() && !group.contains(['+', '#']) && is_printable(group) =>
        {
            check_filter(filter)
        }
        _ => Err(NameError::Malformed("a shared subscription must be $share/GROUP/FILTER")),
    }
}

fn check_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() || !is_printable(name) {
        Err(NameError::Malformed("a topic must not be empty or contain control characters"))
    } else if name.len() > NAME_BYTES_MAX
        || name.bytes().filter(|byte| *byte == b'/').count() >= LEVELS_MAX
    {
        Err(NameError::TooLong)
    } else if is_reserved(name) {
        Err(NameError::Reserved)
    } else {
        Ok(())
    }
}

/// Some clients disconnect when they receive a control character or a noncharacter, so a publisher could lock them out (MQTT 5.0 §5.4.9.2).
pub fn is_printable(text: &str) -> bool {
    !text.chars().any(|char| {
        char.is_control()
            || matches!(char, '\u{fdd0}'..='\u{fdef}')
            || char as u32 & 0xfffe == 0xfffe
    })
}

pub fn is_shared(filter: &str) -> bool {
    filter.starts_with(SHARE_PREFIX)
}

/// Removes `$share/GROUP/`.
pub fn strip_share(filter: &str) -> &str {
    filter
        .strip_prefix(SHARE_PREFIX)
        .and_then(|rest| rest.split_once('/'))
        .map_or(filter, |(_, filter)| filter)
}

/// The levels before the first wildcard.
pub fn literal_prefix(filter: &str) -> &str {
    filter.find(['+', '#']).map_or(filter, |at| filter[..at].strip_suffix('/').unwrap_or_default())
}

/// Returns the first level, and the others.
pub(super) fn split_level(name: &str) -> (&str, Option<&str>) {
    name.split_once('/').map_or((name, None), |(level, rest)| (level, Some(rest)))
}

/// `topic` can also be a filter, of which all topics must then match.
pub fn matches(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (_, Some("#")) => return false,
            (_, Some(level)) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}
