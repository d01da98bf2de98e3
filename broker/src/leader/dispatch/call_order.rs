//! Keeps requests for a device in order while its leader moves. A request that the former leader refuses must reach the
//! next one before those that were issued after it.

use std::collections::BTreeMap;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::KeyHash;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A leader: its partition and its term.
type Recipient = (PartitionId, u64);

/// The requests of this node that have no reply. They are not arranged by partition, because a split changes that of a device.
#[derive(Default)]
pub(in crate::leader) struct CallOrders([CallOrder; 32]);

/// The requests for some of the devices.
#[derive(Default)]
struct CallOrder {
    /// By ticket: the device, and the leader that works on the request, or `None` while it waits.
    requests: Mutex<BTreeMap<u64, (KeyHash, Option<Recipient>)>>,
    changed: Notify,
}

/// The place of a request. Dropping it lets later ones pass.
pub(in crate::leader) struct Turn<'a> {
    order: &'a CallOrder,
    ticket: u64,
    device: KeyHash,
}

impl CallOrders {
    pub(in crate::leader) fn join(&self, device: KeyHash) -> Turn<'_> {
        let order = &self.0[device.partition(self.0.len() as u32).device_index()];
        let mut requests = order.requests.lock();
        let ticket = requests.last_key_value().map_or(0, |(last, _)| last + 1);
        requests.insert(ticket, (device, None));
        Turn { order, ticket, device }
    }
}

impl Turn<'_> {
    /// Returns whether the request may be sent to this leader now: it has all earlier ones.
    pub(in crate::leader) fn take(&self, leader: Recipient) -> bool {
        let mut requests = self.order.requests.lock();
        let is_next = requests
            .range(..self.ticket)
            .all(|(_, (device, sent))| *device != self.device || *sent == Some(leader));
        if is_next {
            requests.insert(self.ticket, (self.device, Some(leader)));
            self.order.changed.notify_waiters();
        }
        is_next
    }

    /// Notes that the request must be sent again.
    pub(in crate::leader) fn postpone(&self) {
        self.order.requests.lock().insert(self.ticket, (self.device, None));
    }

    /// Resolves when it is worth calling [`Self::take`] again. Call it before `take`.
    pub(in crate::leader) fn wait(&self) -> impl Future<Output = ()> + use<'_> {
        self.order.changed.notified()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.order.requests.lock().remove(&self.ticket);
        self.order.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_leader_gets_a_request_only_after_the_earlier_ones() {
        let order = CallOrders::default();
        let [old, new] = [0, 4].map(|number| (PartitionId::Device(number), 1));
        let [first, second, third] = [(); 3].map(|()| order.join(KeyHash::of("d")));
        assert!(first.take(old) && second.take(old));
        assert!(!third.take(new));
        drop(first);
        second.postpone();
        assert!(!third.take(old) && !third.take(new));
        assert!(second.take(new) && third.take(new));
    }
}
