//! Limits how much of the hub's own storage the uploads of each device may use.
//!
//! An upload URL can be used any number of times until it expires, so every byte is counted when it arrives. Files are
//! also replaced, deleted, and expire, so a regular scan of the container corrects the counts.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::error::BlobError;

/// Added to the size of every stored file, in bytes, because folders and small files also need disk space.
pub const FILE_BYTES: u64 = 16 * 1024;

/// The storage use of one device, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// Found by the last scan.
    stored: u64,
    /// Received before the current scan started.
    before_scan: u64,
    /// Received after the last scan started. That scan may have counted these bytes, too; the next scan corrects this.
    since_scan: u64,
    /// Received by running transfers.
    arriving: u64,
}

impl Usage {
    fn total(self) -> u64 {
        let received = self.before_scan.saturating_add(self.since_scan);
        self.stored.saturating_add(received).saturating_add(self.arriving)
    }
}

/// The storage use of all devices.
pub(super) struct Quota {
    /// Bytes that each device may store; `u64::MAX` is unlimited.
    max: AtomicU64,
    devices: Mutex<HashMap<Arc<str>, Usage>>,
}

impl Quota {
    pub(super) fn new(max: Option<u64>) -> Arc<Self> {
        let max = AtomicU64::new(max.unwrap_or(u64::MAX));
        Arc::new(Self { max, devices: Mutex::default() })
    }

    /// Changes the bytes that each device may store. `None` is unlimited. Stored files remain.
    pub(super) fn set_max(&self, max: Option<u64>) {
        self.max.store(max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Starts counting a transfer of at least `announced` bytes. Fails if they would exceed the quota.
    pub(super) fn begin(
        self: &Arc<Self>,
        device: &Arc<str>,
        announced: u64,
    ) -> Result<Charge, BlobError> {
        let mut devices = self.devices.lock();
        let used = devices.get(device).map_or(0, |usage| usage.total());
        self.check(used.saturating_add(announced).saturating_add(FILE_BYTES))?;
        devices.entry(device.clone()).or_default().arriving += FILE_BYTES;
        Ok(Charge { quota: self.clone(), device: device.clone(), bytes: FILE_BYTES })
    }

    /// Call this before a scan of the stored files.
    pub(super) fn begin_scan(&self) {
        for usage in self.devices.lock().values_mut() {
            usage.before_scan = usage.before_scan.saturating_add(usage.since_scan);
            usage.since_scan = 0;
        }
    }

    /// Replaces the counts with the result of the scan.
    pub(super) fn end_scan(&self, found: HashMap<Arc<str>, u64>) {
        let mut devices = self.devices.lock();
        for usage in devices.values_mut() {
            (usage.stored, usage.before_scan) = (0, 0);
        }
        for (device, bytes) in found {
            devices.entry(device).or_default().stored = bytes;
        }
        devices.retain(|_, usage| usage.total() > 0);
        devices.shrink_to_fit();
    }

    fn check(&self, bytes: u64) -> Result<(), BlobError> {
        let max = self.max.load(Ordering::Relaxed);
        if bytes > max { Err(BlobError::Quota { max }) } else { Ok(()) }
    }
}

/// The bytes of one transfer. They are released on drop, unless the content was stored.
pub(super) struct Charge {
    quota: Arc<Quota>,
    device: Arc<str>,
    bytes: u64,
}

impl Charge {
    /// Counts received bytes. Fails if they exceed the quota.
    pub(super) fn add(&mut self, bytes: u64) -> Result<(), BlobError> {
        let mut devices = self.quota.devices.lock();
        let usage = devices.entry(self.device.clone()).or_default();
        self.quota.check(usage.total().saturating_add(bytes))?;
        usage.arriving += bytes;
        self.bytes += bytes;
        Ok(())
    }

    /// Keeps the bytes counted, because the content was stored.
    pub(super) fn keep(self) {
        if let Some(usage) = self.quota.devices.lock().get_mut(&self.device) {
            usage.since_scan = usage.since_scan.saturating_add(self.bytes);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(usage) = self.quota.devices.lock().get_mut(&self.device) {
            usage.arriving = usage.arriving.saturating_sub(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_stores_no_more_than_its_quota_and_others_are_not_affected() {
        let quota = Quota::new(Some(FILE_BYTES * 2 + 100));
        let (one, other): (Arc<str>, Arc<str>) = ("one".into(), "other".into());
        let refused = |outcome: Result<(), BlobError>| {
            assert!(matches!(outcome, Err(BlobError::Quota { .. })), "{outcome:?}");
        };
        refused(quota.begin(&one, FILE_BYTES + 101).map(drop));
        let mut given_up = quota.begin(&one, 50).unwrap();
        given_up.add(100).unwrap();
        refused(given_up.add(FILE_BYTES + 1));
        drop(given_up);
        let mut kept = quota.begin(&one, 100).unwrap();
        kept.add(100).unwrap();
        kept.keep();
        refused(quota.begin(&one, 1).map(drop));
        quota.begin(&other, FILE_BYTES).unwrap();

        quota.begin_scan();
        let during = quota.begin(&one, 0).unwrap();
        quota.end_scan([(one.clone(), FILE_BYTES)].into());
        refused(quota.begin(&one, 101).map(drop));
        during.keep();
        refused(quota.begin(&one, 101).map(drop));
        quota.begin_scan();
        quota.end_scan(HashMap::new());
        assert!(quota.devices.lock().is_empty(), "what was deleted is free again");
    }
}
