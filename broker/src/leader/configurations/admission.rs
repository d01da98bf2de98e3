//! Gives the values of a rollout to the devices of its stage.
//!
//! During the stages, no twin takes the values by itself, because only a count of all targets tells how many may have them, and
//! how many have failed. The system leader *admits* the missing number after each complete count, those with the lowest positions first.

use futures_util::{StreamExt, stream};
use ironhub_api::requests::reads::{ScanOutput, ScanPartition, SelectionText};
use ironhub_api::requests::steps::AdmitToRollout;
use ironhub_domain::HubError;
use ironhub_domain::configuration::rollout::ALL_POSITIONS;
use ironhub_domain::configuration::{Configuration, TargetCondition};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::query::{Query, SortedPage};

use super::rollout::{PAGE, UPDATES_AT_ONCE};
use super::{Configurator, has_modules};
use crate::leader::query::start_of;

/// Up to this number of devices are found by sorting. The threshold for more is estimated.
const SORTED_DEVICES_MAX: u64 = 1000;
/// The most devices that are admitted between two counts, so that failures can halt a large stage while it begins.
pub(super) const ADMISSIONS_MAX: u64 = 10_000;

impl Configurator<'_> {
    /// Admits up to `devices` waiting targets. `percent` is the share of the stage.
    pub(super) async fn admit(
        self,
        rollout: &Configuration,
        percent: f64,
        devices: u64,
    ) -> Result<(), HubError> {
        let mut missing = devices;
        while missing > 0 {
            let threshold = self.find_threshold(rollout, percent, missing).await?;
            let mut admitted = self.admit_below(rollout, threshold, missing).await?;
            if admitted == 0 && missing > SORTED_DEVICES_MAX {
                let threshold = self.find_threshold(rollout, percent, SORTED_DEVICES_MAX).await?;
                admitted = self.admit_below(rollout, threshold, missing).await?;
            }
            if admitted == 0 {
                break;
            }
            missing -= admitted;
        }
        Ok(())
    }

    async fn admit_below(
        self,
        rollout: &Configuration,
        threshold: u64,
        max: u64,
    ) -> Result<u64, HubError> {
        let mut left = max;
        for partition in self.leader.device_partitions() {
            if left > 0 {
                let rollout = rollout.clone();
                let request = AdmitToRollout { partition, rollout, threshold, max: left };
                left = left.saturating_sub(self.leader.call(request).await?);
            }
        }
        Ok(max - left)
    }

    /// Admits up to `max` waiting targets with a position below `threshold`, in a partition that this node leads. Returns their number.
    pub(in crate::leader) async fn admit_in(
        self,
        partition: PartitionId,
        rollout: &Configuration,
        threshold: u64,
        max: u64,
    ) -> Result<u64, HubError> {
        let below = format!("rollouts.[[{}]].position < {threshold}", rollout.id);
        let condition = format!("{} AND {below}", select_waiting(rollout));
        let selection = if has_modules(rollout) {
            SelectionText::Modules(condition)
        } else {
            SelectionText::Devices(condition)
        };
        let mut admitted = 0;
        let mut next = Some(start_of(partition));
        // After a change, such as a pause or another condition, the count no longer holds.
        while let Some(from) = next
            && admitted < max
            && self.configuration(&rollout.id).is_ok_and(|current| current == *rollout)
        {
            let output = ScanOutput::Identities(PAGE.min((max - admitted) as usize));
            let request =
                ScanPartition { from, selection: selection.clone(), output, is_short: false };
            let found = self.leader.queries().scan_partition(request).await?;
            admitted += found.identities.len() as u64;
            let results: Vec<_> = stream::iter(found.identities)
                .map(|identity| self.configure(identity, Some(rollout.id.clone())))
                .buffer_unordered(UPDATES_AT_ONCE)
                .collect()
                .await;
            results.into_iter().collect::<Result<(), _>>()?;
            next = found.next;
        }
        Ok(admitted)
    }

    /// The threshold below which this number of waiting targets has its positions.
    pub(super) async fn find_threshold(
        self,
        rollout: &Configuration,
        percent: f64,
        devices: u64,
    ) -> Result<u64, HubError> {
        let by_chance = (ALL_POSITIONS as f64 * percent / 100.0) as u64;
        if by_chance == ALL_POSITIONS || !(1..=SORTED_DEVICES_MAX).contains(&devices) {
            return Ok(by_chance);
        }
        let query = format!(
            "SELECT rollouts.[[{}]].position FROM {} WHERE {}",
            rollout.id,
            source_of(rollout),
            select_waiting(rollout)
        );
        let page = SortedPage {
            column: "position".into(),
            rows_max: devices as usize,
            ..SortedPage::default()
        };
        let rows = self.leader.queries().sort(&query, &page).await?.rows;
        let last = rows.values().filter_map(|row| row.get("position")?.as_u64()).max();
        Ok(last.map_or(by_chance, |last| last + 1))
    }
}

fn select_waiting(rollout: &Configuration) -> String {
    format!("{} AND rollouts.[[{}]].state = 'waiting'", select_superset(rollout), rollout.id)
}

/// A condition that includes all targets. Their own one only lets a query use an index, so it is left out if it is too long.
pub(super) fn select_superset(rollout: &Configuration) -> String {
    /// Room for the rest of a query.
    const RESERVE: usize = 1024;
    let TargetCondition::Where(condition) = rollout.target().condition else {
        return "true".into();
    };
    let probe =
        format!("SELECT * FROM {}{:RESERVE$} WHERE (({condition}))", source_of(rollout), "");
    if Query::parse(&probe).is_ok() { format!("({condition})") } else { "true".into() }
}

pub(super) fn source_of(rollout: &Configuration) -> &'static str {
    if has_modules(rollout) { "devices.modules" } else { "devices" }
}
