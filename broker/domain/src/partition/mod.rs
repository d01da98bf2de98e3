//! The state machine of a partition: a committed command changes records and has an outcome.
//!
//! Start with [`command`]. [`event_log`] numbers the events, and [`records`] is the interface to the
//! store.

mod apply;
pub mod command;
pub mod event_log;
pub mod hub;
pub mod job_command;
pub mod layout;
pub mod outcome;
pub mod payloads;
pub mod records;
pub mod restore;
pub mod retention;
mod table;

pub use command::{Command, apply};
pub use event_log::{BatchPosition, EventLog, NewBatch, Stream, TrimMark};
pub use hub::{ConsumerGroup, HubInfo};
pub use job_command::{DeviceJobUpdate, JobCommand, JobRowsAction};
pub use layout::{Doubling, DoublingPhase, KeyHash, PartitionLayout, Split, UnreadPartitions};
pub use outcome::Outcome;
pub use payloads::{EnqueueC2d, IdentityPut, PatchReported, PutWithTwin, UpdateTwin};
pub use records::Records;
pub use restore::{Gap, Gaps, RestoreTime};
pub use retention::Retention;
pub use table::PerPartition;
