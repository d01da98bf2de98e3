//! Controls of a session that must not be lost: subscriptions, credit, method responses, and the end of the session.
//!
//! If the mailbox is full, they wait beside it. All waiting controls are merged into one value, which keeps them in
//! order and small.

use std::sync::Arc;

use ironhub_api::session::Control;
use parking_lot::Mutex;

/// Controls that wait for room in the mailbox, or `None`.
pub(super) type Backlog = Mutex<Option<Control>>;

/// Merges a control with those that are waiting. Returns it if none are waiting.
pub(super) fn join(backlog: &Arc<Backlog>, control: Control) -> Option<Control> {
    match &mut *backlog.lock() {
        Some(waiting) => {
            waiting.merge(control);
            None
        }
        None => Some(control),
    }
}
