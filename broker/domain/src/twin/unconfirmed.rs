//! When a device gets missed changes again whose arrival it has not proven (device-protocols.md 7.3).
//!
//! The hub cannot tell a device that has lost them from one that has read them and left at once. It therefore never gives up, but
//! pauses ever longer. Otherwise firmware that restarts after each notification would do nothing else.

use std::time::Duration;

use crate::time::UnixMs;

/// The first pause follows this many sessions.
const SESSIONS_BEFORE_PAUSE: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_secs(30);
/// Each pause is ten times as long as the one before, this many times.
const GROWTHS_MAX: u32 = 5;

/// The sessions that were sent one version as missed changes, and ended without a proof. A later record is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unconfirmed {
    /// `$version` of the desired properties.
    pub version: u64,
    pub sessions: u32,
    /// The end of the last session.
    pub ended: UnixMs,
}

impl Unconfirmed {
    /// Counts a session. A client that has said goodbye has probably read the changes, so a pause follows at once.
    #[must_use]
    pub fn after_session(self, version: u64, said_goodbye: bool, now: UnixMs) -> Self {
        let earlier = if self.version == version { self.sessions } else { 0 };
        let least = if said_goodbye { SESSIONS_BEFORE_PAUSE } else { 0 };
        Self { version, sessions: earlier.saturating_add(1).max(least), ended: now }
    }

    /// How long `version` must still wait. A clock that was set back ends the pause.
    pub fn remaining_pause(self, version: u64, now: UnixMs) -> Option<Duration> {
        let growths = self.sessions.checked_sub(SESSIONS_BEFORE_PAUSE)?.min(GROWTHS_MAX);
        let passed = Duration::from_millis(now.0.checked_sub(self.ended.0)?);
        let rest = (FIRST_PAUSE * 10_u32.pow(growths)).saturating_sub(passed);
        (self.version == version && !rest.is_zero()).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_000_000);

    fn list_pauses(said_goodbye: bool) -> [u64; 9] {
        let mut record = Unconfirmed::default();
        std::array::from_fn(|_| {
            record = record.after_session(7, said_goodbye, NOW);
            record.remaining_pause(7, NOW).unwrap_or_default().as_secs()
        })
    }

    #[test]
    fn pauses_grow_to_a_limit_and_begin_earlier_after_a_goodbye() {
        let longest = 3_000_000;
        assert_eq!(list_pauses(false), [0, 0, 30, 300, 3_000, 30_000, 300_000, longest, longest]);
        assert_eq!(list_pauses(true)[..7], list_pauses(false)[2..]);
    }

    #[test]
    fn a_pause_ends_with_its_time_with_a_new_version_or_if_the_clock_is_set_back() {
        let record = Unconfirmed::default().after_session(7, true, NOW);
        assert_eq!(record.remaining_pause(7, UnixMs(1_029_000)), Some(Duration::from_secs(1)));
        for (version, now) in [(7, 1_030_000), (8, NOW.0), (7, NOW.0 - 1)] {
            assert_eq!(record.remaining_pause(version, UnixMs(now)), None);
        }
        assert_eq!(record.after_session(8, false, NOW).sessions, 1);
    }
}
