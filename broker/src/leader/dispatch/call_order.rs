//! Keeps requests for a partition in order while its leader moves. A request that the former leader refuses must reach the
//! next one before those that were issued after it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The requests of this node for one partition that have no reply.
#[derive(Default)]
pub(in crate::leader) struct CallOrder {
    /// By ticket: the term of the leader that works on the request, or `None` while it waits.
    requests: Mutex<BTreeMap<u64, Option<u64>>>,
    changed: Notify,
}

/// The place of a request. Dropping it lets later ones pass.
pub(in crate::leader) struct Turn<'a> {
    order: &'a CallOrder,
    ticket: u64,
}

impl CallOrder {
    pub(in crate::leader) fn join(&self) -> Turn<'_> {
        let mut requests = self.requests.lock();
        let ticket = requests.last_key_value().map_or(0, |(last, _)| last + 1);
        requests.insert(ticket, None);
        Turn { order: self, ticket }
    }
}

impl Turn<'_> {
    /// Returns whether the request may be sent to the leader in `term` now: this leader has all earlier ones.
    pub(in crate::leader) fn take(&self, term: u64) -> bool {
        let mut requests = self.order.requests.lock();
        let is_next = requests.range(..self.ticket).all(|(_, sent)| *sent == Some(term));
        if is_next {
            requests.insert(self.ticket, Some(term));
            self.order.changed.notify_waiters();
        }
        is_next
    }

    /// Notes that the request must be sent again.
    pub(in crate::leader) fn postpone(&self) {
        self.order.requests.lock().insert(self.ticket, None);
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
        let order = CallOrder::default();
        let [first, second, third] = [(); 3].map(|()| order.join());
        assert!(first.take(1) && second.take(1));
        assert!(!third.take(2));
        drop(first);
        second.postpone();
        assert!(!third.take(1) && !third.take(2));
        assert!(second.take(2) && third.take(2));
    }
}
