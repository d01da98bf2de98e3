//! A device partition, or the system partition, as a replicated state machine: it applies commands to records and event
//! logs.
//!
//! [`machine`] applies committed commands, and [`propose`] submits new ones. [`reader`] and [`records`] read the
//! applied state from any thread. `keys` defines all keys, and `row` and `event_batch` the format of events. Commands
//! and records are encoded by `ironhub_api::commands` and `ironhub_api::records`.

pub(crate) mod backup;
pub mod commands;
mod event_batch;
pub(crate) mod event_index;
pub(crate) mod format_2;
mod guarded_store;
pub(crate) mod hole;
pub mod index;
mod keys;
pub mod machine;
pub mod propose;
pub mod reader;
mod record_source;
pub mod records;
pub mod retention;
mod row;
pub(crate) mod salvage;
pub(crate) mod split;
mod table;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
mod transaction;
pub mod watermark;

pub(crate) use guarded_store::GuardedStore;
pub use machine::PartitionMachine;
pub use propose::Partition;
pub use reader::EventReader;
pub(crate) use table::Partitions;
pub use watermark::{SystemChanges, Watermarks};
