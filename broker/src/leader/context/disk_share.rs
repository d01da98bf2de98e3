//! Limits the write rate of each device when disk space gets scarce.
//!
//! The node counts how many bytes one device may have written by now, in [`DiskShares`]; each active device counts how many it
//! has written, in [`WrittenBytes`]. A device that is ahead has to wait. With enough space this costs one load per batch.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ironhub_domain::HubError;

/// A device may be this many bytes ahead, so that senders of rare bursts are not slowed down.
const BURST_BYTES: u64 = 64 * 1024;
/// A device may be this many bytes ahead when it connects, and when its last will is stored. A device that has to wait may still
/// reconnect, and services should know when it is gone; but it must not get around its limit by reconnecting all the time.
const SESSION_BURST_BYTES: u64 = 1024 * 1024;
/// Bytes counted for a change in addition to its own: an estimate of the record and the event that follow from it.
pub(crate) const CHANGE_BYTES: usize = 512;
/// The allowance while there is enough space.
const UNLIMITED: u64 = u64::MAX;

/// The limits of this node, the same for every device.
#[derive(Debug)]
pub(crate) struct DiskShares {
    /// Bytes that one device may have written since the start of the node, or [`UNLIMITED`].
    allowance: AtomicU64,
    /// The allowance when it was last limited: it goes on from there.
    granted: AtomicU64,
    telemetry_refused: AtomicBool,
}

impl Default for DiskShares {
    fn default() -> Self {
        Self {
            allowance: AtomicU64::new(UNLIMITED),
            granted: AtomicU64::new(0),
            telemetry_refused: AtomicBool::new(false),
        }
    }
}

impl DiskShares {
    /// Sets the limits that hold until the next call. `rate` is what each device may write, in bytes per second, `None` for no
    /// limit; `elapsed` is the time since the last call. Only one thread may call this.
    pub(crate) fn update(&self, rate: Option<u64>, elapsed: Duration, telemetry_refused: bool) {
        self.telemetry_refused.store(telemetry_refused, Ordering::Relaxed);
        let allowance = rate.map_or(UNLIMITED, |rate| {
            let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
            let more = rate.saturating_mul(millis) / 1000;
            let granted = self.granted.load(Ordering::Relaxed).saturating_add(more);
            self.granted.store(granted, Ordering::Relaxed);
            granted
        });
        self.allowance.store(allowance, Ordering::Relaxed);
    }

    /// `StorageFull` while telemetry is refused.
    pub(crate) fn check_telemetry(&self) -> Result<(), HubError> {
        if self.telemetry_refused.load(Ordering::Relaxed) {
            return Err(HubError::StorageFull);
        }
        Ok(())
    }
}

/// Bytes written by one device. Counted only while the allowance is limited.
#[derive(Debug, Default)]
pub(crate) struct WrittenBytes(AtomicU64);

impl WrittenBytes {
    /// `Busy` while the device is ahead of its share.
    pub(crate) fn check(&self, shares: &DiskShares) -> Result<(), HubError> {
        if self.is_ahead(shares, BURST_BYTES) { Err(HubError::Busy) } else { Ok(()) }
    }

    /// `Busy` while the device is so far ahead that it may not connect, and its last will is not stored.
    pub(crate) fn check_session(&self, shares: &DiskShares) -> Result<(), HubError> {
        if self.is_ahead(shares, SESSION_BURST_BYTES) { Err(HubError::Busy) } else { Ok(()) }
    }

    /// Counts bytes that were accepted.
    pub(crate) fn add(&self, bytes: usize, shares: &DiskShares) {
        let allowance = shares.allowance.load(Ordering::Relaxed);
        if allowance != UNLIMITED {
            // The closure never refuses.
            let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |written| {
                Some(written.max(allowance).saturating_add(bytes as u64))
            });
        }
    }

    /// Whether forgetting this count would give the device more than its share.
    pub(crate) fn matters(&self, shares: &DiskShares) -> bool {
        self.is_ahead(shares, 0)
    }

    fn is_ahead(&self, shares: &DiskShares, tolerance: u64) -> bool {
        let allowance = shares.allowance.load(Ordering::Relaxed);
        // The sum saturates, so nobody is ahead of an unlimited allowance.
        self.0.load(Ordering::Relaxed) > allowance.saturating_add(tolerance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_heavy_sender_waits_and_a_light_one_does_not() {
        let shares = DiskShares::default();
        let heavy = WrittenBytes::default();
        let light = WrittenBytes::default();
        heavy.add(1 << 30, &shares);
        assert_eq!(heavy.check(&shares), Ok(()), "nothing counts while there is space");
        shares.update(Some(1000), SECOND, false);
        heavy.add(100_000, &shares);
        assert_eq!(heavy.check(&shares), Err(HubError::Busy));
        for _ in 0..34 {
            assert_eq!(heavy.check(&shares), Err(HubError::Busy));
            light.add(500, &shares);
            assert_eq!(light.check(&shares), Ok(()));
            shares.update(Some(1000), SECOND, false);
        }
        shares.update(Some(1000), SECOND, false);
        assert_eq!(heavy.check(&shares), Ok(()), "it has waited long enough");
        heavy.add(100_000, &shares);
        shares.update(None, SECOND, false);
        assert_eq!(heavy.check(&shares), Ok(()), "there is space again");
    }

    #[test]
    fn a_device_that_must_wait_may_reconnect_but_not_without_limit() {
        let shares = DiskShares::default();
        let device = WrittenBytes::default();
        shares.update(Some(1000), SECOND, false);
        device.add(BURST_BYTES as usize + 1, &shares);
        assert_eq!(device.check(&shares), Err(HubError::Busy));
        let mut connects = 0;
        while device.check_session(&shares).is_ok() {
            device.add(CHANGE_BYTES, &shares);
            connects += 1;
        }
        assert!((100..10_000).contains(&connects), "{connects}");
    }

    #[test]
    fn a_device_that_sent_nothing_for_long_saves_up_no_more_than_a_burst() {
        let shares = DiskShares::default();
        let device = WrittenBytes::default();
        shares.update(Some(1000), SECOND * 1_000_000, false);
        device.add(BURST_BYTES as usize, &shares);
        assert_eq!(device.check(&shares), Ok(()));
        device.add(1, &shares);
        assert_eq!(device.check(&shares), Err(HubError::Busy));
        assert!(device.matters(&shares));
    }
}
