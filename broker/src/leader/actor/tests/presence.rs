use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::OptionFuture;
use ironhub_api::session::{Batch, SessionStart};
use ironhub_domain::HubError;
use ironhub_domain::device::Presence;
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType, Event};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::routing::Routing;
use ironhub_domain::version::ClusterVersion;
use serde_json::{Value, json};

use crate::hub::test_hub::cluster::{TestCluster, until};
use crate::hub::test_hub::*;
use crate::leader::devices::presence::{flush_activities, store_deferred};
use crate::leader::tests::{device_named, run_with_hub};
use crate::partition::records;

/// Waits until the record has this connection state and at least this sequence number. The actor has the state
/// immediately.
async fn presence(hub: &TestHub, connected: bool, above: u64) -> Presence {
    let live = hub.device_view().await.connected;
    assert_eq!(live, connected);
    let context = hub.state.context(&device().device);
    loop {
        let record = context.presence(device()).unwrap();
        if record.connected == connected && record.sequence >= above {
            return record;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn each_connect_and_disconnect_is_stored_in_order() {
    run_with_hub(async |hub| {
        assert_eq!(presence(&hub, false, 0).await.sequence, 0);
        let client = hub.connect(device()).await;
        let up = presence(&hub, true, 1).await;
        assert!(up.last_activity.0 > 0);
        let newer = hub.connect(device()).await;
        drop(client);
        // A takeover consists of a disconnect and a connect.
        let taken_over = presence(&hub, true, up.sequence + 2).await;
        drop(newer);
        let down = presence(&hub, false, taken_over.sequence + 1).await;
        let counts = |hub: &TestHub| {
            let context = hub.state.context(&device().device);
            records::counts(context.store(), context.id()).unwrap()
        };
        assert_eq!(counts(&hub).connected, 0);
        hub.leader.registry().delete_identity(&device().device, Some(IfMatch::Any)).await.unwrap();
        hub.create("d").await;
        let view = hub.device_view().await;
        assert_eq!((view.last_activity.0, view.connection_updated.0), (0, 0));
        let _again = hub.connect(device()).await;
        // The sequence number continues after the device was created again.
        presence(&hub, true, down.sequence + 1).await;
    });
}

#[test]
fn after_a_crash_all_devices_are_disconnected() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        let client = hub.connect(device()).await;
        assert_eq!(client.send_empty().await, Ok(()));
        let before = presence(&hub, true, 1).await;
        // The session ends after the node has stopped.
        let router = hub.leader.clone();
        hub.stop();
        drop(client);
        assert_eq!(
            router.devices().send_c2d(device(), message("1")).await,
            Err(HubError::ShuttingDown)
        );

        let hub = TestHub::start(&disks, Default::default()).await;
        hub.maintain_partitions();
        let after = presence(&hub, false, before.sequence + 1).await;
        assert_eq!(after.last_activity, before.last_activity, "the last activity is kept");
    });
}

#[test]
fn a_flush_stores_the_last_activity_of_a_connected_device() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        let before = presence(&hub, true, 1).await;
        tokio::time::sleep(Duration::from_millis(3)).await;
        assert_eq!(client.send_empty().await, Ok(()));
        let last_activity = hub.device_view().await.last_activity;
        assert!(last_activity > before.last_activity);
        let directory = hub.state.directory(&device().device);
        flush_activities(&directory).await;
        assert_eq!(presence(&hub, true, 1).await, Presence { last_activity, ..before });
        assert_eq!(directory.context().recent_activity().list(), []);
    });
}

async fn route_connection_events(hub: &TestHub) {
    let route = json!({
        "name": "state", "source": "DeviceConnectionStateEvents", "condition": "true", "endpointNames": ["events"],
        "isEnabled": true,
    });
    let routing = Routing::from_json(&json!({ "routes": [route] })).unwrap();
    let leader = hub.leader.clone().as_system_leader().unwrap();
    leader.system_records().put_routing(routing, None).await.unwrap();
}

