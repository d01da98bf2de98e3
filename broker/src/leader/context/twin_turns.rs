//! Lets devices with large twins take turns.
//!
//! Each read or change parses the whole twin, a change even on every replica. A device has one request in progress, but a
//! thousand devices with large twins would still put seconds of work in front of everybody else.

use std::sync::Arc;

use ironhub_domain::json::memory::parsed_bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The smallest size of each class in bytes, and its concurrent requests on a node. Smaller requests do not wait.
const CLASSES: [(usize, usize); 4] = [(4 << 10, 32), (16 << 10, 8), (64 << 10, 2), (256 << 10, 1)];

/// A request is in progress until this is dropped.
pub(crate) type Turn = Option<OwnedSemaphorePermit>;

/// One queue for each class, so that a request waits only for those of a similar size.
pub(crate) struct TwinTurns([Arc<Semaphore>; CLASSES.len()]);

impl Default for TwinTurns {
    fn default() -> Self {
        Self(CLASSES.map(|(_, requests)| Arc::new(Semaphore::new(requests))))
    }
}

impl TwinTurns {
    /// Returns `None` if the request need not wait. `stored_bytes` is the length of the twin's record.
    pub(crate) fn enqueue(
        &self,
        stored_bytes: usize,
        patch: &[u8],
    ) -> Option<impl Future<Output = Turn> + use<>> {
        // A patch with many objects costs far more than its length suggests.
        let bytes = stored_bytes + patch.len().max(parsed_bytes(patch) / 4);
        let class = CLASSES.iter().rposition(|(least, _)| bytes >= *least)?;
        let queue = self.0[class].clone();
        Some(async { queue.acquire_owned().await.ok() })
    }
}
