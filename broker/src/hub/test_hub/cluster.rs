//! Three nodes in one thread, with real Raft groups, actors, links and sessions.

use std::time::Duration;

use actix_rt::Arbiter;
use ironhub_cluster::ReplicaId;
use ironhub_cluster::partition::NodeConfig;
use ironhub_domain::auth::PolicySet;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::Command;

use super::network::{Faults, Wires};
use super::{Disks, PARTITIONS, POLICY_KEY, TestHub, device};
use crate::leader::dispatch::scopes;

pub use super::network::Direction;

pub struct TestCluster {
    nodes: [TestHub; 3],
    pub wires: Wires,
}

impl TestCluster {
    /// A hub with the device `d`. Node 1 leads the system partition, and node 2 all others.
    pub async fn start() -> Self {
        let wires = Wires::default();
        let nodes = [1, 2, 3].map(NodeId).map(|id| {
            let config = NodeConfig::new(id, Some((1..=3).map(NodeId).collect()));
            let hub =
                TestHub::assemble(None, &Disks::new(), Default::default(), config, wires.end(id));
            wires.add(id, &hub.node, &hub.state);
            hub
        });
        nodes.iter().for_each(join_other_nodes);
        let cluster = Self { nodes, wires };
        for partition in PartitionId::all(PARTITIONS) {
            cluster
                .move_leader(partition, if partition == PartitionId::System { 1 } else { 2 })
                .await;
        }
        let policies = Command::PutPolicies(PolicySet::defaults(|| POLICY_KEY.to_owned()));
        cluster.node(1).system().change(&policies).await.unwrap();
        cluster.node(1).create("d").await;
        cluster
    }

    pub fn node(&self, id: u64) -> &TestHub {
        &self.nodes[id as usize - 1]
    }

    /// The partition of the device `d`.
    pub fn partition(&self) -> PartitionId {
        self.node(1).state.partition_of(&device().device)
    }

    /// Returns when the node answers for the partition. The other nodes may not know it yet.
    pub async fn move_leader(&self, partition: PartitionId, to: u64) {
        while self
            .node(to)
            .state
            .links
            .leaders
            .get(partition)
            .is_none_or(|target| target.link.is_some())
        {
            for node in self
                .nodes
                .iter()
                .filter(|node| node.state.partition(partition).led_term().is_some())
            {
                node.state.partition(partition).transfer_leader(NodeId(to)).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Deletes the replicas of all device partitions on a node that does not lead them. The other two nodes remain a majority.
    pub async fn delete_replicas(&self, id: u64) {
        let hub = self.node(id);
        for partition in PartitionId::devices(PARTITIONS) {
            hub.node.destroy(partition.group(), ReplicaId::first(NodeId(id))).unwrap();
            until(|| !hub.state.partition(partition).is_complete()).await;
        }
    }

    pub fn change(&self, change: impl FnOnce(&mut Faults)) {
        self.wires.0.send_modify(change);
    }

    pub fn hold(&self, direction: Direction) {
        self.change(|faults| faults.held.extend([(direction, false)]));
    }

    pub fn release(&self, direction: Direction) {
        self.change(|faults| faults.held.retain(|held, _| *held != direction));
    }

    /// Closes all links and drops their delayed frames. The nodes open new ones.
    pub fn break_links(&self) {
        self.change(|faults| {
            faults.breaks += 1;
            faults.held.clear();
        });
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|hub| hub.node.stop());
    }
}

fn join_other_nodes(hub: &TestHub) {
    for partition in PartitionId::all(PARTITIONS) {
        let leader = hub.leader.clone();
        actix_rt::spawn(async move {
            let maintain = || async {
                if partition != PartitionId::System {
                    leader.maintain_partition(partition, Duration::MAX, Duration::MAX).await;
                }
            };
            scopes::follow(leader.state(), partition, maintain).await;
        });
    }
    actix_rt::spawn(hub.leader.clone().keep_lease());
    actix_rt::spawn(hub.state.links.clone().connect(vec![Arbiter::current(); 2]));
}

/// Waits until a condition is true.
pub async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
