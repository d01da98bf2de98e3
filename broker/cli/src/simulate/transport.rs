//! Interface between devices and protocols.

use std::fmt::Display;
use std::time::Duration;

use ironhub_client::{ClientError, DeviceConnectionString};

use super::event::{Action, HubEvent};

/// Time limit for opening a connection, including the login.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(30);

/// The reason why a connection ended or could not be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Temporary error: the device can reconnect.
    Lost(String),
    /// Permanent error: another attempt would fail, too.
    Final(String),
    /// The token will expire soon, and the protocol needs a new connection to renew it.
    TokenExpires,
}

pub fn protocol_error(details: impl Display) -> Failure {
    Failure::Lost(format!("unexpected data from the hub: {details}"))
}

/// Connection of a device over one protocol. It is authenticated and has all subscriptions or links.
pub trait Transport {
    /// Whether the protocol supports twins and direct methods.
    const HAS_TWIN: bool;

    /// Waits until [`Transport::take`] can continue. No data is lost if the future is dropped.
    fn wait(&mut self) -> impl Future<Output = Result<(), Failure>>;

    /// Processes received data, or keeps the connection open. Returns the next event, if any. The future must not be
    /// dropped before it has finished.
    fn take(&mut self) -> impl Future<Output = Result<Option<HubEvent>, Failure>>;

    /// Performs an action. The transport reports its result as an event.
    fn perform(&mut self, action: Action) -> impl Future<Output = Result<(), Failure>>;

    fn close(self) -> impl Future<Output = ()>;
}

/// Credentials of a device, and properties of its messages.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Connection string of the device.
    pub account: DeviceConnectionString,
    /// Content type of its messages.
    pub content_type: Option<&'static str>,
    /// Application properties of its messages.
    pub properties: Vec<(String, String)>,
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let text = error.to_string();
        match error {
            ClientError::Refused { status: 400..=404, .. }
            | ClientError::ConnectionString(_)
            | ClientError::Ca { .. }
            | ClientError::NoTrust
            | ClientError::Header { .. } => Self::Final(text),
            ClientError::Refused { .. }
            | ClientError::Connect { .. }
            | ClientError::Tls { .. }
            | ClientError::Amqp(_)
            | ClientError::BadReply { .. }
            | ClientError::OtherHub { .. }
            | ClientError::Timeout { .. } => Self::Lost(text),
        }
    }
}
