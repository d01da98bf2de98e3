//! Files: the content of large blobs and of blocks, which is outside of the replicated state.
//!
//! A file never changes, and belongs to one blob. The state has a [`FileRecord`] for it from the command that adds it to
//! the blob until the command that releases it. Each node decides by these records alone which copies it needs.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use crate::ids::{NodeId, PartitionId};
use crate::time::UnixMs;

/// Number of nodes that store a file, if the hub has as many.
pub const COPIES: usize = 3;

/// The name of a file. It is never used for other content.
///
/// ```text
/// content key (8) | partition (2) | deadline (6) | random number (4)
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub [u8; 20]);

impl FileId {
    /// The arguments are described at their getters.
    pub fn new(content_key: u64, partition: PartitionId, deadline: UnixMs, random: u32) -> Self {
        let mut id = [0; 20];
        id[..8].copy_from_slice(&content_key.to_be_bytes());
        // A hub has far fewer than 65,536 partitions.
        id[8..10].copy_from_slice(&(partition.device_index() as u16).to_be_bytes());
        id[10..16].copy_from_slice(&deadline.0.to_be_bytes()[2..]);
        id[16..].copy_from_slice(&random.to_be_bytes());
        Self(id)
    }

    /// A random number that determines the nodes and the checksums of the file. The copy of a blob has files with the
    /// same keys, so that they can share their disk space.
    pub fn content_key(self) -> u64 {
        to_number(&self.0[..8])
    }

    /// The device partition that contains the record of the file.
    pub fn partition(self) -> PartitionId {
        PartitionId::Device(u16::from_be_bytes([self.0[8], self.0[9]]).into())
    }

    /// The last time of the lease clock at which the partition accepts the file. A file that has no record after this
    /// time never gets one, so a node can delete its copy without asking another node.
    pub fn deadline(self) -> UnixMs {
        UnixMs(to_number(&self.0[10..16]))
    }

    /// Divides all files into 256 groups of similar size.
    pub fn shard(self) -> u8 {
        self.0[0]
    }
}

fn to_number(big_endian: &[u8]) -> u64 {
    big_endian.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for FileId {
    type Err = hex::FromHexError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        hex::FromHex::from_hex(text).map(Self)
    }
}

/// A file that a blob uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRecord {
    /// Length of the content in bytes.
    pub bytes: u64,
    /// `{container}/{blob}`, for messages to operators.
    pub owner: String,
}

/// A change of the files that blobs use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChange {
    Added(FileId),
    Released(FileId),
}

/// A node, as far as it matters for files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileNode {
    pub id: NodeId,
    pub zone: String,
    /// Nodes without a host are on different ones.
    pub host: String,
    /// It is leaving or lost. It gets no copies, but may still have some.
    pub is_retired: bool,
    /// The hub has replaced this node. If it does not answer, its copies count as lost.
    pub is_lost: bool,
}

/// The nodes of a hub, from which each of them derives the places of all files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLayout {
    pub nodes: Vec<FileNode>,
    /// The hub has had three nodes. Until then, as in the partitions, the second node has no vote.
    pub is_replicated: bool,
}

impl FileLayout {
    /// These nodes, in one zone.
    pub fn of(ids: impl IntoIterator<Item = NodeId>) -> Self {
        let nodes =
            Vec::from_iter(ids.into_iter().map(|id| FileNode { id, ..FileNode::default() }));
        Self { is_replicated: nodes.len() >= COPIES, nodes }
    }

    /// Sorts the nodes for a file. The first [`COPIES`] nodes store it: those with the highest rendezvous hash, in different zones and on
    /// different hosts where possible. If a node joins or leaves, only the copies of this node move. All nodes must get the same
    /// order, so the hash must never change.
    pub fn rank(&self, content_key: u64) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(&self.nodes);
        nodes.sort_by_cached_key(|node| {
            let weight =
                Sha256::digest([content_key.to_be_bytes(), node.id.0.to_be_bytes()].concat());
            Reverse(to_number(&weight[..8]))
        });
        for place in 0..COPIES.min(nodes.len()) {
            let (chosen, rest) = nodes.split_at_mut(place);
            let best = (0..rest.len()).min_by_key(|at| {
                let FileNode { zone, host, is_retired, .. } = rest[*at];
                let hosts =
                    chosen.iter().filter(|other| !host.is_empty() && other.host == *host).count();
                (is_retired, chosen.iter().filter(|other| other.zone == *zone).count(), hosts)
            });
            rest[..=best.unwrap_or(0)].rotate_right(1);
        }
        nodes.iter().map(|node| node.id).collect()
    }

    /// `None` if the node is no member.
    pub fn node(&self, id: NodeId) -> Option<&FileNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The number of copies that a write needs.
    pub fn quorum(&self) -> usize {
        if self.is_replicated { COPIES / 2 + 1 } else { 1 }
    }

    /// Equal on nodes that place all files in the same way.
    pub fn fingerprint(&self) -> u64 {
        let mut hash = Sha256::new();
        for FileNode { id, zone, host, .. } in self.nodes.iter().filter(|node| !node.is_retired) {
            hash.update(format!("{id}\0{zone}\0{host}\0"));
        }
        to_number(&hash.finalize()[..8])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_keeps_its_parts_in_its_text() {
        let partition = PartitionId::Device(127);
        let id = FileId::new(0xab01 << 48, partition, UnixMs(1_767_323_045_678), 7);
        let parsed: FileId = id.to_string().parse().unwrap();
        assert_eq!((parsed, id.shard(), id.content_key()), (id, 0xab, 0xab01 << 48));
        assert_eq!((id.partition(), id.deadline()), (partition, UnixMs(1_767_323_045_678)));
        assert!("../node.json".parse::<FileId>().is_err());
    }

    #[test]
    fn each_zone_has_one_copy_and_a_retired_node_has_none() {
        let mut layout = FileLayout::of((1..=9).map(NodeId));
        layout.nodes.iter_mut().for_each(|node| node.zone = (node.id.0 % 3).to_string());
        layout.nodes[0].is_retired = true;
        for key in 0..1000 {
            let nodes = layout.rank(key);
            assert!((0..3).all(|zone| nodes[..COPIES].iter().any(|node| node.0 % 3 == zone)));
            assert!(nodes[COPIES..].contains(&NodeId(1)), "it must still serve reads");
        }
    }

    #[test]
    fn a_new_node_gets_its_share_and_no_other_copy_moves() {
        let rank = |key, nodes: &[u64]| -> Vec<u64> {
            FileLayout::of(nodes.iter().copied().map(NodeId))
                .rank(key)
                .iter()
                .map(|node| node.0)
                .collect()
        };
        let mut moved = 0;
        for key in 0..1000 {
            let before = rank(key, &[4, 3, 2, 1]);
            let after = rank(key, &[1, 2, 3, 4, 5]);
            assert!(
                after[..COPIES].iter().all(|node| *node == 5 || before[..COPIES].contains(node))
            );
            moved += usize::from(after[..COPIES].contains(&5));
        }
        assert!((550..650).contains(&moved), "{moved}");
        assert_eq!(rank(1, &[1, 2, 3, 4, 5]), [5, 2, 4, 1, 3], "the hash has changed");
    }
}
