//! Limits the write rate of each device when disk space gets scarce.
//!
//! The node counts how many bytes one device may have written by now, in [`DiskShares`]; each active device counts how many it
//! has written, in [`WrittenBytes`]. A device that is ahead has to wait. There are two such limits: one for
//! the rate, and a budget with a large burst and a low rate, which only a device that keeps sending much reaches. With enough space this costs one load per batch.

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
#[derive(Debug, Default)]
pub(crate) struct DiskShares {
    rate: Allowance,
    budget: Allowance,
    /// Bytes that a device may be ahead of `budget`.
    budget_burst: AtomicU64,
    telemetry_refused: AtomicBool,
}

#[derive(Debug)]
struct Allowance {
    /// Bytes that one device may have written since the start of the node, or [`UNLIMITED`].
    bytes: AtomicU64,
    /// The bytes when they were last limited: they go on from there.
    granted: AtomicU64,
}

impl Default for Allowance {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(UNLIMITED), granted: AtomicU64::new(0) }
    }
}

impl Allowance {
    fn update(&self, rate: Option<u64>, elapsed: Duration) {
        let bytes = rate.map_or(UNLIMITED, |rate| {
            let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
            let more = rate.saturating_mul(millis) / 1000;
            let granted = self.granted.load(Ordering::Relaxed).saturating_add(more);
            self.granted.store(granted, Ordering::Relaxed);
            granted
        });
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    fn charge(&self, written: &AtomicU64, bytes: usize) {
        let allowance = self.bytes.load(Ordering::Relaxed);
        if allowance != UNLIMITED {
            // The closure never refuses.
            let _ = written.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |written| {
                Some(written.max(allowance).saturating_add(bytes as u64))
            });
        }
    }

    fn is_exceeded(&self, written: &AtomicU64, tolerance: u64) -> bool {
        // The sum saturates, so nobody is ahead of an unlimited allowance.
        written.load(Ordering::Relaxed)
            > self.bytes.load(Ordering::Relaxed).saturating_add(tolerance)
    }
}

impl DiskShares {
    /// Sets the limits that hold until the next call. `rate` is what each device may write, in bytes per second, `None` for no
    /// limit; `elapsed` is the time since the last call. Only one thread may call this.
    pub(crate) fn update(&self, rate: Option<u64>, elapsed: Duration, telemetry_refused: bool) {
        self.telemetry_refused.store(telemetry_refused, Ordering::Relaxed);
        self.rate.update(rate, elapsed);
    }

    /// The same for the budget: a device that has written `burst` bytes more than `rate` permits continues at this rate.
    pub(crate) fn update_budget(&self, burst: u64, rate: Option<u64>, elapsed: Duration) {
        self.budget_burst.store(burst, Ordering::Relaxed);
        self.budget.update(rate, elapsed);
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
pub(crate) struct WrittenBytes {
    rate: AtomicU64,
    budget: AtomicU64,
}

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
        shares.rate.charge(&self.rate, bytes);
        shares.budget.charge(&self.budget, bytes);
    }

    /// Whether forgetting this count would give the device more than its share.
    pub(crate) fn matters(&self, shares: &DiskShares) -> bool {
        shares.rate.is_exceeded(&self.rate, 0)
            || shares.budget.is_exceeded(&self.budget, BURST_BYTES)
    }

    fn is_ahead(&self, shares: &DiskShares, tolerance: u64) -> bool {
        let burst = shares.budget_burst.load(Ordering::Relaxed);
        shares.rate.is_exceeded(&self.rate, tolerance)
            || shares.budget.is_exceeded(&self.budget, burst.saturating_add(tolerance))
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
