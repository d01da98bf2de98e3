//! A model of a hub in which the real planner, scheduler and balancer run, and moves take a random number of rounds.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::{GroupId, NodeId};

const GIGABYTE: u64 = 1 << 30;
const REPLACE_SECONDS: u64 = 600;

struct Model {
    seed: u64,
    zones: u64,
    next_id: u64,
    nodes: Vec<PlannedNode>,
    partitions: Vec<PlannedPartition>,
    holds: Holds,
}

impl Model {
    /// A hub that has grown from three nodes. With 0 zones, the nodes have none.
    fn new(seed: u64, nodes: usize, zones: u64, partitions: usize) -> Self {
        let voters = Vec::from([1, 2, 3].map(NodeId));
        let partition = PlannedPartition {
            wanted: voters.clone(),
            voters,
            leader: Some(NodeId(1)),
            bytes: GIGABYTE,
        };
        let mut model = Self {
            seed,
            zones,
            next_id: 1,
            nodes: Vec::new(),
            partitions: vec![partition; partitions],
            holds: Holds::default(),
        };
        for _ in 0..nodes {
            model.join();
        }
        // Growing from three nodes to 100 would take most of the time of a test.
        if nodes > 20 {
            let places = plan(&model.nodes, &vec![PlannedPartition::default(); partitions]);
            for (partition, voters) in model.partitions.iter_mut().zip(places) {
                partition.leader = Some(voters[0]);
                (partition.wanted, partition.voters) = (voters.clone(), voters);
            }
        }
        model.settle();
        model
    }

    fn draw(&mut self, below: usize) -> usize {
        self.seed = mix(self.seed.wrapping_add(1));
        (self.seed % below as u64) as usize
    }

    fn join(&mut self) -> NodeId {
        let id = NodeId(self.next_id);
        self.next_id += 1;
        let zone = id.0.checked_rem(self.zones).map(|zone| zone.to_string()).unwrap_or_default();
        self.nodes.push(PlannedNode {
            id,
            zone,
            is_new: true,
            room: u64::MAX,
            ..PlannedNode::default()
        });
        id
    }

    fn count(&self, node: NodeId) -> usize {
        self.partitions.iter().filter(|partition| partition.voters.contains(&node)).count()
    }

    fn count_zones(&self, ids: &[NodeId]) -> usize {
        let nodes = self
            .nodes
            .iter()
            .filter(|node| node.role == NodeRole::Active && ids.contains(&node.id));
        BTreeSet::from_iter(nodes.map(|node| &node.zone)).len()
    }

    fn schedule(&mut self) -> Vec<ReplicaMove> {
        let targets = plan(&self.nodes, &self.partitions);
        schedule(&self.nodes, &mut self.partitions, &targets, self.holds)
    }

    /// Runs rounds until no move runs. Returns the number of replicas that have moved.
    fn settle(&mut self) -> usize {
        let mut targets = plan(&self.nodes, &self.partitions);
        let mut moved = 0;
        for round in 1_u32..100_000 {
            // As after a change of the system leader.
            if round == 2 || round == 5 || self.nodes.len() < 20 {
                targets = plan(&self.nodes, &self.partitions);
            }
            let before = self.partitions.clone();
            let mut running = schedule(&self.nodes, &mut self.partitions, &targets, self.holds);
            for (old, new) in before.iter().zip(&self.partitions).filter(|_| round > 1) {
                let is_kept = |node| old.voters.contains(node) || new.wanted.contains(node);
                assert!(
                    old.wanted.iter().all(is_kept),
                    "a running move is cancelled: {old:?}, {new:?}"
                );
            }
            running.retain(|planned| planned.obstacle.is_none());
            if running.is_empty() {
                self.nodes.iter_mut().for_each(|node| node.is_new = false);
                return moved;
            }
            let receivers = BTreeSet::from_iter(running.iter().map(|planned| planned.to));
            assert_eq!(receivers.len(), running.len(), "a node receives two large replicas");
            for planned in running {
                let PlannedPartition { wanted, voters, .. } =
                    self.partitions[planned.partition].clone();
                assert_eq!(
                    (wanted.len(), wanted.iter().filter(|node| !voters.contains(node)).count()),
                    (REPLICAS, 1)
                );
                assert!(
                    self.count_zones(&wanted) >= self.count_zones(&voters),
                    "a move gives up a zone"
                );
                if self.draw(3) > 0 {
                    let partition = &mut self.partitions[planned.partition];
                    partition.leader =
                        partition.leader.filter(|leader| wanted.contains(leader)).or(planned.to);
                    partition.voters = wanted;
                    moved += 1;
                }
            }
        }
        panic!("the plan does not end");
    }

