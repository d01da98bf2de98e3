//! The syntax of durations in flags, variables and settings (docs/reference/cli.md): `500ms`, `90s`, `1h30m`, `7d`, or a number
//! without a unit.

use std::time::Duration;

/// The longest duration with a unit. The limit keeps additions to the current time from overflowing.
const DAYS_MAX: u64 = 3650;

/// The unit of a number that is written without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Seconds,
    Hours,
}

impl Unit {
    /// The unit with which the key of a setting ends, such as `events.retention_hours`.
    pub fn of_key(key: &str) -> Option<Self> {
        [Self::Seconds, Self::Hours].into_iter().find(|unit| key.ends_with(unit.name()))
    }

    /// Parses a duration that is a whole number of this unit. The error is a text for the user.
    pub fn parse(self, text: &str) -> Result<u64, String> {
        if let Ok(number) = text.trim().parse() {
            return Ok(number);
        }
        let nanos = parse_duration(text)?.as_nanos();
        let unit = match self {
            Self::Seconds => Duration::from_secs(1).as_nanos(),
            Self::Hours => Duration::from_secs(3600).as_nanos(),
        };
        let whole = u64::try_from(nanos / unit).ok().filter(|_| nanos % unit == 0);
        whole.ok_or_else(|| format!("must be a whole number of {}", self.name()))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Hours => "hours",
        }
    }
}

/// Parses a duration. A number without a unit means seconds. The error is a text for the user.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = match text.trim().parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        // The library reads `5M` as five months, while the user probably means minutes.
        Err(_) if text.contains('M') => None,
        Err(_) => humantime::parse_duration(text).ok(),
    };
    match duration {
        Some(duration) if duration.as_secs() <= DAYS_MAX * 24 * 3600 => Ok(duration),
        Some(_) => Err(format!("must be at most {DAYS_MAX}d")),
        None => Err("must be a duration such as 500ms, 90s, 15m, 1h30m or 7d".into()),
    }
}

/// A duration for people, rounded down to one unit, such as `5 minutes`.
pub fn describe_seconds(seconds: u64) -> String {
    match seconds {
        1 => "1 second".into(),
        0..120 => format!("{seconds} seconds"),
        120..7200 => format!("{} minutes", seconds / 60),
        7200..172_800 => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_or_are_seconds() {
        for (text, milliseconds) in [
            ("0", Some(0)),
            ("90", Some(90_000)),
            ("500ms", Some(500)),
            ("1.5s", Some(1500)),
            ("1h30m", Some(5_400_000)),
            ("3650d", Some(315_360_000_000)),
            ("3651d", None),
            ("18446744073709551615", None),
            ("18446744073709551615d", None),
            ("5M", None),
            ("", None),
            ("h", None),
            ("-1h", None),
            ("1\u{e4}", None),
        ] {
            assert_eq!(
                parse_duration(text).ok(),
                milliseconds.map(Duration::from_millis),
                "{text}"
            );
        }
    }

    #[test]
    fn a_number_without_a_unit_has_the_unit_of_its_setting() {
        for (key, text, expected) in [
            ("events.retention_hours", "72", Some(72)),
            ("events.retention_hours", "3d", Some(72)),
            ("events.retention_hours", "90m", None),
            ("feedback.ttl_seconds", "72", Some(72)),
            ("feedback.ttl_seconds", "2m", Some(120)),
            ("feedback.ttl_seconds", "1500ms", None),
            ("mqtt.sas_grace_seconds", "18446744073709551615", Some(u64::MAX)),
        ] {
            assert_eq!(Unit::of_key(key).unwrap().parse(text).ok(), expected, "{key}={text}");
        }
        assert_eq!(Unit::of_key("events.retention_bytes"), None);
    }
}
