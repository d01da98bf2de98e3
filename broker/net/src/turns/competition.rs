//! Detects whether several clients are active on this node. A single busy one may use all of its time.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Clients count as competing for one to three times this long after their last turns.
const ACTIVE_TIME: Duration = Duration::from_secs(5);

static NODE: Competition = Competition::new();

struct Competition {
    /// The hash of the device or account that had the last turn on any thread.
    last_client: AtomicU64,
    has_client_changed: AtomicBool,
    last_change: Mutex<Option<Instant>>,
}

impl Competition {
    const fn new() -> Self {
        Self {
            last_client: AtomicU64::new(0),
            has_client_changed: AtomicBool::new(false),
            last_change: Mutex::new(None),
        }
    }

    fn note_turn(&self, client: u64) {
        // Mostly only reads, which cost the threads nothing.
        if !self.has_client_changed.load(Ordering::Relaxed)
            && self.last_client.load(Ordering::Relaxed) != client
            && self.last_client.swap(client, Ordering::Relaxed) != 0
        {
            self.has_client_changed.store(true, Ordering::Relaxed);
        }
    }

    fn exists(&self, now: Instant) -> bool {
        let mut last_change = self.last_change.lock();
        if last_change.is_none_or(|time| now >= time + ACTIVE_TIME) {
            *last_change = self.has_client_changed.swap(false, Ordering::Relaxed).then_some(now);
        }
        last_change.is_some()
    }
}

/// Takes the hash of a device or account.
pub(crate) fn note_client_turn(client: u64) {
    NODE.note_turn(client);
}

/// Whether several devices or accounts have recently used their connections to this node.
pub fn has_competition() -> bool {
    NODE.exists(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_client_counts_at_once_and_until_it_is_silent() {
        let (node, start) = (Competition::new(), Instant::now());
        let after = |clients: &[u64], seconds| {
            clients.iter().for_each(|client| node.note_turn(*client));
            node.exists(start + Duration::from_secs(seconds))
        };
        assert!(!after(&[7, 7], 0));
        assert!(after(&[8], 1));
        assert!(after(&[7], 2));
        assert!(after(&[7], 6));
        assert!(!after(&[7], 11));
    }
}
