//! Wakes a connection for one of its many identities. Each identity has a [`DeviceInbox`]. When it is woken, it adds its
//! number to the [`WakeQueue`] of the connection and wakes the connection's task.
//!
//! The inbox is also the waker for all futures of the identity. Each kind of message has its own link and credit, so
//! messages are taken from the inbox by kind.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::task::AtomicWaker;
use ironhub_domain::c2d::{Delivery, LockToken};
use ironhub_domain::twin::DesiredNotice;
use parking_lot::Mutex;

use crate::frontends::session::{Inbox, Reader};
use crate::router::request::{MethodRequest, PUSHES_MAX, Push};

/// The identities of one connection that were woken. Each one is in the queue at most once.
#[derive(Default)]
pub(crate) struct WakeQueue {
    woken: Mutex<Vec<u32>>,
    connection: AtomicWaker,
}

impl WakeQueue {
    /// Returns whether an identity was woken. Otherwise registers the task of `cx`.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> bool {
        self.connection.register(cx.waker());
        !self.woken.lock().is_empty()
    }

    /// Takes the numbers of the identities that were woken.
    pub(crate) fn take(&self) -> Vec<u32> {
        std::mem::take(&mut *self.woken.lock())
    }
}

pub(crate) type DeviceInbox = Inbox<IdentityReader>;

pub(crate) struct IdentityReader {
    wake_queue: Arc<WakeQueue>,
    number: u32,
    is_woken: AtomicBool,
    /// Locks of the messages that the last link had not sent. The device actor releases them before it pushes new
    /// messages.
    discarded: Mutex<Vec<LockToken>>,
}

impl Reader for IdentityReader {
    fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.wake_queue.woken.lock().push(self.number);
            self.wake_queue.connection.wake();
        }
    }

    fn has_room(queue: &VecDeque<Push>, push: &Push) -> bool {
        let messages = queue.iter().map(|push| match push {
            Push::C2d(deliveries) => deliveries.len(),
            Push::Desired(_) | Push::Method(_) => 1,
        });
        // The credit limits the number of deliveries.
        matches!(push, Push::C2d(_)) || messages.sum::<usize>() < PUSHES_MAX
    }

    fn discarded_c2d(&self) -> Vec<LockToken> {
        self.discarded.lock().clone()
    }
}

impl DeviceInbox {
    pub(crate) fn with_number(wake_queue: Arc<WakeQueue>, number: u32) -> Arc<Self> {
        let discarded = Mutex::default();
        Arc::new(Self::new(IdentityReader {
            wake_queue,
            number,
            is_woken: false.into(),
            discarded,
        }))
    }

    /// Allows the next wake-up. Call this before you process the state, so that no change is missed.
    pub(crate) fn reset(&self) {
        // Unlike a store, this also makes the changes before the last wake-up visible.
        self.reader().is_woken.swap(false, Ordering::AcqRel);
    }

    pub(crate) fn task_waker(self: &Arc<Self>) -> Waker {
        Waker::from(self.clone())
    }

    pub(super) fn next_c2d(&self) -> Option<Delivery> {
        self.with_pushes(|pushes| {
            loop {
                let at = pushes.iter().position(|push| matches!(push, Push::C2d(_)))?;
                let Push::C2d(deliveries) = &mut pushes[at] else { return None };
                let first = (!deliveries.is_empty()).then(|| deliveries.remove(0));
                if deliveries.is_empty() {
                    pushes.remove(at);
                }
                if first.is_some() {
                    return first;
                }
            }
        })
    }

    pub(super) fn next_desired(&self) -> Option<DesiredNotice> {
        let next = self.take_first(|push| matches!(push, Push::Desired(_)));
        if let Some(Push::Desired(notice)) = next { Some(notice) } else { None }
    }

    pub(super) fn next_method(&self) -> Option<MethodRequest> {
        let next = self.take_first(|push| matches!(push, Push::Method(_)));
        if let Some(Push::Method(request)) = next { Some(request) } else { None }
    }

