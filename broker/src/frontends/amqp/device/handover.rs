//! Passes the remaining messages of a client to the device actor after the connection has ended. The session stays open
//! until the actor has received all of them, and a newer session waits for this.

use std::task::{Context, Waker};
use std::time::Duration;

use ironhub_wire::amqp::{Error, condition};
use tokio::time::{Instant, sleep};

use super::operation::{Operation, Progress};
use super::session::RETRY_PAUSE;
use super::telemetry::TelemetryQueue;
use crate::router::DeviceSession;
use crate::router::request::CloseReason;

/// Time limit for the handover to a busy device actor.
const TIME_MAX: Duration = Duration::from_secs(10);

/// The session of a disconnected client.
pub(super) struct Handover {
    session: DeviceSession,
    telemetry: TelemetryQueue,
    operations: Vec<Operation>,
}

impl Handover {
    pub(super) fn new(
        session: DeviceSession,
        telemetry: TelemetryQueue,
        mut operations: Vec<Operation>,
    ) -> Self {
        operations.retain(Operation::outlives_client);
        Self { session, telemetry, operations }
    }

    /// Passes all messages to the device actor and ends the session. If the actor is busy, this continues in a separate
    /// task. There is at most one such task per identity, because the next session starts only after this one has
    /// ended.
    pub(super) fn start(mut self) {
        if !self.try_finish() {
            tokio::task::spawn_local(self.run());
        }
    }

    async fn run(mut self) {
        let until = Instant::now() + TIME_MAX;
        while Instant::now() < until {
            sleep(RETRY_PAUSE).await;
            if self.try_finish() {
                return;
            }
        }
        tracing::debug!("last messages of a client lost: device actor busy");
    }

    /// Passes as much as the device actor accepts, and returns true if nothing is left. The results are ignored,
    /// because the client is disconnected.
    fn try_finish(&mut self) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let mut busy = false;
        for operation in std::mem::take(&mut self.operations) {
            if busy {
                self.operations.push(operation);
            } else if let Progress::Busy(operation) = operation.poll(&mut cx, &self.session) {
                busy = true;
                self.operations.push(operation);
            }
        }
        self.telemetry.send_rest(&self.session) && !busy
    }
}

/// The error with which the links of an identity are detached after its session was closed (device-protocols.md 3.12).
pub(super) fn close_error(reason: CloseReason) -> Error {
    let (condition, text) = match reason {
        CloseReason::TakenOver => {
            (condition::STOLEN, "replaced by a newer connection of this identity")
        }
        CloseReason::Disabled => (condition::UNAUTHORIZED_ACCESS, "the device was disabled"),
        CloseReason::Deleted => (condition::NOT_FOUND, "the identity was deleted"),
        CloseReason::Rekeyed => {
            (condition::UNAUTHORIZED_ACCESS, "the credentials of the identity were changed")
        }
        CloseReason::Slow => (condition::DETACH_FORCED, "the client is too slow"),
        CloseReason::Operator => (condition::DETACH_FORCED, "disconnected by an operator"),
        CloseReason::ShuttingDown | CloseReason::NodeLost | CloseReason::Rebalanced => {
            (condition::DETACH_FORCED, "the hub is shutting down")
        }
    };
    Error::new(condition, text)
}
