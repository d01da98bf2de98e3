//! The mapping of devices to partitions, which uses linear hashing (docs/operations/partitions.md).
//!
//! Partition `p` has the keys whose hash leaves the remainder `p` when it is divided by the *modulus* of the partition. A *split*
//! doubles this modulus, and gives the other half of the keys to a new partition. A *doubling* splits each partition once.

use serde::{Deserialize, Serialize};

use crate::error::{HubError, refuse};
use crate::ids::PartitionId;
use crate::limits::PARTITIONS_MAX;
use crate::time::UnixMs;

/// The hash of a device id, a registration id or a container name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// A number that is spread evenly.
    pub fn high_bits(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// FNV-1a with 64 bits, and the finalizer of SplitMix64 so that short keys spread evenly. It must never change, because stored
    /// records are found through it.
    pub fn of(key: impl AsRef<[u8]>) -> Self {
        let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
        for byte in key.as_ref() {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(hash ^ (hash >> 31))
    }

    /// The partition of the key, if all partitions have this modulus.
    pub fn partition(self, modulus: u32) -> PartitionId {
        // The remainder is below the modulus, so it fits.
        PartitionId::Device((self.0 % u64::from(modulus.max(1))) as u32)
    }
}

/// The device partitions of a hub. Its three counts differ only during a doubling: `active` ≤ [`visible`](Self::visible) ≤
/// [`total`](Self::total).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLayout {
    /// The number with which the hub was created. Containers stay in these partitions, because the id of a file names its partition.
    pub first: u32,
    /// The number of partitions that have devices.
    pub active: u32,
    /// For each doubling, the lowest Raft term of its new partitions, or 0 before their creation. A leader with a lower term is left
    /// over from a failed attempt to create them.
    pub first_terms: Vec<u64>,
    pub doubling: Option<Doubling>,
}

/// A doubling that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubling {
    pub phase: DoublingPhase,
    pub started: UnixMs,
    /// The operator does not want to wait for consumers.
    pub is_forced: bool,
    pub unread: Vec<UnreadPartitions>,
    /// The reason for which the last split has failed. Empty after a success.
    pub failure: String,
}

/// The phases of a doubling, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DoublingPhase {
    /// The new partitions get their replicas. Clients do not see them yet.
    Creating,
    /// Consumers see the new partitions, and must begin to read them.
    Waiting,
    /// One partition after the other gives up half of its devices.
    Splitting,
}

/// The new partitions that a consumer group does not read, although it reads their parents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadPartitions {
    /// The name of the event log.
    pub endpoint: String,
    /// In lower case.
    pub consumer_group: String,
    pub partitions: Vec<PartitionId>,
    /// The number of receivers that each of these needs, for the next system leader. Empty before version 0.3.
    #[serde(skip)]
    pub receivers: Vec<u32>,
}

/// The split of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    pub parent: PartitionId,
    /// The modulus of both partitions afterwards.
    pub modulus: u32,
}

impl Split {
    pub fn child(self) -> PartitionId {
        PartitionId::Device(self.parent.number().unwrap_or_default() + self.modulus / 2)
    }
}

impl PartitionLayout {
    /// The layout of a hub whose partitions were never doubled.
    pub fn new(count: u32) -> Self {
        Self { first: count, active: count, first_terms: Vec::new(), doubling: None }
    }

    /// The number of partitions that have a Raft group, or are about to get one.
    pub fn total(&self) -> u32 {
        self.first << self.first_terms.len()
    }

    /// The number of partitions that consumers see.
    pub fn visible(&self) -> u32 {
        if self.phase() == Some(DoublingPhase::Creating) { self.active } else { self.total() }
    }

    pub fn phase(&self) -> Option<DoublingPhase> {
        self.doubling.as_ref().map(|doubling| doubling.phase)
    }

    /// The partition that has the records of a device or registration.
    pub fn partition_of(&self, key: KeyHash) -> PartitionId {
        let partition = key.partition(self.total());
        if partition.exists(self.active) { partition } else { key.partition(self.total() / 2) }
    }

    /// The number of partitions that would have all keys if each had as many as this one. It doubles with the split of this partition.
    pub fn modulus_of(&self, partition: PartitionId) -> u32 {
        let next = Split { parent: partition, modulus: self.total() };
        let is_waiting = partition.exists(self.total() / 2) && !self.includes(next);
        if is_waiting { self.total() / 2 } else { self.total() }
    }

    /// The partitions that can have events of a device, the current one first.
    pub fn list_history(&self, key: KeyHash) -> Vec<PartitionId> {
        let all = (0..=self.first_terms.len())
            .rev()
            .map(|doublings| key.partition(self.first << doublings));
        let mut all = Vec::from_iter(all.filter(|partition| partition.exists(self.active)));
        all.dedup();
        all
    }

    /// The splits of a device partition, past and future, in their order.
    pub fn splits_of(&self, parent: PartitionId) -> impl Iterator<Item = Split> + use<> {
        let moduli = std::iter::successors(Some(self.first), |modulus| modulus.checked_mul(2));
        moduli
            .filter(move |modulus| parent.exists(*modulus))
            .skip(1)
            .map(move |modulus| Split { parent, modulus })
    }

    /// The number of splits that a device partition has had.
    pub fn count_splits(&self, parent: PartitionId) -> usize {
        self.splits_of(parent).take_while(|split| self.includes(*split)).count()
    }

