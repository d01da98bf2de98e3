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
mod disk_share;
mod edge_gateway;
mod events;
mod facts;
mod handle;
mod in_flight;
mod method;
mod partition_context;
mod presence;
mod proof;
mod recent_activity;
mod registry;
mod routes;
mod session;
mod session_handle;
mod sweep;
mod takeover;
#[cfg(test)]
mod tests;
mod twin;
mod upload;

pub(crate) use call::Reply;
pub(crate) use configurations::{Configurations, target as configuration_target};
pub use connect::{ConnectRequest, D2cReply, Pending, SessionSink};
pub(crate) use device::{Ctx, DeviceActor};
pub(crate) use directory::Directory;
pub(crate) use edge_gateway::{GatewayChange, GatewayKey, GatewayLogin};
pub(crate) use facts::{NodeCondition, NodeFacts};
pub(crate) use handle::DeviceHandle;
pub(crate) use partition_context::PartitionContext;
pub(crate) use proof::is_valid;
pub(crate) use routes::Routes;
pub(crate) use session_handle::SessionHandle;
pub(crate) use sweep::{reset_stale_connections, sweep};
