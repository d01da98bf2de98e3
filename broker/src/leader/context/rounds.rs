//! Shares an overloaded node between its devices.
//!
//! Each device may send a share of telemetry in each round. A device that wants more begins the next round, unless the node is
//! congested; then it waits. Queues therefore stay short, busy devices take turns, and quiet devices do not wait for rounds.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use ironhub_cluster::partition::limits::WRITE_BYTES_FULL;

/// Bytes of a device in one round. Its last batch may exceed them.
const SHARE_BYTES: u64 = 32 << 10;
/// Unfinished telemetry above which a node is congested: one full write of the log.
const UNFINISHED_BYTES_MAX: usize = WRITE_BYTES_FULL as usize;
/// Longest round. The congestion may have a cause that waiting does not remove, such as a failed flush.
const ROUND_MILLIS_MAX: u64 = 1000;

/// The rounds of a node.
pub(crate) struct Rounds {
    /// Bytes of the admitted batches of all partitions.
    pub(super) unfinished: AtomicUsize,
    /// The number of the round times [`SHARE_BYTES`].
    start: AtomicU64,
    /// When the round began, in milliseconds after `created`.
    began: AtomicU64,
    created: Instant,
}

impl Default for Rounds {
    fn default() -> Self {
        Self { unfinished: 0.into(), start: 0.into(), began: 0.into(), created: Instant::now() }
    }
}

/// The start of the last round in which a device has sent, plus its bytes in that round.
#[derive(Default)]
pub(crate) struct UsedShare(AtomicU64);

impl UsedShare {
    pub(crate) fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

impl Rounds {
    /// Whether a device may send a batch in this round.
    pub(crate) fn has_share(&self, used: &UsedShare) -> bool {
        used.0.load(Ordering::Relaxed) < self.start.load(Ordering::Relaxed) + SHARE_BYTES
    }

    /// Begins the next round, or returns `false` if the node is congested.
    pub(crate) fn begin_next(&self, now: Instant, is_store_behind: bool) -> bool {
        let now = now.duration_since(self.created).as_millis() as u64;
        let is_congested =
            is_store_behind || self.unfinished.load(Ordering::Relaxed) > UNFINISHED_BYTES_MAX;
        if is_congested && now < self.began.load(Ordering::Relaxed) + ROUND_MILLIS_MAX {
            return false;
        }
        self.began.store(now, Ordering::Relaxed);
        self.start.fetch_add(SHARE_BYTES, Ordering::Relaxed);
        true
    }

    /// Counts bytes that were accepted.
    pub(crate) fn count(&self, used: &UsedShare, bytes: usize) {
        let start = self.start.load(Ordering::Relaxed);
        let sum = used.0.load(Ordering::Relaxed).max(start) + bytes as u64;
        used.0.store(sum.min(start + SHARE_BYTES), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::Budget;
    use super::*;

    #[test]
    fn each_device_gets_one_share_in_each_round() {
        let rounds = Rounds::default();
        let devices = [(8 << 10, 4), (256 << 10, 1), (300, 100)];
        let devices = devices.map(|(bytes, batches)| (UsedShare::default(), bytes, batches));
        for _ in 0..3 {
            for (used, bytes, batches) in &devices {
                let accepted = (0..100).take_while(|_| rounds.has_share(used));
                assert_eq!(accepted.inspect(|_| rounds.count(used, *bytes)).count(), *batches);
            }
            assert!(rounds.begin_next(rounds.created, false));
        }
    }

    #[test]
    fn congestion_prolongs_a_round_up_to_its_limit() {
        let rounds = Arc::new(Rounds::default());
        let at = |millis| rounds.created + Duration::from_millis(millis);
        let partitions = [(); 2].map(|()| Budget::new(rounds.clone()));
        let unfinished =
            partitions.each_ref().map(|budget| budget.admit(UNFINISHED_BYTES_MAX / 2 + 1));
        assert!(!rounds.begin_next(at(999), false));
        assert!(rounds.begin_next(at(1000), false));
        assert!(!rounds.begin_next(at(1001), false));
        drop(unfinished);
        assert!(!rounds.begin_next(at(1002), true));
        assert!(rounds.begin_next(at(1002), false));
    }
}
