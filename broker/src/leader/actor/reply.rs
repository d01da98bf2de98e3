//! The ways in which an actor answers.

use std::sync::Arc;

use ironhub_api::session::SessionReply;
use ironhub_domain::HubError;
use tokio::sync::oneshot;

use crate::links::SessionPort;

/// A pending reply. It resolves with the result, or fails if the node stops.
pub type Pending<T> = oneshot::Receiver<Result<T, HubError>>;

/// The result for a batch of D2C messages: all are durable, or none.
pub type D2cReply = Result<(), HubError>;

/// The receiver of a result.
pub(crate) enum Reply<T> {
    Channel(oneshot::Sender<Result<T, HubError>>),
    /// A session, with the number of its request. No task waits for such a reply.
    Session(Arc<dyn SessionPort>, u64, fn(T) -> SessionReply),
}

impl<T> Reply<T> {
    pub(crate) fn channel() -> (Self, Pending<T>) {
        let (sender, receiver) = oneshot::channel();
        (Self::Channel(sender), receiver)
    }

    /// Fails if the caller no longer waits. This is no error, so the result is usually ignored.
    pub(crate) fn send(self, result: Result<T, HubError>) -> Result<(), Result<T, HubError>> {
        match self {
            Self::Channel(sender) => return sender.send(result),
            Self::Session(port, number, convert) => port.reply(number, result.map(convert)),
        }
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self, Self::Channel(sender) if sender.is_closed())
    }
}
