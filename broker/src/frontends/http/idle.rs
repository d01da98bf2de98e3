//! Detects idle connections. hyper closes them only for HTTP/1.1: an HTTP/2 client that responds to pings could stay
//! connected forever.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::timeout_stream::SEND_STALL_MAX;

/// More than the responses to the pings of a client need in [`SEND_STALL_MAX`].
const PING_BYTES_MAX: usize = 1024;

/// Counts the running requests of a connection. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Activity(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    requests: usize,
    has_begun: bool,
    /// End of the last request, or start of the connection.
    idle_since: Instant,
}

/// A running request. Drop it when the request has ended.
#[derive(Debug)]
pub(super) struct InProgress(Activity);

impl Activity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(State {
            requests: 0,
            has_begun: false,
            idle_since: Instant::now(),
        })))
    }

    pub(super) fn begin_request(&self) -> InProgress {
        let mut state = self.0.lock();
        state.requests += 1;
        state.has_begun = true;
        InProgress(self.clone())
    }

    /// Whether the connection is younger than `time` and has had no request.
    pub(super) fn is_new(&self, time: Duration) -> bool {
        let state = self.0.lock();
        !state.has_begun && state.idle_since.elapsed() < time
    }

    /// Returns after the connection was idle for `time`.
    pub(super) async fn idle(&self, time: Duration) {
        loop {
            let idle_since = {
                let state = self.0.lock();
                if state.requests == 0 { state.idle_since } else { Instant::now() }
            };
            if idle_since.elapsed() >= time {
                return;
            }
            sleep_until(idle_since + time).await;
        }
    }

    /// Returns if the client accepts no responses for [`SEND_STALL_MAX`]. An HTTP/2 client can delay them by flow control, so that no write
    /// is pending. `sent` is the number of bytes that the connection has sent.
    pub(super) async fn wait_for_stall(&self, sent: &AtomicUsize) {
        loop {
            let before = sent.load(Ordering::Relaxed);
            sleep(SEND_STALL_MAX).await;
            self.idle(SEND_STALL_MAX).await;
            if sent.load(Ordering::Relaxed).wrapping_sub(before) < PING_BYTES_MAX {
                return;
            }
        }
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.requests -= 1;
        state.idle_since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connections_are_idle_after_the_last_request() {
        const TIME: Duration = Duration::from_secs(30);
        let activity = Activity::new();
        advance(TIME / 2).await;
        let first = activity.begin_request();
        let second = activity.begin_request();
        drop(first);
        assert!(timeout(10 * TIME, activity.idle(TIME)).await.is_err(), "a request is in progress");
        drop(second);
        assert!(timeout(TIME / 2, activity.idle(TIME)).await.is_err());
        assert!(timeout(TIME, activity.idle(TIME)).await.is_ok());
    }
}
