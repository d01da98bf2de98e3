//! The HTTPS frontend for services and devices, and the admin listener.
//!
//! [`serve`] runs a connection, and [`handle`] processes its requests. The paths are those of Azure IoT Hub
//! (service-protocols.md 2.3). Requests that this version does not support return 501, and unknown paths 404. Read
//! next: `handle.rs`, `service/devices.rs`.

mod access;
mod at_leader;
mod audit;
pub mod authorize;
pub mod body;
pub mod client_watch;
mod console;
pub mod device;
mod edge;
pub mod errors;
mod handle;
pub mod health;
mod held_body;
mod idle;
mod list_position;
mod listener;
mod openapi;
mod operation;
mod provisioning;
pub mod route;
pub mod service;
#[cfg(test)]
mod tests;
pub mod timeout_stream;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::blob::Storage;
use crate::config::LiveSettings;
use crate::net::{Login, Peer};
use crate::router::Router;

pub(crate) use at_leader::administer;
pub use console::Provider;
pub use errors::Reply;
pub use handle::{handle, wants_websocket};
pub use health::{AdminContext, serve_admin};
pub use listener::serve;
pub use service::cluster::{ClusterControl, Resize};
pub use service::diagnostics::LogLevelChange;
pub use service::keys::{HubKey, KeyStep};

/// Data that all connections of the HTTPS listener share.
#[derive(Clone)]
pub struct HttpContext {
    pub router: Router,
    /// Handles upgrades to WebSocket. Without it, they are refused.
    pub upgrade: Option<Arc<dyn UpgradeHandler>>,
    /// Storage for uploaded files. The hub's own storage is also served by this listener.
    pub blob: Option<Arc<Storage>>,
    pub settings: LiveSettings,
    /// The nodes of the hub. Without it, operations on them are refused.
    pub cluster: Option<Arc<dyn ClusterControl>>,
    /// Whether the hub creates its server certificates itself.
    pub makes_certificates: bool,
    /// Becomes true when the node drains. Connections then complete their current request and close.
    pub draining: watch::Receiver<bool>,
    /// Reports the login of the connection. Each connection has its own copy of this context.
    pub login: Login,
    /// For sign-in to the console with OpenID Connect.
    pub provider: Arc<Provider>,
}

/// Handles upgrades to WebSocket.
pub trait UpgradeHandler: Send + Sync + 'static {
    /// Whether this handler processes the request. [`handle`] processes all others.
    fn wants(&self, request: &Request<Incoming>) -> bool;

    /// Returns the response and, with status 101, the function that serves the upgraded connection.
    fn upgrade(&self, request: &Request<Incoming>) -> (Reply, Option<Serve>);
}

/// Serves an upgraded connection until either side closes it. Receives its stream, the bytes that were read after the
/// request, and the client.
pub type Serve = Box<dyn FnOnce(Box<dyn ByteStream>, Bytes, Peer) -> Serving + Send>;

/// See [`Serve`]. Runs on the worker thread that accepted the connection.
pub type Serving = Pin<Box<dyn Future<Output = ()>>>;

/// The decrypted byte stream of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}