/// The reasons of at least `count` events, in the order of their sequence numbers.
async fn reasons(hub: &TestHub, count: usize) -> Vec<String> {
    let events = hub.events(count).await;
    let parse = |event: &Event| serde_json::from_slice(&event.message.body);
    let mut bodies = Vec::<Value>::from_iter(events.iter().map(|event| parse(event).unwrap()));
    bodies.sort_by_key(|body| body["sequenceNumber"].to_string());
    bodies.iter().map(|body| body["reason"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_refused_disconnect_keeps_its_event_after_the_next_connect_or_a_deletion() {
    run_with_hub(async |hub| {
        route_connection_events(&hub).await;
        let directory = hub.state.directory(&device().device);
        let deferred = directory.context().deferred_presences();
        let _turns = Vec::from_iter(std::iter::from_fn(|| deferred.take_turn()));
        // The engine refuses a proposal on its own thread, so later ones can have passed by then.
        let mut refused = Vec::new();
        for _ in 0..2 {
            drop(hub.connect(device()).await);
            hub.device_view().await;
            refused.extend(deferred.take(device()));
        }
        let client = hub.connect(device()).await;
        let up = presence(&hub, true, refused[1].presence.sequence).await;
        refused.into_iter().rev().for_each(|update| deferred.insert(update));
        store_deferred(&directory).await;
        assert_eq!(directory.context().presence(device()), Ok(up));
        let expected = ["connected", "closed"].repeat(3);
        assert_eq!(reasons(&hub, 0).await, expected[..5]);

        drop(client);
        hub.device_view().await;
        let refused = deferred.take(device());
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        refused.into_iter().for_each(|update| deferred.insert(update));
        store_deferred(&directory).await;
        assert_eq!(reasons(&hub, 0).await, expected);
    });
}

#[test]
fn a_device_with_many_waiting_events_cannot_add_more() {
    run_with_hub(async |hub| {
        route_connection_events(&hub).await;
        let directory = hub.state.directory(&device().device);
        let deferred = directory.context().deferred_presences();
        let _turns = Vec::from_iter(std::iter::from_fn(|| deferred.take_turn()));
        let mut refused = Vec::new();
        for _ in 0..16 {
            drop(hub.connect(device()).await);
            hub.device_view().await;
            refused.extend(deferred.take(device()));
        }
        refused.into_iter().for_each(|update| deferred.insert(update));
        let login = hub.try_connect(device(), SessionStart::None).await;
        assert_eq!(login.err(), Some(HubError::Busy));
        store_deferred(&directory).await;
        hub.connect(device()).await;
    });
}

#[test]
fn disconnects_that_wait_at_a_former_leader_keep_their_reason() {
    const DEVICES: usize = 300;
    run(|| async {
        let cluster = TestCluster::start().await;
        (1..=3).for_each(|id| cluster.node(id).system().adopt_version(ClusterVersion::V0_3));
        route_connection_events(cluster.node(1)).await;
        let (former, partition) = (cluster.node(2), cluster.partition());
        let identities = (0..).map(|number| device_named(&format!("d{number}")));
        let identities =
            identities.filter(|one| former.state.partition_of(&one.device) == partition);
        let (mut clients, mut nodes) = (Vec::new(), BTreeMap::new());
        for (node, identity) in (1..=3).cycle().zip(identities.take(DEVICES)) {
            former.create(identity.device.as_str()).await;
            clients.push(cluster.node(node).connect(&identity).await);
            nodes.insert(identity, node);
        }
        let directory = former.state.directory(&device().device);
        let deferred = directory.context().deferred_presences();
        let _turns = Vec::from_iter(std::iter::from_fn(|| deferred.take_turn()));
        drop(clients);
        // The leader stores the waiting ones once a second.
        let is_stored = || records::counts(&*former.store, partition).unwrap().connected == 0;
        until(|| deferred.list().len() == DEVICES || is_stored()).await;
        let last = deferred.list().pop();
        cluster.move_leader(partition, 3).await;
        // Its login must not overtake the report of its node.
        let again = last.as_ref().map(|last| cluster.node(nodes[last]).connect(last));
        let again = OptionFuture::from(again).await;
        let mut reasons = reasons(cluster.node(3), 2 * DEVICES + again.iter().len()).await;
        reasons.retain(|reason| reason != "connected");
        assert_eq!(reasons, ["closed"; DEVICES]);
    });
}

#[test]
fn an_actor_stays_until_its_disconnect_is_stored() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        route_connection_events(&hub).await;
        let client = hub.connect(device()).await;
        presence(&hub, true, 1).await;
        let directory = hub.state.directory(&device().device);
        disks.set_stalled(true);
        drop(client);
        directory.passivate(Duration::ZERO);
        directory.clone().release(&device().device).await;
        // Another actor would take the record for that of a lost session.
        directory.handle(&device().device).unwrap().view().await.unwrap();
        disks.set_stalled(false);
        hub.set_tags(device(), r#"{"a":1}"#).await;
        assert_eq!(reasons(&hub, 2).await, ["connected", "closed"]);
    });
}

#[test]
fn an_actor_stays_until_its_timer_has_stored_the_last_activity() {
    run_with_hub(async |hub| {
        let id = &device().device;
        let directory = hub.state.directory(id);
        let auth = AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey };
        let batch = Batch { messages: vec![Default::default()], table_key: None };
        directory.handle(id).unwrap().store_d2c(None, auth, batch).await.unwrap();
        while directory.active(id).is_some() {
            directory.clone().release(id).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(directory.context().presence(device()).unwrap().last_activity.0 > 0);
    });
}

#[test]
fn a_disconnect_without_a_turn_is_visible_at_once_and_stored_later() {
    run_with_hub(async |hub| {
        let directory = hub.state.directory(&device().device);
        let deferred = directory.context().deferred_presences();
        let _turns = Vec::from_iter(std::iter::from_fn(|| deferred.take_turn()));
        let mut sequence = 0;
        for _ in 0..2 {
            let client = hub.connect(device()).await;
            assert_eq!(deferred.list(), [], "a connect follows the disconnect before it");
            let up = presence(&hub, true, sequence + 1).await;
            drop(client);
            assert!(!hub.device_view().await.connected);
            assert_eq!(directory.context().presence(device()), Ok(up));
            sequence = deferred.presence(device()).unwrap().sequence;
        }
        store_deferred(&directory).await;
        assert_eq!(presence(&hub, false, 1).await.sequence, sequence);
    });
}
