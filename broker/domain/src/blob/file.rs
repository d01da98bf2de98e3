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

/// Sorts the nodes of a hub for a file, by rendezvous hashing. The first [`COPIES`] nodes store it. If a node joins or
/// leaves, only the copies of this node move. All nodes must get the same order, so the hash must never change.
pub fn rank_nodes(content_key: u64, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    nodes.sort_by_cached_key(|node| {
        let weight = Sha256::digest([content_key.to_be_bytes(), node.0.to_be_bytes()].concat());
        Reverse(to_number(&weight[..8]))
    });
    nodes
}

/// The number of copies that a write needs in a hub with this number of nodes. As in the partitions, the second of two
/// nodes has no vote.
pub fn quorum(nodes: usize) -> usize {
    if nodes < COPIES { 1 } else { COPIES / 2 + 1 }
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
    fn a_new_node_gets_its_share_and_no_other_copy_moves() {
        let rank = |key, nodes: &[u64]| -> Vec<u64> {
            let nodes = nodes.iter().copied().map(NodeId).collect();
            rank_nodes(key, nodes).iter().map(|node| node.0).collect()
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
