//! One actor for each active device. It holds the identity, the presence and the sessions of the device and its
//! modules, and processes all their requests in order.
//!
//! The first request for a device activates its actor. The actor leaves memory when it has been idle for a while and
//! nobody holds its handle. Its state is in the records of the partition, so nothing is written then.
//!
//! Other modules reach an actor only through [`DeviceHandle`], and sessions through their [`SessionHandle`]. The
//! mailbox is bounded, and the caller gets an error when it is full.

mod c2d;
mod c2d_attempts;
mod c2d_send;
mod c2d_time;
mod call;
mod configurations;
mod connect;
mod control;
mod device;
mod directory;
mod edge_gateway;
mod events;
mod handle;
mod method;
mod presence;
mod proof;
mod registry;
mod session;
mod session_handle;
mod takeover;
#[cfg(test)]
mod tests;
mod twin;
mod upload;

pub use connect::{ConnectRequest, D2cReply, Pending, SessionSink};
pub(crate) use directory::Directory;
pub(crate) use edge_gateway::{GatewayKey, GatewayLogin};
pub(crate) use handle::DeviceHandle;
pub(crate) use proof::is_valid;
pub(crate) use session_handle::SessionHandle;
