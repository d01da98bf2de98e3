//! Limits the unfinished telemetry of a partition, which is accepted but not yet acknowledged. A slow disk therefore
//! slows the senders down and does not fill the memory or close connections. [`Rounds`] decides which senders wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ironhub_cluster::partition::limits::{GROUP_QUEUE_BYTES_MAX, GROUP_QUEUE_COMMANDS_MAX};
use ironhub_domain::event::D2cMessage;

use super::rounds::Rounds;

/// Maximum bytes of unfinished batches of a partition. This is less than the queue of the partition holds, so the queue
/// never refuses an admitted batch.
const BYTES_MAX: usize = GROUP_QUEUE_BYTES_MAX / 4 * 3;
/// Minimum size that counts for a batch. It limits the number of batches.
const BATCH_BYTES_MIN: usize = 1024;
/// Size that counts for a message in addition to its body: an estimate for properties and encoding.
const MESSAGE_BYTES: usize = 256;

const _: () = assert!(BYTES_MAX / BATCH_BYTES_MIN < GROUP_QUEUE_COMMANDS_MAX);

/// The telemetry budget of a partition.
#[derive(Default)]
pub(crate) struct Budget {
    used: AtomicUsize,
    /// Shared by the partitions that a node leads.
    rounds: Arc<Rounds>,
}

/// The size of messages for the limits.
pub(crate) fn counted_bytes(messages: &[D2cMessage]) -> usize {
    messages.iter().map(|message| message.body.len() + MESSAGE_BYTES).sum()
}

impl Budget {
    /// A budget whose batches also count in `rounds`.
    pub(super) fn new(rounds: Arc<Rounds>) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), rounds })
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.used.load(Ordering::Relaxed) == 0
    }

    /// Admits a batch of [`counted_bytes`], or returns `None` if there is too much unfinished telemetry. A batch that
    /// is larger than the whole budget is admitted when there is no other.
    pub(crate) fn admit(self: &Arc<Self>, bytes: usize) -> Option<Admission> {
        let bytes = bytes.max(BATCH_BYTES_MIN);
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        self.rounds.unfinished.fetch_add(bytes, Ordering::Relaxed);
        let admission = Admission { budget: self.clone(), bytes };
        (before == 0 || before + bytes <= BYTES_MAX).then_some(admission)
    }
}

/// The share of one batch. Dropping it releases the share.
pub(crate) struct Admission {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.budget.rounds.unfinished.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_telemetry_is_bounded_and_room_is_released() {
        let budget = Arc::new(Budget::default());
        let large = budget.admit(BYTES_MAX * 2).expect("an empty budget takes any batch");
        assert!(budget.admit(1).is_none());
        drop(large);
        let small: Vec<_> = std::iter::from_fn(|| budget.admit(1)).collect();
        assert_eq!(small.len(), BYTES_MAX / BATCH_BYTES_MIN);
        drop(small);
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }
}
