//! The login of an identity, and the links that wait for it.

use std::pin::Pin;
use std::task::{Context, Poll};

use ironhub_domain::HubError;
use ironhub_wire::amqp::Attach;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::link::DeviceLink;
use crate::router::request::ConnectRequest;
use crate::router::{DeviceSession, Router};

/// Reads that a login waits for. The input of a connection with many identities may never pause.
const READS_MAX: u8 = 16;

/// The login ends when this is dropped. Otherwise a client could start any number of them by attaching and detaching.
pub(super) struct Opening {
    task: JoinHandle<Result<DeviceSession, HubError>>,
    /// The task waits until this is dropped.
    hold: Option<oneshot::Sender<()>>,
    reads: u8,
    pub(super) waiting: Vec<(DeviceLink, Box<Attach>)>,
}

impl Opening {
    pub(super) fn new(router: Router, request: ConnectRequest) -> Self {
        let (hold, released) = oneshot::channel();
        let task = tokio::task::spawn_local(async move {
            let _ = released.await;
            router.connect(request).await
        });
        Self { task, hold: Some(hold), reads: 0, waiting: Vec::new() }
    }

    /// Returns whether the login has started. It waits for unread input, which may show that the client has given up. The login
    /// would then close the next connection of this client.
    pub(super) fn start(&mut self, has_unread_input: bool) -> bool {
        if has_unread_input && self.reads < READS_MAX {
            self.reads += 1;
        } else {
            self.hold = None;
        }
        self.hold.is_none()
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<DeviceSession, HubError>> {
        let outcome = Pin::new(&mut self.task).poll(cx);
        outcome
            .map(|joined| joined.unwrap_or_else(|error| Err(HubError::Internal(error.to_string()))))
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        self.task.abort();
    }
}
