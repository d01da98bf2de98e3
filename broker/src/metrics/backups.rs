//! Metrics of backups.

use metrics::{Unit, describe_gauge, gauge};

/// Start of the newest backup that was stored with all files, as Unix time in seconds. 0 before the first backup.
const LATEST: &str = "ironhub.backups.latest.timestamp.seconds";

pub(super) fn describe() {
    describe_gauge!(LATEST, Unit::Seconds, "Start of the newest complete backup");
}

pub(crate) fn set_latest(started_ms: u64) {
    gauge!(LATEST).set((started_ms / 1000) as f64);
}
