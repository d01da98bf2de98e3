//! The interface of a device actor to the task of an attached device.

use std::collections::VecDeque;

use ironhub_domain::c2d::LockToken;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::router::request::{CloseReason, PUSHES_MAX, Push, SessionSink};

/// Messages of the hub to a device, and the end of its session.
#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    pushes: VecDeque<Push>,
    finish: Option<CloseReason>,
    /// The session was asked to finish, so no more messages are sent to the device.
    finishing: bool,
    closed: Option<CloseReason>,
}

/// The next step for the task of a device.
pub(super) enum FromHub {
    /// Send this to the device.
    Push(Push),
    /// Process all requests that have arrived, and end the session.
    Finish(CloseReason),
    /// The hub has ended the session.
    Closed(CloseReason),
}

impl Inbox {
    /// Waits for the next step. Cancel safe.
    pub(super) async fn next(&self) -> FromHub {
        loop {
            if let Some(next) = self.state.lock().next() {
                return next;
            }
            self.changed.notified().await;
        }
    }
}

impl State {
    fn next(&mut self) -> Option<FromHub> {
        if let Some(reason) = self.closed.take() {
            return Some(FromHub::Closed(reason));
        }
        if let Some(reason) = self.finish.take() {
            self.finishing = true;
            return Some(FromHub::Finish(reason));
        }
        // Unsent messages stay in the queue, so that `unsent_c2d` returns them.
        match self.finishing {
            true => None,
            false => self.pushes.pop_front().map(FromHub::Push),
        }
    }
}

impl SessionSink for Inbox {
    fn finish(&self, reason: CloseReason) -> bool {
        self.state.lock().finish = Some(reason);
        self.changed.notify_one();
        true
    }

    fn close(&self, reason: CloseReason) {
        self.state.lock().closed.get_or_insert(reason);
        self.changed.notify_one();
    }

    fn push(&self, push: Push) -> bool {
        let mut state = self.state.lock();
        if PUSHES_MAX <= state.pushes.len() {
            return false;
        }
        state.pushes.push_back(push);
        drop(state);
        self.changed.notify_one();
        true
    }

    fn unsent_c2d(&self) -> Vec<LockToken> {
        let state = self.state.lock();
        let messages = state.pushes.iter().filter_map(|push| match push {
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

    #[tokio::test]
    async fn the_end_of_a_session_comes_before_its_messages() {
        let inbox = Inbox::default();
        let push = |version| {
            inbox.push(Push::Desired(DesiredNotice { version, body: bytes::Bytes::new() }))
        };
        assert!((0..PUSHES_MAX as u64).all(push));
        assert!(!push(0), "the queue has a limit");
        assert!(matches!(inbox.next().await, FromHub::Push(_)));
        inbox.finish(CloseReason::TakenOver);
        assert!(matches!(inbox.next().await, FromHub::Finish(CloseReason::TakenOver)));
        assert!(futures_util::poll!(std::pin::pin!(inbox.next())).is_pending());
        inbox.close(CloseReason::Disabled);
        assert!(matches!(inbox.next().await, FromHub::Closed(CloseReason::Disabled)));
    }
}
