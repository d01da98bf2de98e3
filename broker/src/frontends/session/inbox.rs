//! The events of a device actor for a session, which may run in another thread: messages for the client, and the end of
//! the session.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use ironhub_domain::c2d::LockToken;
use parking_lot::Mutex;

use crate::router::request::{CloseReason, PUSHES_MAX, Push, SessionSink};

/// Has no buffer while it is empty. Its locks are held only briefly.
#[derive(Default)]
pub(crate) struct Inbox<R = AtomicWaker> {
    pushes: Mutex<VecDeque<Push>>,
    /// Spares open sessions the lock of `end`, which they would take for each read.
    is_ending: AtomicBool,
    end: Mutex<End>,
    reader: R,
}

#[derive(Default)]
struct End {
    /// See [`Inbox::close_reason`].
    reason: Option<CloseReason>,
    finish: Option<CloseReason>,
    closed: Option<CloseReason>,
}

/// The task that reads an inbox. It is an [`AtomicWaker`] if the task serves a single session.
pub(crate) trait Reader: Send + Sync + 'static {
    fn wake(&self);

    /// Whether the queue accepts the message. If not, the actor closes the session as too slow.
    fn has_room(queue: &VecDeque<Push>, _push: &Push) -> bool {
        queue.len() < PUSHES_MAX
    }

    /// Locks of C2D messages that the task has removed from the inbox without sending them.
    fn discarded_c2d(&self) -> Vec<LockToken> {
        Vec::new()
    }
}

impl Reader for AtomicWaker {
    fn wake(&self) {
        Self::wake(self);
    }
}

/// The result of [`Inbox::next`].
pub(crate) enum FromHub {
    /// Send this to the device.
    Push(Push),
    /// Process all requests that have arrived, and end the session.
    Finish(CloseReason),
    /// The hub has ended the session.
    Closed(CloseReason),
}

impl<R> Inbox<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { pushes: Mutex::default(), is_ending: false.into(), end: Mutex::default(), reader }
    }

    pub(crate) fn reader(&self) -> &R {
        &self.reader
    }

    /// The first reason for which the actor has closed the session or asked it to finish. A later reason replaces it only
    /// if it revokes the credentials, because a session that is still finishing must then end immediately.
    #[inline]
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        if self.is_ending.load(Ordering::Acquire) { self.end.lock().reason } else { None }
    }

    /// Takes the oldest message.
    #[inline]
    pub(crate) fn take(&self) -> Option<Push> {
        self.with_pushes(VecDeque::pop_front)
    }

    /// Changes the queued messages under one lock, so that the actor never misses an unsent one.
    #[inline]
    pub(crate) fn with_pushes<T>(&self, change: impl FnOnce(&mut VecDeque<Push>) -> T) -> T {
        let mut pushes = self.pushes.lock();
        let result = change(&mut pushes);
        if pushes.is_empty() && 0 < pushes.capacity() {
            *pushes = VecDeque::new();
        }
        result
    }
}

impl Inbox {
    /// Returns the close reason. The task of `cx` is woken when the session is closed or a message is queued.
    #[inline]
    pub(crate) fn poll_close_reason(&self, cx: &Context<'_>) -> Option<CloseReason> {
        self.reader.register(cx.waker());
        self.close_reason()
    }

    /// Waits for the next event. The end of the session comes first. While the session `is_finishing`, messages stay in
    /// the queue, so that the actor finds them unsent. Cancel safe.
    pub(crate) async fn next(&self, is_finishing: bool) -> FromHub {
        poll_fn(|cx| {
            if self.poll_close_reason(cx).is_some() {
                let mut end = self.end.lock();
                if let Some(reason) = end.closed {
                    return Poll::Ready(FromHub::Closed(reason));
                }
                if let Some(reason) = end.finish.take() {
                    return Poll::Ready(FromHub::Finish(reason));
                }
            }
            let push = if is_finishing { None } else { self.take() };
            push.map_or(Poll::Pending, |push| Poll::Ready(FromHub::Push(push)))
        })
        .await
    }
}

impl<R: Reader> Inbox<R> {
    fn end(&self, reason: CloseReason, change: impl FnOnce(&mut End)) {
        let mut end = self.end.lock();
        if end.reason.is_none_or(|first| reason.revokes() && !first.revokes()) {
            end.reason = Some(reason);
        }
        change(&mut end);
        drop(end);
        self.is_ending.store(true, Ordering::Release);
        self.reader.wake();
    }
}

impl<R: Reader> SessionSink for Inbox<R> {
    fn finish(&self, reason: CloseReason) -> bool {
        self.end(reason, |end| end.finish = Some(reason));
        true
    }

    fn close(&self, reason: CloseReason) {
        self.end(reason, |end| end.closed = end.closed.or(Some(reason)));
    }

    fn push(&self, push: Push) -> bool {
        let mut pushes = self.pushes.lock();
        if !R::has_room(&pushes, &push) {
            return false;
        }
        pushes.push_back(push);
        drop(pushes);
        self.reader.wake();
        true
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let pushes = self.pushes.lock();
        let mut unsent = self.reader.discarded_c2d();
        for push in pushes.iter() {
            if let Push::C2d(deliveries) = push {
                unsent.extend(deliveries.iter().map(|delivery| delivery.lock));
            }
        }
        unsent
    }
}

#[cfg(test)]
mod tests {
    use ironhub_domain::twin::DesiredNotice;

    use super::*;

    fn notice(version: u64) -> Push {
        Push::Desired(DesiredNotice { version, body: bytes::Bytes::new() })
    }

    #[test]
    fn keeps_the_first_reason_unless_credentials_are_revoked() {
        use CloseReason::{Deleted, Disabled, Rekeyed, ShuttingDown, Slow, TakenOver};
        for reason in [TakenOver, Disabled, Deleted, Rekeyed, ShuttingDown, Slow] {
            let inbox: Inbox = Inbox::default();
            let cx = Context::from_waker(std::task::Waker::noop());
            assert_eq!(inbox.poll_close_reason(&cx), None);
            inbox.close(reason);
            inbox.close(ShuttingDown);
            assert_eq!(inbox.poll_close_reason(&cx), Some(reason));
            inbox.close(Disabled);
            let last = if reason.revokes() { reason } else { Disabled };
            assert_eq!(inbox.poll_close_reason(&cx), Some(last));
        }
    }

    #[test]
    fn pushes_are_ordered_and_limited() {
        let inbox: Inbox = Inbox::default();
        assert!((0..PUSHES_MAX as u64).all(|version| inbox.push(notice(version))));
        assert!(!inbox.push(notice(0)));
        assert!(std::iter::from_fn(|| inbox.take()).eq((0..PUSHES_MAX as u64).map(notice)));
        assert_eq!(inbox.pushes.lock().capacity(), 0, "an idle connection uses no memory");
        assert!(size_of::<Inbox>() <= 72, "each connected device has one");
    }

    #[tokio::test]
    async fn the_end_of_a_session_comes_before_its_messages() {
        let inbox: Inbox = Inbox::default();
        assert!((0..3).all(|version| inbox.push(notice(version))));
        assert!(matches!(inbox.next(false).await, FromHub::Push(_)));
        inbox.finish(CloseReason::TakenOver);
        assert!(matches!(inbox.next(false).await, FromHub::Finish(CloseReason::TakenOver)));
        assert!(futures_util::poll!(std::pin::pin!(inbox.next(true))).is_pending());
        inbox.close(CloseReason::Disabled);
        assert!(matches!(inbox.next(true).await, FromHub::Closed(CloseReason::Disabled)));
    }
}
