//! Notes which receivers of a connection were woken, so that an event for one of them does not poll all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake};

use futures_util::task::AtomicWaker;

/// The waker for the futures of one receiver. It also wakes the task of the connection.
#[derive(Default)]
pub(super) struct WakeFlag {
    is_set: AtomicBool,
    connection: AtomicWaker,
}

impl WakeFlag {
    /// Sets the flag without waking the connection. Call this for a new future, which has no waker before its first poll.
    pub(super) fn set(&self) {
        self.is_set.store(true, Ordering::Release);
    }

    /// Clears the flag, and returns whether it was set. The next wakeup reaches the task of `cx`.
    pub(super) fn take(&self, cx: &Context<'_>) -> bool {
        self.connection.register(cx.waker());
        self.is_set.swap(false, Ordering::AcqRel)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set();
        self.connection.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_wakeup_sets_the_flag_once_and_reaches_the_connection() {
        let connection = Arc::new(WakeFlag::default());
        let waker = Waker::from(connection.clone());
        let cx = Context::from_waker(&waker);
        let receiver = Arc::new(WakeFlag::default());
        for _ in 0..2 {
            assert!(!receiver.take(&cx));
            Waker::from(receiver.clone()).wake();
            assert!(connection.is_set.swap(false, Ordering::Relaxed));
            assert!(receiver.take(&cx));
        }
    }
}
