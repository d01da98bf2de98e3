//! Decides when the engine ticks.
//!
//! Most of the cost of an idle node is that of its wakeups. Periodic work therefore follows the wall clock: all nodes then
//! send their heartbeats at the same moment, and handle those of the others in the same wakeup. Wrong clocks only lose this
//! saving.

use std::time::{Duration, Instant, UNIX_EPOCH};

use super::limits::{HEARTBEAT_TICKS, TICK};

const HEARTBEAT_INTERVAL: Duration = TICK.saturating_mul(HEARTBEAT_TICKS as u32);
/// Largest shift of one heartbeat. It is 4 % of the interval, so a jump of the wall clock hardly changes Raft's timeouts.
const SHIFT_MAX: Duration = Duration::from_millis(8);

/// Returns the time until the wall clock shows the next multiple of `period`.
pub fn until_aligned(period: Duration) -> Duration {
    let passed = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() % period.as_nanos();
    period - Duration::from_nanos(passed as u64)
}

/// Returns the time of the tick after the one that was `due`.
pub(super) fn schedule_next(due: Instant, has_sent_heartbeats: bool) -> Instant {
    let now = Instant::now();
    let aligned = has_sent_heartbeats.then(|| now + until_aligned(HEARTBEAT_INTERVAL));
    find_next(due, now, aligned)
}

/// `aligned` is the next time at which heartbeats should leave, if they have just left.
fn find_next(due: Instant, now: Instant, aligned: Option<Instant>) -> Instant {
    let next = due + TICK;
    let next = match aligned.map(|aligned| aligned.saturating_duration_since(due)) {
        Some(early) if early <= HEARTBEAT_INTERVAL / 2 => next + early.min(SHIFT_MAX),
        Some(gap) => next - HEARTBEAT_INTERVAL.saturating_sub(gap).min(SHIFT_MAX),
        None => next,
    };
    // After a delay, the missed ticks are not repeated, because they would cause several elections in a row.
    next.max(now + TICK / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAKEUP_TIME: Duration = Duration::from_micros(100);

    #[test]
    fn heartbeats_move_to_the_wall_clock_in_small_steps() {
        let origin = Instant::now();
        let interval = HEARTBEAT_INTERVAL.as_nanos();
        for offset in [0, 1, 30, 99, 100, 101, 170, 199] {
            let mut due = origin + Duration::from_millis(offset);
            for _ in 0..15 {
                let now = due + WAKEUP_TIME;
                let intervals = ((now - origin).as_nanos() / interval) as u32 + 1;
                let next = find_next(due, now, Some(origin + HEARTBEAT_INTERVAL * intervals));
                assert!((next - due).abs_diff(TICK) <= SHIFT_MAX);
                due = next - TICK + HEARTBEAT_INTERVAL;
            }
            assert_eq!((due - origin).as_nanos() % interval, 0, "{offset} ms");
        }
    }

    #[test]
    fn missed_ticks_are_not_repeated() {
        let due = Instant::now();
        assert_eq!(find_next(due, due + WAKEUP_TIME, None), due + TICK);
        let late = due + 10 * TICK;
        for aligned in [None, Some(late + WAKEUP_TIME)] {
            assert_eq!(find_next(due, late, aligned), late + TICK / 2);
        }
    }
}