    fn check_placement(&mut self) {
        assert_eq!(self.schedule(), [], "the plan changes its own result");
        let mut counts: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        self.nodes
            .iter()
            .for_each(|node| counts.entry(&node.zone).or_default().push(self.count(node.id)));
        assert!(counts.values().all(|counts| difference(counts) <= 1), "{counts:?}");
        assert_eq!(counts.values().flatten().sum::<usize>(), REPLICAS * self.partitions.len());
        for partition in &self.partitions {
            assert_eq!(
                self.count_zones(&partition.voters),
                counts.len().min(REPLICAS),
                "{partition:?}"
            );
        }
    }

    /// Returns the number of device partitions that each node leads in the end.
    fn balance_leaders(&mut self) -> Vec<usize> {
        let nodes = self.nodes.iter().map(|node| NodeCondition {
            node: node.id,
            can_lead: true,
            is_steady: true,
            unsteady: Vec::new(),
            unreachable: Vec::new(),
        });
        let nodes = Vec::from_iter(nodes);
        for _ in 0..200 {
            let leads = (1..).zip(&self.partitions).map(|(group, partition)| {
                let leader = partition.leader.unwrap();
                let successors =
                    partition.voters.iter().copied().filter(|node| *node != leader).collect();
                Lead { group: GroupId(group), leader, successors, pin: None }
            });
            let moves = balance(&nodes, &Vec::from_iter(leads));
            if moves.is_empty() {
                let led = |node: &PlannedNode| {
                    self.partitions
                        .iter()
                        .filter(|partition| partition.leader == Some(node.id))
                        .count()
                };
                return self.nodes.iter().map(led).collect();
            }
            moves.iter().for_each(|planned| {
                self.partitions[planned.group.0 as usize - 1].leader = Some(planned.to)
            });
        }
        panic!("leaders move back and forth");
    }

    fn check_join(&mut self) {
        let node = self.join();
        let moved = self.settle();
        assert!(moved <= self.count(node) + 1, "{moved} moves for a share of {}", self.count(node));
    }

    fn check_departure(&mut self, at: usize, role: NodeRole) {
        let share = self.count(self.nodes[at].id);
        self.nodes[at].role = role;
        let moved = self.settle();
        assert!(
            moved <= share + 1,
            "{moved} moves for a share of {share}, {} nodes, {} zones",
            self.nodes.len(),
            self.zones
        );
        let node = self.nodes.remove(at);
        assert_eq!(self.count(node.id), 0);
    }
}

