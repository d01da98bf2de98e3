//! The connection state of devices and modules (service-protocols.md 2.4, 4.10).

use super::trouble::Trouble;
use crate::time::{HubTime, UnixMs};

/// The connection state of a device or module. It is stored when a session starts or ends, and occasionally while the
/// session sends messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Whether there is a live session. Remains true if the node fails, until the hub has restarted.
    pub connected: bool,
    /// `connectionStateUpdatedTime`; 0 if it never connected.
    pub connection_updated: UnixMs,
    /// `lastActivityTime`: the time of the last message or connect; 0 if there was none.
    pub last_activity: UnixMs,
    /// Increases with every connect and disconnect, even if the identity is deleted and created again. Consumers sort
    /// connection state events by it.
    pub sequence: u64,
    /// The model id that the device sent when it last connected.
    pub model_id: Option<String>,
    /// The time at which the node of the live session received its login.
    pub login_received: Option<HubTime>,
    /// Only the commands for troubles set it. An update of the presence can end it.
    pub trouble: Option<Box<Trouble>>,
}

/// Whether a login was received before that of the live session. Its client has then given it up, and has connected again.
pub fn is_outdated_login(received: HubTime, live: HubTime) -> bool {
    /// The running times of two nodes differ by the delay of a call between them.
    const TOLERANCE_MS: u64 = 1000;
    (received.run, received.running.0.saturating_add(TOLERANCE_MS)) < (live.run, live.running.0)
}

impl Presence {
    /// The sequence number for a connect or disconnect at this time. It increases even if the clock is set back or the
    /// identity is created again.
    pub fn next_sequence(&self, now: UnixMs) -> u64 {
        // In microseconds, which leaves numbers for several changes in one millisecond, until the year 500,000.
        now.0.saturating_mul(1000).max(self.sequence.saturating_add(1))
    }
}
