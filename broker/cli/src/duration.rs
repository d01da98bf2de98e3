//! Durations as arguments. All have the value name `DURATION` and the syntax of [`parse_duration`].

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use humantime::format_duration;
use ironhub_domain::duration::Unit;
pub use ironhub_domain::duration::parse_duration;
use ironhub_domain::time::UnixMs;

/// Returns a parser for a whole number of seconds in a range.
pub fn seconds(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync + 'static {
    move |text| match parse_seconds(text)? {
        seconds if range.contains(&seconds) => Ok(seconds),
        _ => {
            let [min, max] =
                [range.start(), range.end()].map(|seconds| Duration::from_secs(*seconds));
            Err(format!("must be between {} and {}", format_duration(min), format_duration(max)))
        }
    }
}

/// Parses a whole number of seconds whose range the hub checks.
pub fn parse_seconds(text: &str) -> Result<u64, String> {
    Unit::Seconds.parse(text)
}

/// Parses the validity of a token: at least a second.
pub fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = parse_duration(text)?;
    if lifetime.as_secs() == 0 { Err("must be at least 1s".into()) } else { Ok(lifetime) }
}

pub(crate) fn unix_ms(at: SystemTime) -> UnixMs {
    let since = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    UnixMs(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Expiry time of a token that is created now, in seconds since 1970.
pub fn expiry(lifetime: Duration) -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    (now + lifetime).as_secs()
}