fn difference(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

#[test]
fn a_hub_of_100_nodes_stays_even_through_joins_removals_and_failures() {
    for zones in [0, 3, 5] {
        let mut model = Model::new(zones, 100, zones, 512);
        for _ in 0..40 {
            let at = model.draw(model.nodes.len());
            match model.draw(5) {
                0 | 1 => model.check_join(),
                2 => model.check_departure(at, NodeRole::Leaving),
                3 => {
                    model.nodes[at].down_seconds = Some(REPLACE_SECONDS);
                    assert_eq!(find_lost(&model.nodes, REPLACE_SECONDS), Some(model.nodes[at].id));
                    model.check_departure(at, NodeRole::Lost);
                }
                _ => {
                    model.nodes[at].down_seconds = Some(REPLACE_SECONDS - 1);
                    assert_eq!(
                        (find_lost(&model.nodes, REPLACE_SECONDS), model.schedule()),
                        (None, Vec::new())
                    );
                    model.nodes[at].down_seconds = None;
                }
            }
            model.check_placement();
            let leaders = model.balance_leaders();
            assert!(difference(&leaders) <= 1, "{leaders:?}");
        }
    }
}

#[test]
fn small_hubs_grow_and_shrink_by_the_share_of_each_node() {
    for (zones, partitions) in [0, 2, 3, 4, 5, 12]
        .into_iter()
        .flat_map(|zones| [4, 8, 32, 36, 128].map(|count| (zones, count)))
    {
        let mut model = Model::new(1, 3, zones, partitions);
        for _ in 3..12 {
            model.check_join();
            model.check_placement();
        }
        for at in (3..12).rev() {
            model.check_departure(at, NodeRole::Leaving);
            model.check_placement();
        }
    }
}

#[test]
fn replicas_avoid_the_same_host() {
    let mut model = Model::new(1, 6, 0, 32);
    model.nodes.iter_mut().for_each(|node| node.host = node.id.0.div_ceil(2).to_string());
    model.settle();
    model.check_placement();
    for partition in &model.partitions {
        assert_eq!(
            Vec::from_iter(partition.voters.iter().map(|node| node.0.div_ceil(2))),
            [1, 2, 3]
        );
    }
}

#[test]
fn a_node_gets_no_replica_for_which_it_has_no_room() {
    let mut model = Model::new(1, 3, 0, 32);
    model.join();
    model.nodes[3].room = 2 * GIGABYTE;
    assert_eq!(model.schedule().len(), 2);
    model.nodes[0].role = NodeRole::Leaving;
    let blocked =
        model.schedule().into_iter().filter(|planned| planned.obstacle == Some(Obstacle::NoTarget));
    assert_eq!(blocked.count(), 30);
}

#[test]
fn a_cancelled_removal_moves_nothing() {
    let mut model = Model::new(1, 6, 3, 32);
    model.nodes[5].role = NodeRole::Leaving;
    assert!(model.schedule().iter().any(|planned| planned.is_started));
    model.nodes[5].role = NodeRole::Active;
    assert_eq!(model.schedule(), []);
    assert!(model.partitions.iter().all(|partition| partition.wanted == partition.voters));
}

#[test]
fn a_pause_cancels_all_moves_except_repairs() {
    let mut model = Model::new(1, 5, 0, 32);
    model.join();
    assert!(model.schedule().iter().any(|planned| planned.is_started));
    model.holds.is_paused = true;
    assert!(model.schedule().iter().all(|planned| planned.obstacle == Some(Obstacle::Paused)));
    assert!(model.partitions.iter().all(|partition| partition.wanted == partition.voters));
    model.check_departure(0, NodeRole::Lost);
}

#[test]
fn the_failure_of_a_zone_moves_nothing() {
    let mut model = Model::new(1, 9, 3, 32);
    model
        .nodes
        .iter_mut()
        .filter(|node| node.zone == "0")
        .for_each(|node| node.down_seconds = Some(u64::MAX));
    assert_eq!(find_lost(&model.nodes, REPLACE_SECONDS), None);
    model.join();
    assert_eq!(model.settle(), 0);
}

#[test]
fn the_voters_of_the_system_partition_run_and_are_in_all_zones() {
    let mut model = Model::new(1, 6, 3, 4);
    let voters = |model: &Model, wanted: &[u64]| {
        let wanted = Vec::from_iter(wanted.iter().copied().map(NodeId));
        Vec::from_iter(plan_system(&model.nodes, &wanted, 30).iter().map(|node| node.0))
    };
    assert_eq!(voters(&model, &[1, 4, 5]), [1, 3, 5]);
    model.nodes[0].down_seconds = Some(29);
    assert_eq!(voters(&model, &[1, 3, 5]), [1, 3, 5]);
    model.nodes[0].down_seconds = Some(30);
    assert_eq!(voters(&model, &[1, 3, 5]), [3, 4, 5]);
    model.join();
    assert_eq!(voters(&model, &[3, 4, 5]), [2, 3, 4, 5, 6]);
}
