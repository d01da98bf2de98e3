//! Raft groups. The path of one write:
//!
//! ```text
//! PartitionHandle::propose -> inbox -> Engine::propose (queue of the group)
//!   -> one log entry with all queued commands, when the log is free   (poll.rs, group.rs)
//!   -> one log write for all groups, messages to followers meanwhile  (ready.rs, persist.rs)
//!   -> durable on a quorum: committed                                 (Raft)
//!   -> StateMachine::apply, state and applied index in one batch      (apply.rs)
//!   -> the answer
//! ```
//!
//! Invariants: Raft is told that data is durable only after the sync; state is always written together with its applied
//! index; the log is compacted only up to flushed state; a proposer gets the result of its own entry, identified by
//! index and term; a replica id is never reused; a replica that fails does not stop the others.
//!
//! [`Engine`] does this without a thread or a clock, so the same code runs in the simulator and in production. [`Node`]
//! runs it on threads. Read `engine.rs`, `poll.rs` and `ready.rs` next.

mod activity;
mod apply;
mod barriers;
pub(crate) mod batch;
mod commits;
mod compaction;
mod config;
mod damage;
mod defect;
mod disk_speed;
mod divergence;
mod driver;
mod engine;
mod error;
mod fetching;
mod group;
mod handle;
mod inbound;
mod leader_transfer;
mod leadership;
pub mod limits;
mod logger;
mod membership;
mod node;
mod output;
mod pacing;
mod peers;
mod persist;
mod poll;
mod poll_schedule;
mod proposals;
mod ready;
mod record;
mod recovery;
mod replicas;
mod rollback;
mod snapshot;
mod stagnation;
mod tail;
mod ticks;
mod transport;
mod views;
mod wakeup;
mod workers;

pub use config::{EngineConfig, WrittenVersion};
pub use defect::{Defect, Defects};
pub use engine::Engine;
pub use error::{NodeError, ProposeError, ReplicaError};
pub use handle::{PartitionHandle, Urgency, publish_if_changed};
pub use membership::{MemberChange, Membership};
pub use node::{Node, NodeConfig};
pub use output::{
    FetchRequest, FetchResult, GroupStatus, Leadership, Output, WriteRequest, WriteToken,
};
pub use poll_schedule::{PollSchedule, WorkTurn};
pub use recovery::{ORPHAN_TERM_GAP, StateFit};
pub use rollback::LogPosition;
pub use snapshot::{IncomingMoves, SnapshotConfig, SnapshotOutput, Snapshots};
pub use ticks::until_aligned;
pub use transport::{
    Envelope, HubId, MessageKind, NoPeers, NodeReport, PeerMessage, Sender, Transport,
};
pub use views::ViewResult;
pub use wakeup::Wakeup;
