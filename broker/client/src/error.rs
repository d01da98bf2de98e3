//! Errors of the client. The texts explain how to solve the problem.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::http::HttpError;

/// Error of a request to the hub.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection string is invalid.
    #[error("invalid connection string: {0}")]
    ConnectionString(String),
    /// The TCP connection failed.
    #[error("cannot reach the hub at {address}: {source}. Is it running (`ironhub serve`)?")]
    Connect {
        /// Address of the hub.
        address: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The file with the certificate authority cannot be read.
    #[error("cannot read CA file {}: {reason}", path.display())]
    Ca {
        /// Path of the file.
        path: PathBuf,
        /// Reason of the error.
        reason: String,
    },
    /// There are no trusted certificate authorities.
    #[error(
        "no trusted certificate authorities found: set that of the hub with --ca-file DIR/ca.pem"
    )]
    NoTrust,
    /// The TLS handshake failed.
    #[error("TLS connection to {host:?} at {address} failed: {reason}")]
    Tls {
        /// Host name that the certificate must contain.
        host: String,
        /// Address of the hub.
        address: String,
        /// Reason of the error, and the solution.
        reason: String,
    },
    /// The hub returned an error.
    #[error("{message} ({name}, HTTP {status})")]
    Refused {
        /// HTTP status code.
        status: u16,
        /// Error code from the header `iothub-errorcode`; empty if it is missing.
        name: String,
        /// Error message of the hub.
        message: String,
    },
    /// The hub has another id than the one in the request.
    #[error(
        "the hub at {address} is not the hub of the selected data directory: one of them was restored from a backup or \
         recovered. Start the hub of this directory, or select the directory of the running hub with --data-dir DIR"
    )]
    OtherHub {
        /// Address of the hub.
        address: String,
    },
    /// A header contains characters that HTTP does not support.
    #[error(
        "the {part} of the HTTP header {name:?} contains an unsupported character; \
         HTTP supports only visible ASCII characters"
    )]
    Header {
        /// Header name.
        name: String,
        /// Invalid part: `name` or `value`.
        part: &'static str,
    },
    /// The response does not follow the protocol.
    #[error("unexpected response from {address}: {reason}")]
    BadReply {
        /// Address of the hub.
        address: String,
        /// Reason of the error.
        reason: String,
    },
    /// The hub refused an AMQP request, or the connection was lost.
    #[error("{0}")]
    Amqp(String),
    /// The hub did not respond in time.
    #[error("the hub at {address} did not respond within {} s", waited.as_secs())]
    Timeout {
        /// Address of the hub.
        address: String,
        /// Timeout.
        waited: Duration,
    },
}

impl ClientError {
    pub(crate) fn bad_reply(address: &str, reason: impl ToString) -> Self {
        Self::BadReply { address: address.to_owned(), reason: reason.to_string() }
    }

    pub(crate) fn timeout(address: &str, waited: Duration) -> Self {
        Self::Timeout { address: address.to_owned(), waited }
    }

    pub(crate) fn http(address: &str, error: HttpError) -> Self {
        match error {
            HttpError::Timeout(waited) => Self::timeout(address, waited),
            error => Self::bad_reply(address, error),
        }
    }

    /// Whether the request may succeed later, for example after an election. A change may have been applied nevertheless.
    pub fn is_temporary(&self) -> bool {
        match self {
            // The hub answers with 500 if the leader has failed during the request.
            Self::Refused { status, .. } => matches!(status, 429 | 500 | 502..=504),
            // A node that stops closes connections during their handshake.
            Self::Tls { reason, .. } => !reason.contains("certificate"),
            Self::Connect { .. } | Self::BadReply { .. } | Self::Timeout { .. } => true,
            _ => false,
        }
    }

    /// Whether the hub has refused the request as invalid.
    pub fn is_bad_request(&self) -> bool {
        matches!(self, Self::Refused { status: 400, .. })
    }

    /// Whether the hub returned that an entity other than a device does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { name, .. } if ["GenericNotFound", "ModuleNotFound", "ContainerNotFound", "BlobNotFound"].contains(&name.as_str()))
    }

    /// Whether the hub returned that the device does not exist.
    pub fn is_device_not_found(&self) -> bool {
        matches!(self, Self::Refused { name, .. } if name == "DeviceNotFound")
    }
}
