use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::configuration::rollout::RolloutState;
use ironhub_domain::configuration::{
    Configuration, ConfigurationId, ConfigurationRequest, DirectContent, StoredConfiguration,
};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::IdentityId;
use ironhub_domain::registry::{AuthenticationRequest, IfMatch, PutMode};
use ironhub_domain::version::ClusterVersion;
use serde_json::{Value, json};

use crate::hub::test_hub::*;
use crate::leader::tests::{device_named, run_with_hub};

fn id(name: &str) -> ConfigurationId {
    ConfigurationId::new(name).unwrap()
}

async fn put(hub: &TestHub, name: &str, body: Value, if_match: Option<&str>) -> Configuration {
    let request = ConfigurationRequest::parse(id(name), body.to_string().as_bytes()).unwrap();
    let if_match = if_match.map(IfMatch::parse);
    hub.leader.configurator().put_configuration(request, if_match.as_ref()).await.unwrap()
}

async fn delete(hub: &TestHub, name: &str, if_match: Option<&IfMatch>) {
    hub.leader.configurator().delete_configuration(&id(name), if_match).await.unwrap();
}

/// A configuration that sets these paths below the desired properties of devices.
fn device_content(target: &str, priority: u32, values: Value) -> Value {
    let paths = values.as_object().unwrap().iter();
    let content: serde_json::Map<String, Value> =
        paths.map(|(name, v)| (format!("properties.desired.{name}"), v.clone())).collect();
    json!({
        "targetCondition": target,
        "priority": priority,
        "content": { "deviceContent": content },
    })
}

/// The desired properties of the identity, and the status of each configuration.
async fn state(hub: &TestHub, identity: &IdentityId) -> (Value, Value) {
    let twin = hub.twin_view(identity).await.twin;
    let configurations = twin.service_view().remove("configurations").unwrap_or(json!({}));
    (twin.desired.values.into(), configurations)
}

async fn check(hub: &TestHub, identity: &IdentityId, desired: Value, statuses: &[(&str, &str)]) {
    let (found, configurations) = state(hub, identity).await;
    let statuses: serde_json::Map<String, Value> =
        statuses.iter().map(|(id, s)| ((*id).to_owned(), json!({ "status": s }))).collect();
    assert_eq!((found, configurations), (desired, Value::Object(statuses)));
}

