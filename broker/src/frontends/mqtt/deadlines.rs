//! The deadlines of a connection. One timer serves all of them: it is set to the earliest one and checked again when it
//! fires, so that packets do not have to reset it.

use std::time::Duration;

use ironhub_domain::event::D2cMessage;
use ironhub_domain::fault_injection::{FaultRequest, MqttFault};
use ironhub_domain::limits::SAS_CLOCK_SKEW_MS;
use ironhub_domain::time::UnixMs;
use tokio::time::Instant;

use super::errors::Cause;

/// Maximum time without a packet (device-protocols.md 2.4).
const SILENCE_MAX: Duration = Duration::from_secs(1767);
/// Keep alive in seconds that is used if the client sends 0.
const KEEP_ALIVE_OF_ZERO: u16 = 1177;
/// Time for which an expired token is still accepted.
const CLOCK_SKEW: Duration = Duration::from_millis(SAS_CLOCK_SKEW_MS);
/// A client that reads no data for this time is disconnected.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Maximum time without a packet: 1.5 times the keep alive.
pub(super) fn silence(keep_alive_seconds: u16) -> Duration {
    let seconds = if keep_alive_seconds == 0 { KEEP_ALIVE_OF_ZERO } else { keep_alive_seconds };
    (Duration::from_secs(seconds.into()) * 3 / 2).min(SILENCE_MAX)
}

pub(super) struct Deadlines {
    last_packet: Instant,
    silence_ms: u32,
    /// `None` without a token.
    token: Option<Instant>,
    /// A fault that the client requested. Boxed to save memory, because it is rare.
    fault: Option<Box<(Instant, MqttFault)>>,
}

impl Deadlines {
    /// `wall_clock` is the time at `now`. The connection may stay open for `grace` after the token has expired
    /// (device-protocols.md 1.6). If the token had already expired, and was accepted because clocks differ, the
    /// connection ends at the latest time at which the token would be accepted.
    pub(super) fn new(
        now: Instant,
        wall_clock: UnixMs,
        keep_alive_seconds: u16,
        token_expires: Option<UnixMs>,
        grace: Duration,
    ) -> Self {
        let token = token_expires.and_then(|expires| {
            let left = Duration::from_millis(expires.0.saturating_sub(wall_clock.0));
            let late = Duration::from_millis(wall_clock.0.saturating_sub(expires.0));
            let grace = if late.is_zero() { grace } else { grace.max(CLOCK_SKEW) };
            now.checked_add(left.checked_add(grace.saturating_sub(late))?)
        });
        Self {
            last_packet: now,
            silence_ms: silence(keep_alive_seconds).as_millis() as u32,
            token,
            fault: None,
        }
    }

    /// Resets the keep alive timeout: a packet has arrived, or the hub starts to read again after a pause.
    pub(super) fn packet(&mut self, now: Instant) {
        self.last_packet = now;
    }

    /// Returns whether a message is a fault injection request (`docs/features/fault-injection.md`). The earliest requested fault
    /// is injected.
    pub(super) fn inject_fault(&mut self, message: &D2cMessage, now: Instant) -> bool {
        let Some(request) = FaultRequest::read(&message.properties) else { return false };
        let Some(fault) = request.kind.mqtt else { return false };
        let end = now + request.delay;
        if self.fault.as_ref().is_none_or(|earlier| end < earlier.0) {
            self.fault = Some(Box::new((end, fault)));
        }
        true
    }

    /// The earliest deadline. The keep alive timeout does not apply while the hub does not read.
    pub(super) fn due(&self, reading: bool, stalled_since: Option<Instant>) -> Instant {
        let silence =
            reading.then(|| self.last_packet + Duration::from_millis(self.silence_ms.into()));
        let stall = stalled_since.map(|since| since + STALL_MAX);
        let fault = self.fault.as_ref().map(|fault| fault.0);
        let due = [silence, stall, self.token, fault].into_iter().flatten().min();
        due.unwrap_or_else(|| Instant::now() + SILENCE_MAX)
    }

