//! Nodes whose stored addresses are outdated, or lead to another hub.

use ironhub_cluster::NodeId;
use ironhub_cluster::partition::HubId;

use crate::hub::{TestHub, TestNode, eventually, listener};

/// An address at which nothing listens.
const FORMER: &str = "127.0.0.1:1";

/// Starts node 1, 2 and so on in these hubs. Each has the new addresses of all in its join list, and only there.
fn start_with_new_addresses<const N: usize>(hubs: [&TestHub; N]) -> Vec<TestNode> {
    let listeners = hubs.map(|_| listener());
    let join: Vec<_> = listeners.iter().map(|(_, address)| address.to_string()).collect();
    for (hub, node) in hubs.iter().zip(1..) {
        hub.admit(node, 1, FORMER);
    }
    let nodes = hubs.iter().zip(listeners).zip(1..);
    let nodes = nodes.map(|((hub, (listener, address)), node)| {
        hub.start_with(listener, hub.identity(node, 1), address.to_string(), join.clone())
    });
    nodes.collect()
}

#[test]
fn a_node_tells_its_new_address_when_it_connects() {
    let hub = TestHub::new();
    let one = hub.start(1);
    hub.admit(2, 1, FORMER);
    let (listener, address) = listener();
    let two = hub.start_with(listener, hub.identity(2, 1), address.to_string(), Vec::new());
    one.reaches(&two);
}

#[tokio::test]
async fn nodes_with_new_addresses_find_each_other_through_the_join_list() {
    let hub = TestHub::new();
    let nodes = start_with_new_addresses([&hub; 3]);
    for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
        nodes[from].reaches(&nodes[to]);
    }
    nodes[0].port.peers().open_stream(NodeId(2), 0).await.unwrap();
}

#[test]
fn only_the_hub_with_the_majority_of_the_join_list_has_no_conflict() {
    let old = TestHub::new();
    let with_other_keys = TestHub { id: HubId([8; 16]), ..TestHub::new() };
    let with_same_keys = TestHub { secrets: old.secrets.clone(), ..with_other_keys.clone() };
    for restored in [with_other_keys, with_same_keys] {
        let mut nodes = start_with_new_addresses([&restored, &old, &old]);
        let conflict = |node: &TestNode| node.port.peers().find_hub_conflict();
        eventually("the restored node notices the other hub", || {
            conflict(&nodes[0]).is_some_and(|text| text.contains("belongs to another hub"))
        });
        eventually("the majority agrees", || {
            nodes[1..].iter().all(|node| conflict(node).is_none())
        });
        nodes.truncate(1);
        eventually("the conflict ends with the other hub", || conflict(&nodes[0]).is_none());
    }
}
