//! Cloud-to-device messages: each device and module has a queue with locks, expiry times and feedback
//! (device-protocols.md 7.4).
//!
//! The index of a queue is small. The messages themselves are separate records. Lock tokens and times are parameters,
//! chosen when a command is proposed.

pub mod accept;
pub mod message;
pub mod queue;
#[cfg(test)]
mod tests;
pub mod transitions;

pub use accept::{check_expiry, expiry};
pub use message::{AckMode, C2dMessage, C2dProperties};
pub use queue::{Delivery, DeliveryPolicy, Entry, Holder, Lock, LockToken, Queue, Settlement};
pub use transitions::RemovedMessage;