    /// Returns the reason to close the connection, if a deadline has passed.
    pub(super) fn check(
        &self,
        now: Instant,
        reading: bool,
        stalled_since: Option<Instant>,
    ) -> Option<Cause> {
        if let Some((end, fault)) = self.fault.as_deref()
            && *end <= now
        {
            return Some(Cause::Fault(*fault));
        }
        if self.token.is_some_and(|token| token <= now) {
            return Some(Cause::TokenExpired);
        }
        if stalled_since.is_some_and(|since| since + STALL_MAX <= now) {
            return Some(Cause::WriteStalled);
        }
        (reading && self.last_packet + Duration::from_millis(self.silence_ms.into()) <= now)
            .then_some(Cause::KeepAlive)
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::event::AppProperty;

    use super::*;

    #[test]
    fn the_timeout_is_1_5_times_the_keep_alive_up_to_a_limit() {
        for (keep_alive, millis) in [
            (1, 1500),
            (60, 90_000),
            (1177, 1_765_500),
            (0, 1_765_500),
            (1178, 1_767_000),
            (65535, 1_767_000),
        ] {
            assert_eq!(silence(keep_alive), Duration::from_millis(millis), "{keep_alive}");
        }
    }

    fn check(now_s: u64, expires_ms: u64, grace_s: u64, ends_after_ms: Option<u64>) {
        let now = Instant::now();
        let wall_clock = UnixMs(now_s * 1000);
        let expires = Some(UnixMs(expires_ms));
        let deadlines = Deadlines::new(now, wall_clock, 60, expires, Duration::from_secs(grace_s));
        let ends = deadlines.token.map(|token| token.duration_since(now).as_millis() as u64);
        assert_eq!(ends, ends_after_ms);
    }

    #[test]
    fn connections_stay_open_for_the_grace_period() {
        check(1000, 1_060_000, 600, Some(660_000));
        check(1000, 1_000_500, 0, Some(500));
        check(1000, 900_000, 600, Some(500_000));
        check(1000, 900_000, 0, Some(SAS_CLOCK_SKEW_MS - 100_000));
        check(1000, 1_000_000 - SAS_CLOCK_SKEW_MS, 0, Some(0));
        check(1000, u64::MAX, 600, Some(u64::MAX - 400_000));
    }

    #[test]
    fn the_earliest_injected_fault_ends_the_connection() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut deadlines = Deadlines::new(start, UnixMs(0), 60, None, Duration::ZERO);
        let mut inject = |kind: &str, delay: &str| {
            let property = |name: &str, value: &str| AppProperty {
                name: format!("AzIoTHub_FaultOperation{name}"),
                value: Some(value.to_owned()),
            };
            let properties = vec![property("Type", kind), property("DelayInSecs", delay)];
            deadlines.inject_fault(&D2cMessage { properties, ..D2cMessage::default() }, start)
        };
        assert!(!inject("KillAmqpSession", "1"), "MQTT has no AMQP sessions");
        assert!(inject("ShutDownMqtt", "9") && inject("KillTcp", "5") && inject("KillTcp", "7"));
        assert_eq!(deadlines.due(true, None), at(5));
        assert!(deadlines.check(at(4), true, None).is_none());
        let cause = deadlines.check(at(5), true, None);
        assert!(matches!(cause, Some(Cause::Fault(MqttFault::DropTcp))));
    }

    #[test]
    fn uses_the_earliest_deadline() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let expires = Some(UnixMs(100_000));
        let mut deadlines = Deadlines::new(start, UnixMs(0), 60, expires, Duration::ZERO);
        assert_eq!(deadlines.due(true, None), at(90));
        assert_eq!(deadlines.due(true, Some(at(5))), at(35));
        assert_eq!(
            deadlines.due(false, None),
            at(100),
            "no keep alive timeout while the hub does not read"
        );
        assert!(deadlines.check(at(89), true, None).is_none());
        assert!(matches!(deadlines.check(at(90), true, None), Some(Cause::KeepAlive)));
        assert!(deadlines.check(at(90), false, None).is_none());
        assert!(matches!(deadlines.check(at(35), true, Some(at(5))), Some(Cause::WriteStalled)));
        deadlines.packet(at(80));
        assert_eq!(deadlines.due(true, None), at(100));
        assert!(matches!(deadlines.check(at(100), true, None), Some(Cause::TokenExpired)));
    }
}