    fn take_first(&self, is_wanted: impl Fn(&Push) -> bool) -> Option<Push> {
        self.with_pushes(|pushes| pushes.remove(pushes.iter().position(is_wanted)?))
    }

    /// Returns a message to the front of the queue.
    pub(super) fn put_back(&self, push: Push) {
        self.with_pushes(|pushes| pushes.push_front(push));
    }

    /// Discards the messages for a link that was detached.
    pub(super) fn discard_c2d(&self) {
        self.with_pushes(|pushes| {
            if pushes.is_empty() {
                return;
            }
            let mut discarded = self.reader().discarded.lock();
            discarded.clear();
            pushes.retain(|push| {
                let Push::C2d(deliveries) = push else { return true };
                discarded.extend(deliveries.iter().map(|delivery| delivery.lock));
                false
            });
        });
    }
}

impl Wake for DeviceInbox {
    fn wake(self: Arc<Self>) {
        self.reader().wake();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.reader().wake();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::router::request::{CloseReason, SessionSink};

    fn method(id: u32) -> Push {
        Push::Method(MethodRequest { id, name: "m".into(), payload: Bytes::new(), timeout_ms: 0 })
    }

    #[test]
    fn a_woken_identity_is_queued_once_until_it_is_reset() {
        let wake_queue = Arc::new(WakeQueue::default());
        let one = DeviceInbox::with_number(wake_queue.clone(), 1);
        let two = DeviceInbox::with_number(wake_queue.clone(), 2);
        let cx = Context::from_waker(Waker::noop());
        assert!(!wake_queue.poll(&cx));
        one.task_waker().wake();
        one.push(method(1));
        two.close(CloseReason::Disabled);
        assert!(wake_queue.poll(&cx));
        assert_eq!(wake_queue.take(), [1, 2]);
        one.push(method(2));
        assert!(!wake_queue.poll(&cx), "the inbox was not reset yet");
        one.reset();
        one.push(method(3));
        assert_eq!(wake_queue.take(), [1]);
        assert_eq!(one.next_method().map(|m| m.id), Some(1));
        one.put_back(method(1));
        let ids: Vec<u32> = std::iter::from_fn(|| one.next_method()).map(|m| m.id).collect();
        assert_eq!(ids, [1, 2, 3]);
    }

    fn deliveries(locks: &[u8]) -> Push {
        let deliveries = locks.iter().map(|lock| Delivery {
            sequence: 1,
            lock: LockToken([*lock; 16]),
            locked_until: Default::default(),
            delivery_count: 0,
            sent_before: false,
            enqueued: Default::default(),
            expires: Default::default(),
            message: Default::default(),
        });
        Push::C2d(deliveries.collect())
    }

    #[test]
    fn deliveries_pass_other_messages_and_stay_unsent_when_discarded() {
        let inbox = DeviceInbox::with_number(Arc::default(), 0);
        for push in [method(1), deliveries(&[1, 2]), deliveries(&[3])] {
            assert!(inbox.push(push));
        }
        assert_eq!(inbox.next_c2d().map(|delivery| delivery.lock), Some(LockToken([1; 16])));
        inbox.discard_c2d();
        assert_eq!(inbox.next_c2d(), None);
        assert_eq!(inbox.unsent_c2d(), [LockToken([2; 16]), LockToken([3; 16])]);
        assert_eq!(inbox.next_method().map(|method| method.id), Some(1));
    }

    #[test]
    fn keeps_the_first_close_reason_and_limits_pushes() {
        let inbox = DeviceInbox::with_number(Arc::default(), 0);
        assert_eq!(inbox.close_reason(), None);
        inbox.close(CloseReason::TakenOver);
        inbox.close(CloseReason::ShuttingDown);
        assert_eq!(inbox.close_reason(), Some(CloseReason::TakenOver));
        (0..PUSHES_MAX).for_each(|id| assert!(inbox.push(method(id as u32))));
        assert!(!inbox.push(method(0)));
    }
}
