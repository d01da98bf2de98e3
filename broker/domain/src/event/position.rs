//! The start position of an Event Hubs consumer, and the selector filter that contains it (service-protocols.md 4.5).

use crate::error::{HubError, invalid, truncate};
use crate::time::UnixMs;

/// The position in a partition at which a consumer starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    /// The oldest event.
    Earliest,
    /// Only new events.
    Latest,
    Offset {
        value: u64,
        /// Whether to include the event at this offset.
        inclusive: bool,
    },
    Sequence {
        value: u64,
        /// Whether to include the event with this number.
        inclusive: bool,
    },
    /// By the time at which the hub stored the event.
    EnqueuedTime {
        time: UnixMs,
        /// Whether to include events of this millisecond.
        inclusive: bool,
    },
}

/// Longest selector in bytes. Longer texts are refused without parsing them.
pub const SELECTOR_BYTES_MAX: usize = 256;

#[derive(Clone, Copy)]
enum Field {
    Offset,
    Sequence,
    EnqueuedTime,
}

impl StartPosition {
    /// Parses the selector filter of a receiver: `amqp.annotation.` NAME (`>` or `>=`) VALUE. VALUE may be in single
    /// quotes.
    ///
    /// A negative number means the beginning of the partition. Clients send `-1`, or a time before 1970.
    pub fn parse_selector(text: &str) -> Result<Self, HubError> {
        Self::read_selector(text).map_err(|why| {
            invalid(format!("selector {:?}: {why}", truncate(text, SELECTOR_BYTES_MAX)))
        })
    }

    fn read_selector(text: &str) -> Result<Self, &'static str> {
        if text.len() > SELECTOR_BYTES_MAX {
            return Err("too long");
        }
        let (name, rest) = text.split_once('>').ok_or("must contain > or >=")?;
        let (inclusive, value) = match rest.strip_prefix('=') {
            Some(value) => (true, value),
            None => (false, rest),
        };
        let value = unquote(value.trim()).ok_or("unbalanced quote")?;
        let name = name.trim().to_ascii_lowercase();
        let field = match name.strip_prefix("amqp.annotation.") {
            Some("x-opt-offset") => Field::Offset,
            Some("x-opt-sequence-number") => Field::Sequence,
            Some("x-opt-enqueued-time" | "x-opt-enqueuedtimeutc") => Field::EnqueuedTime,
            Some(_) | None => return Err("unknown annotation"),
        };
        if value.eq_ignore_ascii_case("@latest") {
            return Ok(Self::Latest);
        }
        let value: i64 = value.parse().map_err(|_| "the value must be an integer")?;
        let Ok(value) = u64::try_from(value) else {
            return Ok(Self::Earliest);
        };
        Ok(match field {
            Field::Offset => Self::Offset { value, inclusive },
            Field::Sequence => Self::Sequence { value, inclusive },
            Field::EnqueuedTime => Self::EnqueuedTime { time: UnixMs(value), inclusive },
        })
    }
}

fn unquote(value: &str) -> Option<&str> {
    match (value.strip_prefix('\''), value.strip_suffix('\'')) {
        (None, None) => Some(value),
        (Some(_), Some(_)) => value.get(1..value.len() - 1).map(str::trim),
        (Some(_), None) | (None, Some(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::StartPosition::{Earliest, EnqueuedTime, Latest, Offset, Sequence};
    use super::*;

    #[track_caller]
    fn check(rest: &str, expected: Option<StartPosition>) {
        let text = format!("amqp.annotation.{rest}");
        assert_eq!(StartPosition::parse_selector(&text).ok(), expected, "{text}");
    }

    #[test]
    fn selectors_of_all_clients_are_parsed() {
        let time = UnixMs(1_767_323_045_678);
        check("x-opt-offset > '-1'", Some(Earliest));
        check("x-opt-offset >= '-1'", Some(Earliest));
        check("x-opt-offset > '@latest'", Some(Latest));
        check("x-opt-offset > '4096'", Some(Offset { value: 4096, inclusive: false }));
        check("x-opt-offset >= '4096'", Some(Offset { value: 4096, inclusive: true }));
        check("x-opt-sequence-number > '5'", Some(Sequence { value: 5, inclusive: false }));
        check("x-opt-sequence-number >= '5'", Some(Sequence { value: 5, inclusive: true }));
        check("x-opt-sequence-number > 2995", Some(Sequence { value: 2995, inclusive: false }));
        check("x-opt-sequence-number > '-1'", Some(Earliest));
        check(
            "x-opt-enqueued-time > '1767323045678'",
            Some(EnqueuedTime { time, inclusive: false }),
        );
        check(
            "x-opt-enqueuedtimeutc > 1767323045678",
            Some(EnqueuedTime { time, inclusive: false }),
        );
        check("x-opt-enqueued-time > '-62135596800000'", Some(Earliest));
        check("x-opt-offset>='7'", Some(Offset { value: 7, inclusive: true }));
        check("X-Opt-Offset  >  ' 7 ' ", Some(Offset { value: 7, inclusive: false }));
    }

    #[test]
    fn invalid_selectors_are_refused() {
        for rest in [
            "",
            "x-opt-offset",
            "x-opt-offset < '1'",
            "x-opt-offset = '1'",
            "x-opt-offset > ",
            "x-opt-offset > '1",
            "x-opt-offset > 1'",
            "x-opt-offset > '",
            "x-opt-offset > 'one'",
            "x-opt-offset > '1' or 1 > 0",
            "x-opt-offset > '99999999999999999999'",
            "x-opt-publisher > '1'",
        ] {
            check(rest, None);
        }
        assert!(StartPosition::parse_selector("x-opt-offset > '1'").is_err());
        assert!(StartPosition::parse_selector(&"x".repeat(100_000)).is_err());
    }

    proptest! {
        #[test]
        fn parser_does_not_panic(text in any::<String>(), rest in "[>=' @0-9a-z-]{0,20}") {
            let _ = StartPosition::parse_selector(&text);
            let _ = StartPosition::parse_selector(&format!("amqp.annotation.x-opt-offset{rest}"));
        }
    }
}
