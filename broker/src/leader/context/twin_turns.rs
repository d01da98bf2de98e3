//! Lets devices with large twins take turns.
//!
//! Each read or change parses the whole twin, a change even on every replica. A device has one request in progress, but a
//! thousand devices with large twins would still put seconds of work in front of everybody else.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The smallest size of each class in bytes, and its concurrent requests in a partition. Smaller requests do not wait.
const CLASSES: [(usize, usize); 3] = [(4 << 10, 16), (16 << 10, 4), (64 << 10, 1)];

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
    /// Returns `None` if the request need not wait. `bytes` is the length of the stored twin plus that of a patch.
    pub(crate) fn enqueue(&self, bytes: usize) -> Option<impl Future<Output = Turn> + use<>> {
        let class = CLASSES.iter().rposition(|(least, _)| bytes >= *least)?;
        let queue = self.0[class].clone();
        Some(async { queue.acquire_owned().await.ok() })
    }
}
