//! The channels through which an actor answers.
//!
//! Sending a reply fails if the caller no longer waits. This is not an error, so the result is ignored.

use ironhub_domain::HubError;
use tokio::sync::oneshot;

pub(crate) type Reply<T> = oneshot::Sender<Result<T, HubError>>;

/// A pending reply. It resolves with the result, or fails if the node stops.
pub type Pending<T> = oneshot::Receiver<Result<T, HubError>>;

/// The result for a batch of D2C messages: all are durable, or none.
pub type D2cReply = Result<(), HubError>;
