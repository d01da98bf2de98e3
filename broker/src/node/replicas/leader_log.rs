//! Logs changes of leadership. Partitions usually change their leader together, so one line covers all that have the
//! same new leader. The engine logs each single change at the level `debug`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::ids::{NodeId, PartitionId};

use crate::clock;
use crate::node::cluster::Cluster;
use crate::partition::Partition;

/// Changes within this time share a line.
const INTERVAL: Duration = Duration::from_millis(250);

/// The leader of a partition. The term reveals an election that the same node has won again.
#[derive(Clone, Copy, PartialEq)]
struct Leader {
    node: NodeId,
    term: u64,
}

/// Runs until the node stops.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let mut known = Vec::new();
    loop {
        let partitions = cluster.replicas().partitions();
        known.resize(partitions.len(), None);
        let leaders: Vec<Option<Leader>> = partitions.iter().map(leader).collect();
        // The only node of a hub elects itself at each start, which is no news.
        if leaders != known && partitions.iter().any(Partition::has_peers) {
            for (leader, changed) in group_changes(&known, &leaders) {
                // A replica that has moved away knows no leader either.
                let changed = changed
                    .iter()
                    .map(|index| &partitions[*index])
                    .filter(|partition| partition.status().replica.is_some());
                let changed = Vec::from_iter(changed.map(Partition::id));
                if changed.is_empty() {
                    continue;
                }
                let leader = leader.map_or("none".to_owned(), |node| node.to_string());
                tracing::info!(%leader, partitions = %format_ranges(&changed), "leadership changed");
            }
        }
        known = leaders;
        clock::sleep_aligned(INTERVAL).await;
    }
}

fn leader(partition: &Partition) -> Option<Leader> {
    let leadership = *partition.leadership().borrow();
    leadership.leader.map(|node| Leader { node, term: leadership.term })
}

/// Returns the positions at which the lists differ, grouped by the node that leads now.
fn group_changes(
    before: &[Option<Leader>],
    after: &[Option<Leader>],
) -> BTreeMap<Option<NodeId>, Vec<usize>> {
    let mut changes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (index, leader) in after.iter().enumerate() {
        if *leader != before[index] {
            changes.entry(leader.map(|leader| leader.node)).or_default().push(index);
        }
    }
    changes
}

/// Formats ascending partitions as in `system,0-3,7`.
pub(crate) fn format_ranges(partitions: &[PartitionId]) -> String {
    let ranges = partitions
        .chunk_by(|left, right| *left != PartitionId::System && left.next() == *right)
        .map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_leaders_lost_leaders_and_new_terms_are_changes() {
        let first = Some(Leader { node: NodeId(1), term: 2 });
        let again = Some(Leader { node: NodeId(1), term: 3 });
        let other = Some(Leader { node: NodeId(2), term: 3 });
        let before = [first, first, None, first, first, None];
        let after = [first, other, other, again, None, None];
        let expected = [(None, vec![4]), (Some(NodeId(1)), vec![3]), (Some(NodeId(2)), vec![1, 2])];
        assert_eq!(group_changes(&before, &after), BTreeMap::from(expected));
    }

    #[test]
    fn consecutive_numbers_become_ranges() {
        let partitions = PartitionId::all(3).chain([3, 7, 9, 10].map(PartitionId::Device));
        assert_eq!(format_ranges(&Vec::from_iter(partitions)), "system,0-3,7,9-10");
    }
}
