//! Sessions that a gateway opened for a device or module below it depend on records in other partitions. Actors note the
//! changes of such records here, and `leader/edge` then checks the sessions again.

use std::collections::HashSet;

use ironhub_domain::ids::DeviceId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A change of a device that may end sessions of the device or of devices below it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GatewayChange {
    pub(crate) device: DeviceId,
    /// The scope to which the children of the device refer, if it was an edge device.
    pub(crate) scope: Option<String>,
}

/// Changes that `leader/edge` has not processed yet: usually at most one for each device.
#[derive(Default)]
pub(crate) struct GatewayChanges {
    pending: Mutex<HashSet<GatewayChange>>,
    more: Notify,
}

impl GatewayChanges {
    pub(crate) fn note(&self, change: GatewayChange) {
        self.pending.lock().insert(change);
        self.more.notify_one();
    }

    /// Waits for changes and returns those since the last call. Only one task may call this.
    pub(crate) async fn next(&self) -> HashSet<GatewayChange> {
        loop {
            let changes = std::mem::take(&mut *self.pending.lock());
            if !changes.is_empty() {
                return changes;
            }
            self.more.notified().await;
        }
    }
}
