//! Lets devices with large twins take turns.
//!
//! Each read or change parses the whole twin, a change even on every replica. A device has one request in progress, but a
//! thousand devices with large twins would still put seconds of work in front of everybody else.

use std::collections::HashMap;
use std::sync::Arc;

use ironhub_domain::device::GroupTag;
use ironhub_domain::json::memory::parsed_bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The smallest size of each class in bytes, and its concurrent requests on a node. Smaller requests do not wait.
const CLASSES: [(usize, usize); 4] = [(4 << 10, 32), (16 << 10, 8), (64 << 10, 2), (256 << 10, 1)];

/// A request is in progress until this is dropped.
pub(crate) type Turn = Option<Box<[OwnedSemaphorePermit; 2]>>;

/// One queue for each class.
struct Queues([Arc<Semaphore>; CLASSES.len()]);

impl Default for Queues {
    fn default() -> Self {
        Self(CLASSES.map(|(_, requests)| Arc::new(Semaphore::new(requests))))
    }
}

/// A request waits only for those of a similar size: first among those of its enrollment group, then among all. The node's
/// queue therefore holds only a few requests of each group, however many devices the group has.
#[derive(Default)]
pub(crate) struct TwinTurns {
    /// `None` stands for all devices without a group.
    groups: Mutex<HashMap<Option<GroupTag>, Queues>>,
    node: Queues,
}

impl TwinTurns {
    /// Returns `None` if the request need not wait. `stored_bytes` is the length of the twin's record.
    pub(crate) fn enqueue(
        &self,
        group: Option<GroupTag>,
        stored_bytes: usize,
        patch: &[u8],
    ) -> Option<impl Future<Output = Turn> + use<>> {
        // A patch with many objects costs far more than its length suggests.
        let bytes = stored_bytes + patch.len().max(parsed_bytes(patch) / 4);
        let class = CLASSES.iter().rposition(|(least, _)| bytes >= *least)?;
        let group = self.group_queue(group, class);
        let node = self.node.0[class].clone();
        Some(async {
            Some(Box::new([group.acquire_owned().await.ok()?, node.acquire_owned().await.ok()?]))
        })
    }

    fn group_queue(&self, group: Option<GroupTag>, class: usize) -> Arc<Semaphore> {
        let mut groups = self.groups.lock();
        if !groups.contains_key(&group) {
            groups.retain(|_, queues| queues.0.iter().any(|queue| Arc::strong_count(queue) > 1));
        }
        groups.entry(group).or_default().0[class].clone()
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_request_does_not_wait_for_the_whole_queue_of_another_group() {
        let turns = TwinTurns::default();
        let groups = [1; 100].into_iter().chain([2]);
        let enqueue = |group| Box::pin(turns.enqueue(Some(GroupTag(group)), 1 << 20, b"").unwrap());
        let mut waiting: Vec<_> = groups.map(|group| (group, enqueue(group))).collect();
        let mut served = Vec::new();
        while !waiting.is_empty() {
            let mut running = Vec::new();
            waiting.retain_mut(|(group, request)| {
                let polled = request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                let Poll::Ready(turn) = polled else { return true };
                running.push(turn);
                served.push(*group);
                false
            });
            assert_eq!(running.len(), 1);
        }
        assert_eq!(served[..3], [1, 2, 1]);
    }
}
