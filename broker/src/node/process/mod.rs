//! The process of a node: its data directory, its storage, its log, and systemd.

pub(super) mod data_dir;
pub(super) mod log_level;
pub mod logging;
pub(super) mod reclaim;
pub(super) mod storage;
pub(super) mod systemd;
