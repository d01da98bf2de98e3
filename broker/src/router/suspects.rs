//! Slows down the addresses that have just sent a wrong token for provisioning.
//!
//! A token does not name its group, so a wrong one is tried with the keys of all. The processor time of one address is
//! limited, but a thousand addresses together could keep every worker thread busy.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::net::Source;

/// With fewer groups, the search costs less than the rest of a request.
const GROUPS_MIN: usize = 16;
/// The time between two searches of suspects, for each group. About five times as long as the search.
const PAUSE_PER_GROUP: Duration = Duration::from_micros(50);
const WAIT_MAX: Duration = Duration::from_secs(2);
/// An address is a suspect for this long after its last wrong or delayed token.
const SUSPECT_TIME: Duration = Duration::from_secs(60);
/// Above this number, all are forgotten.
const ADDRESSES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Suspects(Mutex<State>);

#[derive(Default)]
struct State {
    until: HashMap<Source, Instant>,
    next_search: Option<Instant>,
}

impl Suspects {
    pub(super) fn note_refusal(&self, source: Source, now: Instant) {
        let mut state = self.0.lock();
        if state.until.len() >= ADDRESSES_MAX {
            state.until.clear();
        }
        state.until.insert(source, now + SUSPECT_TIME);
    }

    /// Returns when a token of this address may be tried with the keys of `groups` groups. `None` if too many wait.
    pub(super) fn admit(&self, source: Source, groups: usize, now: Instant) -> Option<Instant> {
        if groups < GROUPS_MIN {
            return Some(now);
        }
        let State { until, next_search } = &mut *self.0.lock();
        let Some(until) = until.get_mut(&source).filter(|until| now < **until) else {
            return Some(now);
        };
        let turn = next_search.map_or(now, |next| next.max(now));
        if turn > now + WAIT_MAX {
            *until = now + SUSPECT_TIME;
            return None;
        }
        *next_search = Some(turn + PAUSE_PER_GROUP * groups as u32);
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspects_share_one_rate_and_delay_no_other_address() {
        let suspects = Suspects::default();
        let now = Instant::now();
        let source = |number: u32| Source::of(std::net::Ipv4Addr::from_bits(number).into());
        (1..=1000).for_each(|number| suspects.note_refusal(source(number), now));
        let turns = (1..=1000).filter_map(|number| suspects.admit(source(number), 200, now));
        assert_eq!(turns.count(), 201);
        assert_eq!(suspects.admit(source(0), 200, now), Some(now));
        assert_eq!(suspects.admit(source(1), GROUPS_MIN - 1, now), Some(now));
        let later = now + SUSPECT_TIME;
        assert_eq!([(); 2].map(|()| suspects.admit(source(1), 200, later)), [Some(later); 2]);
    }
}
