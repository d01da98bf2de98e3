//! Limits the time of all addresses that keep a thread busy without logging in.
//!
//! A login needs several rounds, and a thousand addresses that each use their time would stretch a round to seconds. Busy
//! addresses therefore have a common limit in each round. They take turns in a *cycle*, which lasts as many rounds as they need.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::DEVICE_MICROS;

/// An address is busy if it has used more time than this beside that of its logins, in microseconds.
const BUSY_MICROS: u32 = 4000;
/// Time that a login needs at most, in microseconds.
const LOGIN_MICROS: u32 = 1000;
/// Time that is forgotten in each second, in microseconds.
const FORGOTTEN_MICROS: u32 = 250;
/// Time of all busy addresses together in each round, in microseconds.
const ROUND_MICROS: u32 = 10_000;

/// The addresses without a login that have used one thread, by their hash. An address takes a place for at most a minute, and
/// only in proportion to the time that it has used, so the speed of the thread bounds their number.
#[derive(Default)]
pub(super) struct Strangers {
    addresses: HashMap<u64, Address>,
    /// Microseconds that busy addresses have used in this round.
    used: u32,
    cycle: u64,
    last_forgotten: Option<Instant>,
}

#[derive(Default)]
struct Address {
    /// Microseconds that are not forgotten yet, without those of its logins.
    recent: u32,
    /// Microseconds that it has used in `cycle`, while it was busy.
    used: u32,
    cycle: u64,
}

impl Strangers {
    /// Whether an address may work in this round.
    pub(super) fn has_time(&self, address: u64) -> bool {
        let busy = self.addresses.get(&address).filter(|address| address.recent > BUSY_MICROS);
        busy.is_none_or(|busy| {
            self.used < ROUND_MICROS && (busy.cycle != self.cycle || busy.used < DEVICE_MICROS)
        })
    }

    pub(super) fn charge(&mut self, address: u64, micros: u32, now: Instant) {
        self.forget(now);
        let address = self.addresses.entry(address).or_default();
        address.recent = address.recent.saturating_add(micros).min(3 * BUSY_MICROS);
        if address.recent > BUSY_MICROS {
            let before = if address.cycle == self.cycle { address.used } else { 0 };
            (address.used, address.cycle) = (before.saturating_add(micros), self.cycle);
            self.used = self.used.saturating_add(micros);
        }
    }

    /// Many devices can share an address, and their logins must not make it busy. If a login excused more than its own time,
    /// one stolen key would lift the limit for all addresses.
    pub(super) fn note_login(&mut self, address: u64) {
        if let Some(address) = self.addresses.get_mut(&address) {
            address.recent = address.recent.saturating_sub(LOGIN_MICROS);
        }
    }

    /// If time is left, each busy address has had its turn.
    pub(super) fn begin_round(&mut self) {
        if std::mem::take(&mut self.used) < ROUND_MICROS {
            self.cycle += 1;
        }
    }

    fn forget(&mut self, now: Instant) {
        let last = self.last_forgotten.get_or_insert(now);
        let seconds = now.duration_since(*last).as_secs();
        if seconds == 0 {
            return;
        }
        *last += Duration::from_secs(seconds);
        let micros = u32::try_from(seconds).unwrap_or(u32::MAX).saturating_mul(FORGOTTEN_MICROS);
        self.addresses.retain(|_, address| {
            address.recent = address.recent.saturating_sub(micros);
            address.recent > 0
        });
        self.addresses.shrink_to(2 * self.addresses.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: u64 = 5000;

    /// Lets 1,000 addresses use all their time in one round; returns those that could.
    fn run_round(strangers: &mut Strangers, now: Instant) -> Vec<u64> {
        strangers.begin_round();
        let mut served = Vec::new();
        for address in 0..1000 {
            if strangers.has_time(address) {
                strangers.charge(address, DEVICE_MICROS, now);
                served.push(address);
            }
        }
        served
    }

    fn with_busy_addresses(now: Instant) -> Strangers {
        let mut strangers = Strangers::default();
        (0..1000).for_each(|address| strangers.charge(address, BUSY_MICROS + 1, now));
        strangers.begin_round();
        strangers
    }

    #[test]
    fn busy_addresses_share_a_short_round_and_each_gets_its_turn() {
        let now = Instant::now();
        let mut strangers = with_busy_addresses(now);
        let mut served = Vec::new();
        for _ in 0..200 {
            let round = run_round(&mut strangers, now);
            assert_eq!(round.len(), 5);
            assert!(strangers.has_time(QUIET));
            served.extend(round);
        }
        assert_eq!(served, Vec::from_iter(0..1000));
        assert!(run_round(&mut strangers, now).is_empty());
        assert_eq!(run_round(&mut strangers, now), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_login_excuses_its_own_time_and_no_more() {
        let now = Instant::now();
        let mut strangers = with_busy_addresses(now);
        run_round(&mut strangers, now);
        for address in [QUIET, 999].repeat(100) {
            strangers.charge(address, LOGIN_MICROS, now);
            strangers.note_login(address);
        }
        assert!(strangers.has_time(QUIET) && !strangers.has_time(999));
    }

    #[test]
    fn an_address_is_no_longer_busy_after_a_pause() {
        let now = Instant::now();
        let mut strangers = with_busy_addresses(now);
        strangers.charge(QUIET, 1, now + Duration::from_secs(60));
        assert_eq!(Vec::from_iter(strangers.addresses.into_keys()), [QUIET]);
    }
}
