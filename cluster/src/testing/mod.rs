//! Test support: a disk and a store that can crash, a simulated cluster, and contract tests for logs and stores.

mod aftermath;
pub mod chaos;
pub mod checkers;
pub mod contract;
pub mod digest;
pub mod disk;
pub mod event_log;
pub mod log_model;
pub mod memory_store;
pub mod network;
mod placement;
pub mod segment_model;
pub mod sim;
mod sim_answers;
mod sim_control;
mod sim_event;
pub mod sim_node;
pub mod workload;

pub use self::digest::digest;
pub use self::disk::SimDisk;
pub use self::memory_store::MemoryStore;
