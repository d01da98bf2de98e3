//! Durations as arguments, with the syntax of `ironhub` (docs/reference/cli.md).

use std::ops::RangeInclusive;
use std::time::Duration;

use humantime::format_duration;

/// Parses a duration into seconds. A number without a unit means seconds.
pub fn parse_fraction(text: &str) -> Result<f64, String> {
    // The library reads `5M` as five months, while the user probably means minutes.
    let with_unit = humantime::parse_duration(text).ok().filter(|_| !text.contains('M'));
    let plain = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let seconds = plain.or(with_unit).map(|duration| duration.as_secs_f64());
    seconds.ok_or_else(|| "must be a duration such as 500ms, 90s, 15m or 1h30m".into())
}

/// Returns a parser for a whole number of seconds in a range.
pub fn seconds<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let seconds = parse_fraction(text)?;
        if seconds.fract() != 0.0 {
            return Err("must be a whole number of seconds".into());
        }
        let valid = Some(seconds as u64).filter(|seconds| range.contains(seconds));
        valid.and_then(|seconds| T::try_from(seconds).ok()).ok_or_else(|| {
            let [min, max] =
                [range.start(), range.end()].map(|seconds| Duration::from_secs(*seconds));
            format!("must be between {} and {}", format_duration(min), format_duration(max))
        })
    }
}

/// Parses a whole number of seconds whose range the plan checks.
pub fn parse_seconds(text: &str) -> Result<u32, String> {
    seconds(0..=u32::MAX.into())(text)
}
