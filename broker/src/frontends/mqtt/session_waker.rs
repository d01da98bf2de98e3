//! The interface of the device actor to a session in another thread: it closes the session and sends messages to its
//! client.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Context;

use futures_util::task::AtomicWaker;
use ironhub_domain::c2d::LockToken;
use parking_lot::Mutex;

use crate::router::request::{CloseReason, PUSHES_MAX, Push, SessionSink};

/// Contains the close reason and the queued messages. Its locks are held only briefly.
#[derive(Default)]
pub(super) struct SessionWaker {
    reason: AtomicU8,
    session: AtomicWaker,
    pushes: Mutex<VecDeque<Push>>,
}

const REASONS: [CloseReason; 6] = [
    CloseReason::TakenOver,
    CloseReason::Disabled,
    CloseReason::Deleted,
    CloseReason::Rekeyed,
    CloseReason::ShuttingDown,
    CloseReason::Slow,
];

impl SessionWaker {
    /// Returns the close reason. The task of `cx` is woken when the session is closed or a message is queued.
    pub(super) fn poll(&self, cx: &Context<'_>) -> Option<CloseReason> {
        self.session.register(cx.waker());
        let index = usize::from(self.reason.load(Ordering::Acquire));
        index.checked_sub(1).and_then(|index| REASONS.get(index).copied())
    }

    /// Takes the oldest message.
    pub(super) fn take(&self) -> Option<Push> {
        let mut pushes = self.pushes.lock();
        let push = pushes.pop_front();
        if pushes.is_empty() && 0 < pushes.capacity() {
            *pushes = VecDeque::new();
        }
        push
    }
}

impl SessionSink for SessionWaker {
    fn finish(&self, reason: CloseReason) -> bool {
        self.close(reason);
        true
    }

    fn close(&self, reason: CloseReason) {
        let number = match reason {
            CloseReason::TakenOver => 1,
            CloseReason::Disabled => 2,
            CloseReason::Deleted => 3,
            CloseReason::Rekeyed => 4,
            CloseReason::ShuttingDown => 5,
            CloseReason::Slow => 6,
        };
        // Keeps the first reason, because it ended the session. A session that is still closing must nevertheless end
        // immediately if its credentials are revoked.
        let _ = self.reason.fetch_update(Ordering::AcqRel, Ordering::Acquire, |first| {
            let first = usize::from(first).checked_sub(1).and_then(|index| REASONS.get(index));
            let is_stronger = |first: &CloseReason| reason.revokes() && !first.revokes();
            first.is_none_or(is_stronger).then_some(number)
        });
        self.session.wake();
    }

    fn push(&self, push: Push) -> bool {
        let mut pushes = self.pushes.lock();
        if PUSHES_MAX <= pushes.len() {
            return false;
        }
        pushes.push_back(push);
        drop(pushes);
        self.session.wake();
        true
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let pushes = self.pushes.lock();
        let messages = pushes.iter().filter_map(|push| match push {
            Push::C2d(messages) => Some(messages),
            Push::Desired(_) | Push::Method(_) => None,
        });
        messages.flatten().map(|message| message.lock).collect()
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::twin::DesiredNotice;

    use super::*;

    #[test]
    fn keeps_the_first_reason_unless_credentials_are_revoked() {
        for reason in REASONS {
            let waker = SessionWaker::default();
            let cx = Context::from_waker(std::task::Waker::noop());
            assert_eq!(waker.poll(&cx), None);
            waker.close(reason);
            waker.close(CloseReason::ShuttingDown);
            assert_eq!(waker.poll(&cx), Some(reason));
            waker.close(CloseReason::Disabled);
            let last = if reason.revokes() { reason } else { CloseReason::Disabled };
            assert_eq!(waker.poll(&cx), Some(last));
        }
    }

    #[test]
    fn pushes_are_ordered_and_limited() {
        let waker = SessionWaker::default();
        let push = |version| {
            waker.push(Push::Desired(DesiredNotice { version, body: bytes::Bytes::new() }))
        };
        for version in 0..PUSHES_MAX as u64 {
            assert!(push(version));
        }
        assert!(!push(0));
        let versions: Vec<u64> = std::iter::from_fn(|| waker.take())
            .map(|push| match push {
                Push::Desired(notice) => notice.version,
                Push::C2d(_) | Push::Method(_) => panic!("not pushed"),
            })
            .collect();
        assert!(versions.into_iter().eq(0..PUSHES_MAX as u64));
        assert_eq!(waker.pushes.lock().capacity(), 0, "an idle connection uses no memory");
    }
}
