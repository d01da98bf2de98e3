//! One actor for each active device. It processes all requests for the device and its modules in one order.
//!
//! The first request for a device activates its actor. The actor leaves memory when it has been idle for a while and
//! nobody holds its handle. Its state is in the records of the partition, so nothing is written then.
//!
//! Each module imports only those in the rows below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | `directory` | activates the actors of a partition, and removes idle ones |
//! | `handle` | [`DeviceHandle`] and [`SessionHandle`], the only way to an actor. The mailbox behind them is bounded |
//! | `device_actor` | the Actix actor: passes each request to the parts, waits for their commands, runs their timers |
//! | `c2d`, `twin`, `methods`, `presence` | one part for each feature, with its state and its decisions |
//! | `sessions`, `events` | the live sessions; the events about changes |
//! | `identities` | the registered device and its modules |
//! | `login`, `per_identity`, `reply` | verification of credentials; small types that all parts use |
//!
//! The parts have private fields, and know neither the actor nor Actix. They read records, and propose commands for which
//! nobody waits. They return all other work to the actor: a command whose outcome matters, a timer, a session to close.

mod c2d;
mod device_actor;
mod directory;
mod events;
mod handle;
mod identities;
mod login;
mod methods;
mod per_identity;
mod presence;
mod reply;
mod sessions;
#[cfg(test)]
mod tests;
mod twin;

pub(crate) use directory::Directory;
pub(crate) use handle::{DeviceHandle, OpenedSession, SessionHandle};
pub(crate) use login::{GatewayKey, GatewayLogin, is_valid};
pub(crate) use methods::Invocation;
pub use reply::{D2cReply, Pending};
