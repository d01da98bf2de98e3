//! Wakes a connection for one of its many identities. Each identity has a [`SessionWaker`]. When it is woken, it adds
//! its number to the [`WakeQueue`] of the connection and wakes the connection's task.
//!
//! The waker is also the sink for the messages that the device actor pushes, and the waker for all futures of the
//! identity.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use futures_util::task::AtomicWaker;
use ironhub_domain::c2d::{Delivery, LockToken};
use ironhub_domain::twin::DesiredNotice;
use parking_lot::Mutex;

use crate::router::request::{CloseReason, MethodRequest, PUSHES_MAX, Push, SessionSink};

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

pub(crate) struct SessionWaker {
    wake_queue: Arc<WakeQueue>,
    number: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    woken: bool,
    close: Option<CloseReason>,
    /// `None` while nothing is queued, to save memory.
    pushes: Option<Box<Pushes>>,
    /// Locks of the messages that the last link had not sent. The device actor releases them before it pushes new
    /// messages.
    discarded: Vec<LockToken>,
}

/// Queued messages, each kind in order.
#[derive(Default)]
struct Pushes {
    c2d: VecDeque<Delivery>,
    desired: VecDeque<DesiredNotice>,
    methods: VecDeque<MethodRequest>,
}

impl Pushes {
    fn len(&self) -> usize {
        self.c2d.len() + self.desired.len() + self.methods.len()
    }
}

impl SessionWaker {
    pub(crate) fn new(wake_queue: Arc<WakeQueue>, number: u32) -> Arc<Self> {
        Arc::new(Self { wake_queue, number, state: Mutex::default() })
    }

    /// Allows the next wake-up. Call this before you process the state, so that no change is missed.
    pub(crate) fn reset(&self) {
        self.state.lock().woken = false;
    }

    pub(crate) fn task_waker(self: &Arc<Self>) -> Waker {
        Waker::from(self.clone())
    }

    /// The reason for which the device actor closed the session.
    pub(super) fn closed(&self) -> Option<CloseReason> {
        self.state.lock().close
    }

    pub(super) fn next_c2d(&self) -> Option<Delivery> {
        self.next(|pushes| pushes.c2d.pop_front())
    }

    pub(super) fn next_desired(&self) -> Option<DesiredNotice> {
        self.next(|pushes| pushes.desired.pop_front())
    }

    pub(super) fn next_method(&self) -> Option<MethodRequest> {
        self.next(|pushes| pushes.methods.pop_front())
    }

    /// Returns a message to the front of the queue.
    pub(super) fn put_back(&self, push: Push) {
        let mut state = self.state.lock();
        let pushes = state.pushes.get_or_insert_default();
        match push {
            Push::C2d(deliveries) => {
                deliveries.into_iter().rev().for_each(|delivery| pushes.c2d.push_front(delivery));
            }
            Push::Desired(notice) => pushes.desired.push_front(notice),
            Push::Method(request) => pushes.methods.push_front(request),
        }
    }

    /// Discards the messages for a link that was detached.
    pub(super) fn discard_c2d(&self) {
        let mut state = self.state.lock();
        let State { pushes, discarded, .. } = &mut *state;
        if let Some(pushes) = pushes {
            *discarded = pushes.c2d.drain(..).map(|delivery| delivery.lock).collect();
        }
    }

    fn next<T>(&self, take: impl FnOnce(&mut Pushes) -> Option<T>) -> Option<T> {
        let mut state = self.state.lock();
        let pushes = state.pushes.as_mut()?;
        let next = take(pushes);
        if pushes.len() == 0 {
            state.pushes = None;
        }
        next
    }

    fn update(&self, change: impl FnOnce(&mut State) -> bool) -> bool {
        let mut state = self.state.lock();
        let done = change(&mut state);
        if !std::mem::replace(&mut state.woken, true) {
            drop(state);
            self.wake_queue.woken.lock().push(self.number);
            self.wake_queue.connection.wake();
        }
        done
    }
}

impl Wake for SessionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.update(|_| true);
    }
}

impl SessionSink for SessionWaker {
    fn finish(&self, reason: CloseReason) -> bool {
        self.close(reason);
        true
    }

    fn close(&self, reason: CloseReason) {
        // Keeps the first reason, because it ended the session. A session that is still finishing must nevertheless end
        // immediately if its credentials are revoked.
        self.update(|state| {
            let is_new = state.close.is_none_or(|first| reason.revokes() && !first.revokes());
            if is_new {
                state.close = Some(reason);
            }
            is_new
        });
    }

    fn push(&self, push: Push) -> bool {
        self.update(|state| {
            let pushes = state.pushes.get_or_insert_default();
            match push {
                // The credit limits the number of deliveries.
                Push::C2d(deliveries) => pushes.c2d.extend(deliveries),
                Push::Desired(_) | Push::Method(_) if pushes.len() >= PUSHES_MAX => return false,
                Push::Desired(notice) => pushes.desired.push_back(notice),
                Push::Method(request) => pushes.methods.push_back(request),
            }
            true
        })
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let state = self.state.lock();
        let mut unsent = state.discarded.clone();
        if let Some(pushes) = &state.pushes {
            unsent.extend(pushes.c2d.iter().map(|delivery| delivery.lock));
        }
        unsent
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn method(id: u32) -> Push {
        Push::Method(MethodRequest { id, name: "m".into(), payload: Bytes::new(), timeout_ms: 0 })
    }

    #[test]
    fn a_woken_identity_is_queued_once_until_it_is_reset() {
        let wake_queue = Arc::new(WakeQueue::default());
        let one = SessionWaker::new(wake_queue.clone(), 1);
        let two = SessionWaker::new(wake_queue.clone(), 2);
        let cx = Context::from_waker(Waker::noop());
        assert!(!wake_queue.poll(&cx));
        one.task_waker().wake();
        one.push(method(1));
        two.close(CloseReason::Disabled);
        assert!(wake_queue.poll(&cx));
        assert_eq!(wake_queue.take(), [1, 2]);
        one.push(method(2));
        assert!(!wake_queue.poll(&cx), "the waker was not reset yet");
        one.reset();
        one.push(method(3));
        assert_eq!(wake_queue.take(), [1]);
        assert_eq!(one.next_method().map(|m| m.id), Some(1));
        one.put_back(method(1));
        let ids: Vec<u32> = std::iter::from_fn(|| one.next_method()).map(|m| m.id).collect();
        assert_eq!(ids, [1, 2, 3]);
    }

    #[test]
    fn keeps_the_first_close_reason_and_limits_pushes() {
        let waker = SessionWaker::new(Arc::default(), 0);
        assert_eq!(waker.closed(), None);
        waker.close(CloseReason::TakenOver);
        waker.close(CloseReason::ShuttingDown);
        assert_eq!(waker.closed(), Some(CloseReason::TakenOver));
        (0..PUSHES_MAX).for_each(|id| assert!(waker.push(method(id as u32))));
        assert!(!waker.push(method(0)));
    }
}
