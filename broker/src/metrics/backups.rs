//! Metrics of backups.

use metrics::{Unit, describe_gauge, gauge};

/// Start of the newest backup that was stored with all files, as Unix time in seconds. 0 before the first backup.
const LATEST: &str = "ironhub.backups.latest.timestamp.seconds";
/// The time since which a hub without any backup has had devices. 0 if it has a backup, or has never had a device.
const FIRST_DEVICE: &str = "ironhub.backups.first.device.timestamp.seconds";

pub(super) fn describe() {
    describe_gauge!(
        FIRST_DEVICE,
        Unit::Seconds,
        "Time since which a hub without any backup has had devices"
    );
    describe_gauge!(LATEST, Unit::Seconds, "Start of the newest complete backup");
}

pub(crate) fn set_times(latest_ms: u64, first_device_ms: Option<u64>) {
    gauge!(LATEST).set((latest_ms / 1000) as f64);
    gauge!(FIRST_DEVICE)
        .set((first_device_ms.filter(|_| latest_ms == 0).unwrap_or(0) / 1000) as f64);
}