/// Waits until a rollout has changed the desired properties to this value.
async fn becomes(hub: &TestHub, identity: &IdentityId, desired: Value) {
    while state(hub, identity).await.0 != desired {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until all configurations are rolled out or deleted.
async fn settled(hub: &TestHub) {
    let is_done = || {
        let documents = hub.leader.system_records().documents(DocumentKind::Configuration).unwrap();
        documents.iter().all(|document| {
            let stored: StoredConfiguration =
                crate::leader::system::documents::read(document).unwrap();
            stored.rolled_out
        })
    };
    while !is_done() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn a_twin_is_configured_when_it_meets_the_condition_and_reset_when_it_no_longer_does() {
    run_with_hub(async |hub| {
        hub.set_desired(device(), r#"{"own":1}"#).await;
        let body = device_content("tags.floor = 3", 1, json!({ "t": 66, "fan.speed": 2 }));
        put(&hub, "a", body, None).await;
        check(&hub, device(), json!({ "own": 1 }), &[]).await;
        let client = hub.connect_for(DESIRED).await;
        client.next_desired().await;
        hub.set_tags(device(), r#"{"floor":3}"#).await;
        check(&hub, device(), json!({"own":1,"t":66,"fan":{"speed":2}}), &[("a", "Applied")]).await;
        let notice: Value = serde_json::from_slice(&client.next_desired().await.body).unwrap();
        assert_eq!(notice, json!({ "t": 66, "fan": { "speed": 2 }, "$version": 3 }));
        hub.set_tags(device(), r#"{"floor":4}"#).await;
        check(&hub, device(), json!({ "own": 1 }), &[]).await;
    });
}

#[test]
fn changes_of_configured_properties_are_reverted() {
    run_with_hub(async |hub| {
        put(&hub, "a", device_content("*", 1, json!({ "t": 66 })), None).await;
        let version = hub.set_desired(device(), r#"{"t":1,"u":2}"#).await;
        check(&hub, device(), json!({ "t": 66, "u": 2 }), &[("a", "Applied")]).await;
        let twin = hub.twin_view(device()).await.twin;
        assert_eq!(twin.desired.version, version + 1);
        // The twin already has the configured values, so it does not change again.
        hub.set_tags(device(), r#"{"x":1}"#).await;
        assert_eq!(hub.twin_view(device()).await.twin.desired.version, version + 1);
    });
}

#[test]
fn the_highest_priority_wins_and_the_next_one_replaces_it_when_it_is_deleted() {
    run_with_hub(async |hub| {
        hub.roll_out();
        put(&hub, "low", device_content("*", 1, json!({ "t": 1, "u": 1 })), None).await;
        put(&hub, "high", device_content("*", 2, json!({ "t": 2 })), None).await;
        becomes(&hub, device(), json!({ "t": 2, "u": 1 })).await;
        put(&hub, "mute", device_content("*", 0, json!({ "t": 0 })), None).await;
        settled(&hub).await;
        let all = [("high", "Applied"), ("low", "Applied"), ("mute", "Targeted")];
        check(&hub, device(), json!({ "t": 2, "u": 1 }), &all).await;
        delete(&hub, "high", Some(&IfMatch::Any)).await;
        becomes(&hub, device(), json!({ "t": 1, "u": 1 })).await;
        // A changed configuration releases the properties that it no longer sets.
        put(&hub, "low", device_content("*", 1, json!({ "v": 1 })), Some("*")).await;
        becomes(&hub, device(), json!({ "t": 0, "v": 1 })).await;
        delete(&hub, "low", None).await;
        delete(&hub, "mute", None).await;
        becomes(&hub, device(), json!({})).await;
        settled(&hub).await;
        check(&hub, device(), json!({}), &[]).await;
        assert_eq!(hub.leader.system_records().documents(DocumentKind::Configuration).unwrap(), []);
    });
}

#[test]
fn modules_are_selected_by_their_own_twin_or_by_that_of_their_device() {
    run_with_hub(async |hub| {
        hub.roll_out();
        let own = json!({
            "targetCondition": "FROM devices.modules WHERE tags.kind = 'camera'",
            "content": { "moduleContent": { "properties.desired.fps": 5 } },
        });
        put(&hub, "own", own, None).await;
        let edge = json!({
            "targetCondition": "tags.floor = 3",
            "content": { "modulesContent": { "m": { "properties.desired.edge": true } } },
        });
        put(&hub, "edge", edge, None).await;
        hub.set_tags(module(), r#"{"kind":"camera"}"#).await;
        check(&hub, module(), json!({ "fps": 5 }), &[("own", "Applied")]).await;
        hub.set_tags(device(), r#"{"floor":3}"#).await;
        let both = [("edge", "Applied"), ("own", "Applied")];
        check(&hub, module(), json!({ "fps": 5, "edge": true }), &both).await;
        check(&hub, device(), json!({}), &[("edge", "Applied")]).await;
        delete(&hub, "edge", None).await;
        becomes(&hub, module(), json!({ "fps": 5 })).await;
        settled(&hub).await;
        check(&hub, device(), json!({}), &[]).await;
        hub.set_tags(module(), r#"{"kind":null}"#).await;
        check(&hub, module(), json!({}), &[]).await;
    });
}

#[test]
fn new_devices_are_configured_when_they_are_created() {
    run_with_hub(async |hub| {
        put(&hub, "a", device_content("STARTSWITH(deviceId, 'e')", 1, json!({ "t": 1 })), None)
            .await;
        hub.create("e").await;
        let e = device_named("e");
        check(&hub, &e, json!({ "t": 1 }), &[("a", "Applied")]).await;
        check(&hub, device(), json!({}), &[]).await;
    });
}

#[test]
fn an_interrupted_rollout_continues_after_a_restart() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d", "e"]).await;
        // No rollout runs here: the node stops before it starts.
        put(&hub, "a", device_content("*", 1, json!({ "t": 1 })), None).await;
        put(&hub, "b", device_content("*", 2, json!({ "u": 1 })), None).await;
        hub.set_tags(device(), r#"{"x":1}"#).await;
        delete(&hub, "b", None).await;
        let hub = hub.restart_from(&disks).await;
        hub.roll_out();
        settled(&hub).await;
        let e = device_named("e");
        for identity in [device(), &e] {
            check(&hub, identity, json!({ "t": 1 }), &[("a", "Applied")]).await;
        }
        let refused = hub.leader.configurator().configuration(&id("b"));
        assert_eq!(refused, Err(HubError::ConfigurationNotFound("b".into())));
    });
}

#[test]
fn a_configuration_that_exceeds_the_twin_limits_is_not_applied() {
    run_with_hub(async |hub| {
        let filler = "x".repeat(4000);
        for n in 0..7 {
            hub.set_desired(device(), &json!({ format!("f{n}"): filler }).to_string()).await;
        }
        let before = state(&hub, device()).await.0;
        put(&hub, "a", device_content("*", 1, json!({ "big1": filler, "big2": filler })), None)
            .await;
        hub.set_tags(device(), r#"{"x":1}"#).await;
        check(&hub, device(), before, &[("a", "Targeted")]).await;
    });
}

#[test]
fn metrics_count_targeted_and_applied_twins_and_query_results() {
    run_with_hub(async |hub| {
        hub.roll_out();
        hub.create("e").await;
        hub.set_tags(device(), r#"{"x":1}"#).await;
        let mut body = device_content("tags.x = 1", 1, json!({ "t": 1 }));
        body["metrics"] = json!({"queries": {
            "all": "SELECT deviceId FROM devices",
            "done": "SELECT deviceId FROM devices WHERE properties.desired.t = 1",
        }});
        let configuration = put(&hub, "a", body, None).await;
        settled(&hub).await;
        let results = hub.leader.configurator().configuration_results(&configuration).await;
        assert_eq!((results.targeted, results.applied), (Some(1), Some(1)));
        assert_eq!(results.custom, [("all".to_owned(), 2), ("done".to_owned(), 1)].into());
    });
}

#[test]
fn content_for_one_device_is_applied_once_and_creates_missing_modules_of_edge_devices() {
    run_with_hub(async |hub| {
        let content = |module: &str| {
            let content = json!({
                "deviceContent": { "properties.desired.x": 1 },
                "modulesContent": { module: { "properties.desired": { "y": { "z": 2 } } } },
            });
            DirectContent::parse(content.to_string().as_bytes()).unwrap()
        };
        let apply = |module| {
            hub.leader.configurator().apply_configuration_content(&device().device, content(module))
        };
        apply("m").await.unwrap();
        check(&hub, device(), json!({ "x": 1 }), &[]).await;
        check(&hub, module(), json!({ "y": { "z": 2 } }), &[]).await;
        let refused = apply("new").await;
        assert!(matches!(refused, Err(HubError::ModuleNotFound(_))), "{refused:?}");
        hub.update_device(|device| device.iot_edge = true).await;
        for module in ["new", "$edgeAgent"] {
            apply(module).await.unwrap();
            check(&hub, &module_of(module), json!({ "y": { "z": 2 } }), &[]).await;
        }
    });
}

#[test]
fn a_condition_on_the_connection_state_follows_each_connect_and_disconnect() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.put_module(PutMode::Create, AuthenticationRequest::Sas(keys(KEY))).await;
        put(
            &hub,
            "here",
            device_content("connectionState = 'Connected'", 1, json!({"t": 1})),
            None,
        )
        .await;
        let away = json!({
            "targetCondition": "FROM devices.modules WHERE connectionState = 'Disconnected'",
            "content": { "moduleContent": { "properties.desired.away": true } },
        });
        put(&hub, "away", away, None).await;
        for _ in 0..2 {
            let client = hub.connect_for(DESIRED).await;
            becomes(&hub, device(), json!({ "t": 1 })).await;
            // A connected device is notified. It may first receive changes that it missed.
            let notice = || async {
                serde_json::from_slice::<Value>(&client.next_desired().await.body).unwrap()
            };
            while notice().await["t"] != 1 {}
            let camera = hub.connect(module()).await;
            becomes(&hub, module(), json!({})).await;
            drop(camera);
            becomes(&hub, module(), json!({ "away": true })).await;
            drop(client);
            becomes(&hub, device(), json!({})).await;
        }
        // If the node stops, the twins of connected devices are updated at the next start.
        let _clients = (hub.connect(device()).await, hub.connect(module()).await);
        becomes(&hub, device(), json!({ "t": 1 })).await;
        becomes(&hub, module(), json!({})).await;
        let hub = hub.restart_from(&disks).await;
        hub.roll_out();
        hub.maintain_partitions();
        becomes(&hub, device(), json!({})).await;
        becomes(&hub, module(), json!({ "away": true })).await;
    });
}

#[test]
fn conditions_are_evaluated_again_after_device_activity() {
    run_with_hub(async |hub| {
        let condition =
            device_content("lastActivityTime > '2000-01-01T00:00:00Z'", 1, json!({"t": 1}));
        put(&hub, "heard", condition, None).await;
        check(&hub, device(), json!({}), &[]).await;
        drop(hub.connect(device()).await);
        becomes(&hub, device(), json!({ "t": 1 })).await;
    });
}

#[test]
fn without_a_partition_a_rollout_admits_nobody_and_still_halts() {
    lose_partition_in_first_stage(&[50, 100], 10);
}

#[test]
fn without_a_partition_the_last_stage_admits_nobody_either() {
    lose_partition_in_first_stage(&[100], 20);
}

fn lose_partition_in_first_stage(stages: &[u32], reached: u64) {
    run(|| async {
        let disks = Disks::new();
        let names = Vec::from_iter((0..20).map(|number| format!("d{number}")));
        let follow = |hub: &TestHub| {
            hub.system().adopt_version(ClusterVersion::V0_3);
            let leader = hub.leader.clone();
            actix_rt::spawn(async move { leader.configurator().follow_plans().await })
        };
        let hub = TestHub::with_devices(&disks, names.clone()).await;
        let task = follow(&hub);
        let mut body = device_content("*", 0, json!({"fw": 2}));
        body["plan"] = json!({"stages": stages, "failedWhen": "tags.failed = true"});
        put(&hub, "fw", body, None).await;
        let count = || hub.leader.configurator().configuration(&id("fw")).unwrap().applied_query();
        while hub.leader.queries().count_rows(&count()).await != Ok(reached) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        task.abort();
        let lost = hub.state.partition_of(&device_named("d0").device);
        hub.stop();

        let hub = TestHub::start_without(Some(lost), &disks, Default::default()).await;
        follow(&hub);
        let is_available = |one: &IdentityId| hub.state.partition_of(&one.device) != lost;
        for new in (0..20).map(|number| device_named(&format!("new{number}"))).filter(is_available)
        {
            hub.create(new.device.as_str()).await;
            check(&hub, &new, json!({}), &[]).await;
        }
        for old in names.iter().map(|name| device_named(name)).filter(is_available) {
            hub.set_tags(&old, r#"{"failed":true}"#).await;
        }
        let state = || hub.leader.configurator().configuration(&id("fw")).unwrap().progress().state;
        cluster::until(|| state() == RolloutState::Halted).await;
    });
}
