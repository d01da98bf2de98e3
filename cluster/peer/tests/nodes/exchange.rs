use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use ironhub_cluster::NodeId;
use ironhub_cluster::partition::limits::MESSAGE_BYTES_MAX;
use ironhub_cluster::partition::{Defect, Defects, MessageKind, PeerMessage};

use crate::hub::{PATIENCE, TestHub, eventually};
use crate::proxy::Proxy;

#[test]
fn three_nodes_exchange_messages_of_every_kind_and_size() {
    let hub = TestHub::new();
    let nodes = [1, 2, 3].map(|node| hub.start(node));
    let kinds = [
        MessageKind::Control,
        MessageKind::Progress,
        MessageKind::Commit,
        MessageKind::Append,
        MessageKind::Snapshot,
    ];
    for from in &nodes {
        for to in &nodes {
            if from.identity.node == to.identity.node {
                continue;
            }
            from.connected_to(to.identity.node.0);
            for kind in kinds {
                let payload = Bytes::from(vec![kind as u8; 100]);
                eventually("the message arrives", || {
                    from.send(to.identity.node.0, kind, payload.clone());
                    let received = to.engine.received.lock();
                    let expected = |(node, message): &(NodeId, PeerMessage)| {
                        *node == from.identity.node
                            && message.kind == kind
                            && message.payload == payload
                    };
                    received.iter().any(expected)
                });
            }
        }
    }
    let [one, two, _] = &nodes;
    two.engine.received.lock().clear();
    let large = Bytes::from(vec![9; MESSAGE_BYTES_MAX]);
    for _ in 0..3 {
        one.send(2, MessageKind::Append, large.clone());
    }
    eventually("the largest messages arrive", || {
        two.engine.received.lock().iter().filter(|(_, message)| message.payload == large).count()
            == 3
    });
}

#[test]
fn messages_to_nodes_without_a_connection_are_reported() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    hub.admit(2, 1, nobody);
    for kind in [MessageKind::Control, MessageKind::Append, MessageKind::Snapshot] {
        assert!(!one.send(2, kind, "lost") && !one.send(3, kind, "not a member"), "{kind:?}");
    }
}

#[test]
fn a_node_that_returns_is_found_at_once() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let two = hub.start(2);
    let address = two.address();
    one.reaches(&two);
    drop(two);
    eventually("the loss is noticed", || one.engine.disconnected.lock().contains_key(&NodeId(2)));
    assert!(!one.port.peers().is_connected(NodeId(2)));
    let mut listener = None;
    eventually("the port is free again", || {
        listener = TcpListener::bind(address).ok();
        listener.is_some()
    });
    let start = Instant::now();
    let two = hub.start_on(listener.unwrap(), hub.identity(2, 1));
    one.connected_to(2);
    assert!(start.elapsed() < PATIENCE / 10, "took {:?}", start.elapsed());
    one.reaches(&two);
    two.reaches(&one);
}

#[test]
fn a_peer_that_stops_reading_costs_bounded_memory_and_is_disconnected() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let two = hub.start(2);
    let proxy = Proxy::start(two.address());
    hub.admit(2, 1, proxy.address);
    eventually("messages arrive through the proxy", || {
        one.send(2, MessageKind::Append, "hello");
        !two.engine.received.lock().is_empty()
    });
    proxy.stalled.store(true, Ordering::Relaxed);
    let payload = Bytes::from(vec![0; 1 << 20]);
    // The queue takes 64 MiB, and the sockets some more.
    let dropped = (0..200).filter(|_| !one.send(2, MessageKind::Append, payload.clone())).count();
    assert!(dropped > 100, "{dropped}");
    eventually("the hanging node is disconnected", || {
        one.engine.disconnected.lock().contains_key(&NodeId(2))
    });
    proxy.stalled.store(false, Ordering::Relaxed);
    two.engine.received.lock().clear();
    one.reaches(&two);
}

#[test]
fn small_messages_do_not_wait_behind_entries() {
    overtake_entries(Defects::default());
}

#[test]
#[should_panic(expected = "Control waits behind entries")]
fn heartbeat_behind_entries_is_noticed() {
    overtake_entries(Defects::new(Some(Defect::HeartbeatBehindEntries)));
}

/// The entries would need a minute. An order of arrival shows this without a clock.
fn overtake_entries(defects: Defects) {
    let hub = TestHub { defects, ..TestHub::new() };
    let one = hub.start(1);
    let two = hub.start(2);
    let proxy = Proxy::start(two.address());
    hub.admit(2, 1, proxy.address);
    let has_arrived = |payload: &[u8]| {
        two.engine.received.lock().iter().any(|(_, message)| message.payload == payload)
    };
    eventually("entries arrive through the proxy", || {
        one.send(2, MessageKind::Append, "hello");
        proxy.connections.load(Ordering::Relaxed) >= 3 && has_arrived(b"hello")
    });
    proxy.is_slow.store(true, Ordering::Relaxed);
    let entry = Bytes::from(vec![0; 4 << 20]);
    assert!((0..14).all(|_| one.send(2, MessageKind::Append, entry.clone())));
    assert!(one.send(2, MessageKind::Append, "last entry"));
    for kind in [MessageKind::Control, MessageKind::Progress, MessageKind::Commit] {
        assert!(one.send(2, kind, vec![kind as u8]));
        eventually("a message arrives", || has_arrived(&[kind as u8]) || has_arrived(&entry));
        assert!(has_arrived(&[kind as u8]), "{kind:?} waits behind entries");
    }
    assert!(!has_arrived(b"last entry"));
    proxy.is_slow.store(false, Ordering::Relaxed);
    eventually("the entries arrive", || has_arrived(b"last entry"));
}

#[test]
fn connections_are_opened_on_demand_and_used_in_both_directions() {
    let hub = TestHub::new();
    let nodes = [1, 2].map(|node| hub.start(node));
    let proxies = nodes.each_ref().map(|node| Proxy::start(node.address()));
    hub.admit(1, 1, proxies[0].address);
    hub.admit(2, 1, proxies[1].address);
    let count = || proxies.each_ref().map(|proxy| proxy.connections.load(Ordering::Relaxed));
    eventually("each node connects for calls", || count() == [1, 1]);
    nodes[0].reaches(&nodes[1]);
    eventually("the first node opens both connections", || count() == [1, 3]);
    nodes[1].reaches(&nodes[0]);
    eventually("the second node needs none of its own", || count() == [1, 3]);
}

#[test]
fn removed_nodes_lose_their_connections() {
    let hub = TestHub::new();
    let one = hub.start(1);
    let two = hub.start(2);
    one.reaches(&two);
    two.reaches(&one);
    // Node 2 does not learn of its removal, and keeps running.
    let own_view = TestHub { members: Default::default(), ..hub.clone() };
    own_view.admit(1, 1, one.address());
    hub.remove(2);
    eventually("the connection is closed", || {
        two.engine.disconnected.lock().contains_key(&NodeId(1))
            || !two.port.peers().is_connected(NodeId(1))
    });
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    own_view.admit(2, 1, listener.local_addr().unwrap());
    let removed = own_view.start_on(listener, hub.identity(2, 1));
    one.engine.received.lock().clear();
    std::thread::sleep(std::time::Duration::from_millis(300));
    removed.send(1, MessageKind::Control, "I am still here");
    assert!(!removed.port.peers().is_connected(NodeId(1)));
    assert!(one.engine.received.lock().is_empty());
}
