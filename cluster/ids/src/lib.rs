//! Ids of nodes and partitions. The replication and the hub's rules share them, and do not depend on each other.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Id of a node, from 1 to [`NodeId::MAX`]. A node that lost its disk keeps its id.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The largest node id: the id of a replica has 32 bits for it.
    pub const MAX: NodeId = NodeId(u32::MAX as u64);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Only the number, because logs contain lists of nodes.
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for NodeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A partition of a hub. Its name in all texts and in JSON is `system`, or the number that Event Hubs clients use.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub enum PartitionId {
    /// It has the records that exist once in a hub, and no events.
    #[default]
    System,
    /// It has a subset of the devices, and their events. The numbers start at 0.
    Device(u32),
}

impl PartitionId {
    /// The system partition, and then `count` device partitions.
    pub fn all(count: u32) -> impl Iterator<Item = Self> + Clone {
        std::iter::once(Self::System).chain(Self::devices(count))
    }

    /// The device partitions of a hub that has `count` of them.
    pub fn devices(count: u32) -> impl Iterator<Item = Self> + Clone {
        (0..count).map(Self::Device)
    }

    /// Whether a hub with `count` device partitions has this partition.
    pub fn exists(self, count: u32) -> bool {
        self < Self::Device(count)
    }

    /// The successor in [`Self::all`]. It may not [exist](Self::exists).
    pub fn next(self) -> Self {
        Self::Device(self.group().0)
    }

    /// The number of a device partition.
    pub fn number(self) -> Option<u32> {
        match self {
            Self::System => None,
            Self::Device(number) => Some(number),
        }
    }

    /// The position in [`Self::all`].
    pub fn index(self) -> usize {
        self.group().0 as usize
    }

    /// The position in [`Self::devices`]. That of the system partition is beyond the end of every list.
    pub fn device_index(self) -> usize {
        self.number().map_or(usize::MAX, |number| number as usize)
    }

    /// The Raft group that replicates the partition.
    pub fn group(self) -> GroupId {
        GroupId(self.number().map_or(0, |number| number.saturating_add(1)))
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System => f.pad("system"),
            Self::Device(number) => number.fmt(f),
        }
    }
}

/// Accepts only the exact name, so a number has no sign or leading zeros.
impl FromStr for PartitionId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let partition = text.parse().map_or(Self::System, Self::Device);
        if partition.to_string() != text {
            return Err(format!("partition must be a number or \"system\", found {text:?}"));
        }
        Ok(partition)
    }
}

impl From<PartitionId> for String {
    fn from(partition: PartitionId) -> Self {
        partition.to_string()
    }
}

impl TryFrom<String> for PartitionId {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The Raft group of a partition. Its number is for keys, logs on disk and messages between nodes. Texts for users show the name of
/// the partition instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupId(pub u32);

impl GroupId {
    /// The inverse of [`PartitionId::group`].
    pub fn partition(self) -> PartitionId {
        self.0.checked_sub(1).map_or(PartitionId::System, PartitionId::Device)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.partition().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_one_name_in_texts_json_arguments_and_raft() {
        for (partition, name) in PartitionId::all(3).zip(["system", "0", "1", "2"]) {
            assert_eq!(partition.to_string(), name);
            assert_eq!(partition.group().to_string(), name);
            assert_eq!(name.parse(), Ok(partition));
            assert_eq!(serde_json::to_value(partition).unwrap(), name);
            assert_eq!(serde_json::from_value::<PartitionId>(name.into()).unwrap(), partition);
        }
        for other in ["", "System", "00", "+1", "-1", " 1", "4294967296"] {
            assert!(other.parse::<PartitionId>().is_err(), "{other}");
        }
    }

    #[test]
    fn groups_and_positions_follow_the_order_of_partitions() {
        let all: Vec<_> = PartitionId::all(3).collect();
        let devices: Vec<_> = PartitionId::devices(3).collect();
        for (group, partition) in (0..).map(GroupId).zip(all.clone()) {
            assert_eq!((partition.group(), group.partition()), (group, partition));
            assert_eq!(all[partition.index()], partition);
            assert_eq!(
                devices.get(partition.device_index()).is_some(),
                partition.number().is_some()
            );
            let next = Some(partition.next()).filter(|next| next.exists(3));
            assert_eq!(next.as_ref(), all.get(partition.index() + 1));
        }
    }
}
