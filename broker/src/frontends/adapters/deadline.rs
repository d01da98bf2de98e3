//! Converts times of the hub for timers.

use std::time::Duration;

use ironhub_domain::time::UnixMs;
use tokio::time::Instant;

use super::AdapterContext;
use crate::clock;

/// The timer of a device whose credentials do not expire. A token can be valid for any time, but a timer cannot.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The time at which credentials are no longer accepted. The same setting as for MQTT determines how long the hub
/// tolerates an expired token.
pub(super) fn deadline(expires: Option<UnixMs>, context: &AdapterContext) -> Instant {
    let grace = Duration::from_secs(context.router.live_settings().load().mqtt_sas_grace_seconds);
    let left = expires.map(|expires| until(expires).saturating_add(grace));
    Instant::now() + left.unwrap_or(FOREVER).min(FOREVER)
}

/// The instant of a time of the hub, or now if it has passed.
pub(super) fn instant(time: UnixMs) -> Instant {
    Instant::now() + until(time).min(FOREVER)
}

fn until(time: UnixMs) -> Duration {
    Duration::from_millis(time.0.saturating_sub(clock::now().0))
}
