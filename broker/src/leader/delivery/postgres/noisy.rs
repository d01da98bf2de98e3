//! Keeps a device whose rows are all refused from delaying the other devices of its partition. No I/O.
//!
//! Each refusal costs the database a subtransaction. While that makes it slow, it gets only samples of such a device. If it refuses these,
//! too, the other rows of the device become dead letters without an attempt, and can be sent again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ironhub_domain::ids::DeviceId;

/// The reason in the dead letters of rows that the database has not seen.
pub(super) const UNTRIED: &str =
    "not tried, because the database is slow and refuses all other rows of this device";

/// Consecutive refusals from which a device is noisy.
const REFUSALS_MIN: usize = 500;
/// Time that the database must need for this many rows. A fast database gets all rows.
const SLOW_TIME: Duration = Duration::from_millis(500);
/// One of this many rows of a noisy device is a sample, and so is its last one in a batch.
const SAMPLE_EVERY: usize = 50;
/// Devices that are remembered.
const DEVICES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct NoisyDevices {
    /// The refusals of each device since its last accepted row.
    refusals: BTreeMap<DeviceId, usize>,
    /// The time of a row in the last batch that had refusals and was tried completely.
    row_time: Duration,
}

impl NoisyDevices {
    /// Takes the device of each row of a batch, and returns the indexes of those that the database should not get.
    pub(super) fn select_untried(&self, devices: &[&DeviceId]) -> BTreeSet<usize> {
        let is_noisy = |device: &DeviceId| self.refusals.get(device) >= Some(&REFUSALS_MIN);
        // Without other devices, nobody waits.
        if self.row_time * (REFUSALS_MIN as u32) < SLOW_TIME
            || devices.iter().all(|device| is_noisy(device))
        {
            return BTreeSet::new();
        }
        let mut later_rows = BTreeMap::<&DeviceId, usize>::new();
        let noisy = devices.iter().enumerate().rev().filter(|(_, device)| is_noisy(device));
        let untried = noisy.filter(|(_, device)| {
            let count = later_rows.entry(device).or_default();
            *count += 1;
            *count % SAMPLE_EVERY != 1
        });
        untried.map(|(index, _)| index).collect()
    }

    /// Notes the result of a batch that took `time`. Returns false if the database has accepted a sample, so that the untried rows need an attempt.
    pub(super) fn count(
        &mut self,
        devices: &[&DeviceId],
        is_refused: impl Fn(usize) -> bool,
        untried: &BTreeSet<usize>,
        time: Duration,
    ) -> bool {
        let mut accepted = BTreeSet::new();
        for (index, &device) in devices.iter().enumerate() {
            if is_refused(index) {
                *self.refusals.entry(device.clone()).or_default() += 1;
            } else {
                accepted.insert(device);
            }
        }
        let is_full = self.refusals.len() > DEVICES_MAX;
        self.refusals.retain(|device, count| {
            !accepted.contains(device) && (!is_full || *count >= SAMPLE_EVERY)
        });
        if untried.is_empty() && devices.len() >= SAMPLE_EVERY && (0..devices.len()).any(is_refused)
        {
            self.row_time = time / devices.len() as u32;
        }
        untried.iter().all(|index| !accepted.contains(devices[*index]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_database_gets_samples_and_only_until_it_accepts_one() {
        let [faulty, good] = ["faulty", "good"].map(|id| DeviceId::new(id).unwrap());
        let batch = [vec![&faulty; 600], vec![&good]].concat();
        for (seconds, samples) in [(0.1, 600), (5.0, 12)] {
            let (mut noisy, time) = (NoisyDevices::default(), Duration::from_secs_f64(seconds));
            let untried = noisy.select_untried(&batch);
            assert!(untried.is_empty() && noisy.count(&batch, |index| index < 600, &untried, time));
            assert!(noisy.select_untried(&batch[..600]).is_empty(), "nobody else waits");
            let untried = noisy.select_untried(&batch);
            assert_eq!(600 - untried.len(), samples);
            assert!(untried.iter().all(|index| *index < 599));
            assert_eq!(
                noisy.count(&batch, |index| index < 599, &untried, time),
                untried.is_empty()
            );
            assert!(noisy.select_untried(&batch).is_empty());
        }
    }
}
