//! Replicates state machines with Raft. A node has many Raft groups, one log on disk for all of them, and their state
//! in RocksDB.
//!
//! This crate does not know about devices. A *partition* is one Raft group ([`GroupId`]) that replicates a
//! [`StateMachine`]. Read [`machine`] (the interface to the hub) and then [`partition`] (the path of a write).
//!
//! Invariants: a proposal is answered only after a quorum has it on disk and this node has applied it; a failed
//! fsync stops the node; the [`partition`] engine reads no clock, socket or random source.

pub mod log;
pub mod machine;
pub mod metrics;
pub mod partition;
pub mod placement;
pub mod storage;
#[cfg(feature = "testing")]
pub mod testing;

pub use machine::{ApplyContext, ApplyError, GroupId, NodeId, ReplicaId, StateMachine};
