//! Times. The rules never read a clock: callers pass the current time.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Iso8601;
use time::macros::format_description;

/// Milliseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct UnixMs(pub u64);

/// Milliseconds for which the hub has run since its creation. No wall clock affects it, and it never advances faster than the
/// true time, so a deadline on it is never too early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RunningMs(pub u64);

/// A moment on the hub's clock and in its running time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HubTime {
    /// The time that clients see. It may be wrong, and may jump.
    pub clock: UnixMs,
    pub running: RunningMs,
    /// How often the hub has started. The start of a single node of a running hub does not count.
    pub run: u32,
}

impl HubTime {
    /// For tests: a moment of a hub that has run since 1970 with a right clock.
    #[doc(hidden)]
    pub const fn at(milliseconds: u64) -> Self {
        Self { clock: UnixMs(milliseconds), running: RunningMs(milliseconds), run: 1 }
    }
}

/// The text for a time that was never set, in the registry's JSON (service-protocols.md 2.1).
pub const NEVER_ISO8601: &str = "0001-01-01T00:00:00Z";

const FORMAT: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");

impl UnixMs {
    /// ISO 8601 in UTC with milliseconds, for example `2026-11-22T21:55:00.000Z`. Times after the year 9999 become the
    /// last millisecond of that year.
    pub fn iso8601(self) -> String {
        const YEAR_9999_END_MS: u64 = 253_402_300_799_999;
        let nanos = i128::from(self.0.min(YEAR_9999_END_MS)) * 1_000_000;
        OffsetDateTime::from_unix_timestamp_nanos(nanos)
            .ok()
            .and_then(|time| time.format(FORMAT).ok())
            .unwrap_or_else(|| NEVER_ISO8601.to_owned())
    }

    /// Formats the time as `20261225T214502Z`.
    pub fn file_name_time(self) -> String {
        let seconds =
            self.iso8601().chars().take(19).filter(char::is_ascii_alphanumeric).collect::<String>();
        seconds + "Z"
    }

    /// The text of a time in the registry's JSON: with seven fractional digits. Zero becomes [`NEVER_ISO8601`].
    pub fn registry_time(self) -> String {
        match self {
            Self(0) => NEVER_ISO8601.to_owned(),
            time => format!("{}0000Z", time.iso8601().trim_end_matches('Z')),
        }
    }

    /// Parses ISO 8601 with any number of fractional digits. A time without offset is UTC, as the Python SDK writes it.
    /// Returns `None` for times before 1970 and invalid text.
    pub fn parse_iso8601(text: &str) -> Option<Self> {
        // No valid time is longer.
        const CHARS_MAX: usize = 40;
        if text.len() > CHARS_MAX {
            return None;
        }
        let time = OffsetDateTime::parse(text, &Iso8601::PARSING)
            .or_else(|_| {
                time::PrimitiveDateTime::parse(text, &Iso8601::PARSING)
                    .map(|time| time.assume_utc())
            })
            .ok()?;
        u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok().map(Self)
    }
}

/// In JSON, a time is the text of [`UnixMs::iso8601`].
impl Serialize for UnixMs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.iso8601())
    }
}

impl<'de> Deserialize<'de> for UnixMs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse_iso8601(&text).ok_or_else(|| de::Error::custom("not a valid ISO 8601 time"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_formatted_in_utc_with_milliseconds() {
        assert_eq!(UnixMs(0).iso8601(), "1970-01-01T00:00:00.000Z");
        assert_eq!(UnixMs(1_767_323_045_678).iso8601(), "2026-01-02T03:04:05.678Z");
        assert_eq!(UnixMs(u64::MAX).iso8601(), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn registry_time_has_seven_digits() {
        assert_eq!(UnixMs(0).registry_time(), "0001-01-01T00:00:00Z");
        assert_eq!(UnixMs(1_767_323_045_678).registry_time(), "2026-01-02T03:04:05.6780000Z");
    }

    #[test]
    fn times_of_all_sdks_are_parsed() {
        for (text, expected) in [
            ("2026-01-02T03:04:05.678Z", Some(1_767_323_045_678)),
            ("2026-01-02T03:04:05.6789999Z", Some(1_767_323_045_678)),
            ("2026-01-02T03:04:05Z", Some(1_767_323_045_000)),
            ("2026-01-02T03:04:05", Some(1_767_323_045_000)),
            ("2026-01-02T04:04:05+01:00", Some(1_767_323_045_000)),
            ("0001-01-01T00:00:00Z", None),
            ("tomorrow", None),
            ("", None),
        ] {
            assert_eq!(UnixMs::parse_iso8601(text), expected.map(UnixMs), "{text}");
        }
        assert_eq!(UnixMs::parse_iso8601(&"2".repeat(100_000)), None);
    }
}