    /// Whether the devices of the child belong to it.
    pub fn includes(&self, split: Split) -> bool {
        split.child().exists(self.active)
    }

    /// The split that may run now.
    pub fn next_split(&self) -> Option<Split> {
        let modulus = self.total();
        (self.phase() == Some(DoublingPhase::Splitting) && self.active < modulus)
            .then(|| Split { parent: PartitionId::Device(self.active - modulus / 2), modulus })
    }

    /// The lowest term in which a leader may answer for a partition.
    pub fn first_term(&self, partition: PartitionId) -> u64 {
        let doubling = (partition.number().unwrap_or_default() / self.first).checked_ilog2();
        doubling.map_or(0, |at| self.first_terms.get(at as usize).copied().unwrap_or(u64::MAX))
    }

    /// Begins a doubling to `count` partitions. A repetition changes nothing, except that it can force the doubling.
    pub fn begin_doubling(
        &mut self,
        count: u32,
        is_forced: bool,
        now: UnixMs,
    ) -> Result<(), HubError> {
        let total = self.total();
        match &mut self.doubling {
            Some(running) if count == total => running.is_forced |= is_forced,
            Some(_) => return refuse(format!("the doubling to {total} partitions has not ended")),
            None if count == total => {}
            None if count != 2 * total => {
                return refuse(format!(
                    "the hub has {total} partitions, so the next number is {}, not {count}",
                    2 * total
                ));
            }
            None if count > PARTITIONS_MAX => {
                return refuse(format!(
                    "the hub has {total} partitions, and the maximum is {PARTITIONS_MAX}"
                ));
            }
            None => {
                self.first_terms.push(0);
                self.doubling = Some(Doubling {
                    phase: DoublingPhase::Creating,
                    started: now,
                    is_forced,
                    unread: Vec::new(),
                    failure: String::new(),
                });
            }
        }
        Ok(())
    }

    /// Refuses a continuation token from a time with `active` partitions: the next pages would repeat the devices that have moved.
    pub fn check_token(&self, active: u32) -> Result<(), HubError> {
        if active == self.active {
            return Ok(());
        }
        refuse("the continuation token has expired, because devices have moved to a new partition; start again without it".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_devices(count: u32) -> impl Iterator<Item = KeyHash> {
        (0..count).map(|number| KeyHash::of(format!("device-{number}")))
    }

    #[test]
    fn the_hash_is_frozen() {
        // Changing these would send stored devices to partitions that do not hold them.
        let found = ["dev1", "dev2", "", "sensor-0001"]
            .map(|id| PartitionLayout::new(32).partition_of(KeyHash::of(id)));
        assert_eq!(found, [5, 15, 27, 9].map(PartitionId::Device));
    }

    #[test]
    fn keys_spread_evenly() {
        let mut counts = [0u32; 32];
        hash_devices(32_000).for_each(|key| counts[key.partition(32).device_index()] += 1);
        assert!(counts.iter().all(|c| (850..1150).contains(c)), "{counts:?}");
    }

    #[test]
    fn a_split_moves_keys_only_from_the_parent_to_its_child() {
        for first in [1, 3, 4] {
            let mut layout = PartitionLayout::new(first);
            assert!(PartitionId::devices(first).all(|id| layout.modulus_of(id) == first));
            let mut histories =
                Vec::from_iter(hash_devices(500).map(|key| (key, vec![key.partition(first)])));
            for count in [2 * first, 4 * first, 8 * first] {
                layout.begin_doubling(count, false, UnixMs(0)).unwrap();
                assert_eq!((layout.visible(), layout.next_split()), (count / 2, None));
                layout.doubling.as_mut().unwrap().phase = DoublingPhase::Splitting;
                while let Some(split) = layout.next_split() {
                    assert_eq!(
                        layout.splits_of(split.parent).find(|next| !layout.includes(*next)),
                        Some(split)
                    );
                    assert_eq!(layout.modulus_of(split.parent), count / 2);
                    layout.active += 1;
                    for partition in [split.parent, split.child()] {
                        assert_eq!(layout.modulus_of(partition), count);
                    }
                    for (key, history) in &mut histories {
                        if key.partition(count) == split.child() {
                            assert_eq!(history[0], split.parent);
                            history.insert(0, split.child());
                        }
                        assert_eq!(
                            (layout.partition_of(*key), &layout.list_history(*key)),
                            (history[0], &*history)
                        );
                    }
                }
                layout.doubling = None;
            }
        }
    }

    #[test]
    fn a_repeated_request_does_not_double_twice() {
        let mut layout = PartitionLayout::new(512);
        let results = [512, 256, 1000, 1024, 1024, 2048]
            .map(|count| layout.begin_doubling(count, false, UnixMs(0)).is_ok());
        assert_eq!((results, layout.total()), ([true, false, false, true, true, false], 1024));
        layout.doubling = None;
        assert!(layout.begin_doubling(2048, false, UnixMs(0)).is_err());
    }

    #[test]
    fn each_partition_has_the_first_term_of_its_doubling() {
        let layout = PartitionLayout { first_terms: vec![7, 9], ..PartitionLayout::new(3) };
        let terms =
            [2, 3, 5, 6, 11, 12].map(|number| layout.first_term(PartitionId::Device(number)));
        assert_eq!((layout.first_term(PartitionId::System), terms), (0, [0, 7, 7, 9, 9, u64::MAX]));
    }
}
