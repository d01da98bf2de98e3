use std::cell::RefCell;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ironhub_domain::HubError;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::version::ClusterVersion;
use serde_json::{Value, json};

use crate::hub::test_hub::*;
use crate::leader::tests::{device_named, run_with_hub};
use ironhub_api::session::{CloseReason, DeviceTwin};

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap()
}

async fn twin(client: &Client) -> DeviceTwin {
    client.session.twin().unwrap().await.unwrap().unwrap()
}

#[test]
fn a_subscribed_session_receives_changes_in_order_without_gaps() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        client.session.saw_desired(twin(&client).await.desired_version);
        client.want(DESIRED);
        for n in 0..10 {
            hub.set_desired(device(), &json!({ "n": n, "a": null }).to_string()).await;
        }
        for n in 0..10 {
            let notice = client.next_desired().await;
            assert_eq!(notice.version, 3 + n);
            assert_eq!(json(&notice.body), json!({ "n": n, "a": null, "$version": 3 + n }));
        }
        client.want(C2D);
        hub.set_desired(device(), r#"{"a":3}"#).await;
        assert!(client.sink.is_empty(), "the session has unsubscribed");
        client.want(DESIRED);
        let missed = client.next_desired().await;
        assert_eq!(json(&missed.body), json!({ "n": 9, "a": 3, "$version": 13 }));
    });
}

#[test]
fn missed_changes_are_sent_once_as_a_complete_section() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        hub.set_desired(device(), r#"{"b":2}"#).await;
        let client = hub.connect_for(DESIRED).await;
        assert_eq!(
            json(&client.next_desired().await.body),
            json!({ "a": 1, "b": 2, "$version": 3 })
        );
        // Subscribing again, in this session or a new one, does not repeat changes that were received.
        client.want(DESIRED);
        twin(&client).await;
        assert!(client.sink.is_empty());
        client.session.saw_desired(3);
        while hub.twin_view(device()).await.twin.desired_seen < 3 {
            tokio::task::yield_now().await;
        }
        let hub = hub.restart_from(&disks).await;
        let client = hub.connect_for(DESIRED).await;
        twin(&client).await;
        assert!(client.sink.is_empty());
        drop(client);
        // Properties that the device has read count as received.
        hub.set_desired(device(), r#"{"c":3}"#).await;
        let client = hub.connect(device()).await;
        assert_eq!(twin(&client).await.desired_version, 4);
        client.session.saw_desired(4);
        client.want(DESIRED);
        hub.set_desired(device(), r#"{"c":4}"#).await;
        assert_eq!(client.next_desired().await.version, 5);
    });
}

#[test]
fn unconfirmed_changes_are_sent_again_in_the_next_session() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(DESIRED).await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        hub.set_desired(device(), r#"{"b":2}"#).await;
        client.session.saw_desired(client.next_desired().await.version);
        assert_eq!(client.next_desired().await.version, 3);
        twin(&client).await;
        // The connection ends before the second change arrives. It is unknown whether the twin response arrived.
        drop(client);
        let client = hub.connect_for(DESIRED).await;
        assert_eq!(
            json(&client.next_desired().await.body),
            json!({ "a": 1, "b": 2, "$version": 3 })
        );
        // Confirmations of a closed session are ignored, and so are versions that do not exist yet.
        let newer = hub.connect(device()).await;
        client.session.saw_desired(3);
        newer.want(DESIRED);
        assert_eq!(newer.next_desired().await.version, 3);
        newer.session.saw_desired(99);
        drop(newer);
        let client = hub.connect_for(DESIRED).await;
        hub.set_desired(device(), r#"{"c":3}"#).await;
        assert_eq!(json(&client.next_desired().await.body), json!({ "c": 3, "$version": 4 }));
    });
}

#[test]
fn after_three_unconfirmed_sessions_missed_changes_pause_until_the_next_change() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.system().adopt_version(ClusterVersion::V0_3);
        hub.set_desired(device(), r#"{"a":1,"b":2,"c":{"d":3,"e":4}}"#).await;
        for _ in 0..3 {
            assert_eq!(hub.connect_for(DESIRED).await.next_desired().await.version, 2);
        }
        while hub.twin_view(device()).await.twin.unconfirmed.is_none_or(|it| it.sessions < 3) {
            tokio::task::yield_now().await;
        }
        let hub = hub.restart_from(&disks).await;
        let client = hub.connect_for(DESIRED).await;
        twin(&client).await;
        assert!(client.sink.is_empty());
        hub.set_desired(device(), r#"{"b":null,"c":{"d":null}}"#).await;
        let all = json!({ "a": 1, "b": null, "c": { "d": null, "e": 4 }, "$version": 3 });
        assert_eq!(json(&client.next_desired().await.body), all);
        hub.set_desired(device(), r#"{"f":5}"#).await;
        assert_eq!(json(&client.next_desired().await.body), json!({ "f": 5, "$version": 4 }));
    });
}

#[test]
fn a_proven_read_of_the_twin_ends_the_pause_without_a_repetition() {
    run_with_hub(async |hub| {
        hub.set_desired(device(), r#"{"a":1}"#).await;
        let client = hub.connect_for(DESIRED).await;
        client.session.left_after_desired(client.next_desired().await.version);
        drop(client);
        let client = hub.connect_for(DESIRED).await;
        client.session.saw_desired(twin(&client).await.desired_version);
        hub.set_desired(device(), r#"{"b":2}"#).await;
        assert_eq!(json(&client.next_desired().await.body), json!({ "b": 2, "$version": 3 }));
        twin(&client).await;
        assert!(client.sink.is_empty());
    });
}

#[test]
fn the_operator_can_disable_notifications_about_missed_changes() {
    run(|| async {
        let hub =
            TestHub::with(HubSettings { notify_at_reconnect: false, ..Default::default() }).await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        let client = hub.connect_for(DESIRED).await;
        hub.set_desired(device(), r#"{"b":1}"#).await;
        let notice = client.next_desired().await;
        assert_eq!(json(&notice.body), json!({ "b": 1, "$version": 3 }));
    });
}

#[test]
fn requests_of_a_session_keep_their_order() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        let patch = |n: u64, version| {
            let patch = Bytes::from(json!({ "n": n }).to_string());
            client.session.patch_reported(patch, version).unwrap()
        };
        // All requests are sent before the first reply is awaited.
        let answers =
            (patch(1, None), client.session.twin().unwrap(), patch(2, Some(2)), patch(3, Some(2)));
        let last = client.session.twin().unwrap();
        assert_eq!(answers.0.await.unwrap(), Ok(2));
        let seen = answers.1.await.unwrap().unwrap();
        let expected = json!({"desired":{"$version":1},"reported":{"n":1,"$version":2}});
        assert_eq!(json(&seen.body), expected);
        assert_eq!(answers.2.await.unwrap(), Ok(3));
        let stale = HubError::PreconditionFailed { current: "3".into() };
        assert_eq!(answers.3.await.unwrap(), Err(stale));
        assert_eq!(json(&last.await.unwrap().unwrap().body)["reported"]["n"], 2);
        for bad in ["", "[]", "7", "{", r#"{"a.b":1}"#] {
            let answer = client.session.patch_reported(Bytes::from(bad), None).unwrap();
            let refused = answer.await.unwrap().unwrap_err();
            assert!(matches!(refused, HubError::InvalidArgument(_)), "{bad}: {refused}");
        }
        let view = hub.twin_view(device()).await;
        assert_eq!((view.twin.reported.version, view.device.connected), (3, true));
    });
}

#[test]
fn a_device_and_its_module_have_separate_twins() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        of_device.want(DESIRED);
        of_module.want(DESIRED);
        hub.set_desired(module(), r#"{"of":"module"}"#).await;
        assert_eq!(json(&of_module.next_desired().await.body)["of"], "module");
        assert!(of_device.sink.is_empty());
        drop(of_module);
        let view = hub.twin_view(module()).await;
        assert!(!view.device.connected && view.module.is_some());
        assert!(hub.twin_view(device()).await.device.connected);
    });
}

#[test]
fn a_slow_session_is_closed_and_receives_all_changes_when_it_reconnects() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(DESIRED).await;
        hub.set_desired(device(), r#"{"a":1}"#).await;
        client.next_desired().await;
        client.sink.full.store(true, std::sync::atomic::Ordering::Relaxed);
        hub.set_desired(device(), r#"{"b":1}"#).await;
        assert_eq!(client.sink.wait_for_close().await, CloseReason::Slow);
        let next = hub.connect_for(DESIRED).await;
        assert_eq!(json(&next.next_desired().await.body), json!({ "a": 1, "b": 1, "$version": 3 }));
    });
}

#[test]
fn large_patches_take_turns_and_let_a_small_one_pass() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::start(&disks, Default::default()).await;
        let mut clients = Vec::new();
        for name in (0..200).map(|number| format!("d{number}")) {
            hub.create(&name).await;
            clients.push(hub.connect(&device_named(&name)).await);
        }
        let small = clients.pop().unwrap();
        let large: serde_json::Map<_, _> =
            (0..5).map(|number| (format!("p{number}"), "x".repeat(4000).into())).collect();
        let large = Bytes::from(Value::Object(large).to_string());
        let order = &RefCell::new(Vec::new());
        let patch = |client: &Client, patch: Bytes| {
            let bytes = patch.len();
            let version = client.session.patch_reported(patch, None).unwrap();
            async move {
                assert_eq!(version.await.unwrap(), Ok(2));
                order.borrow_mut().push(bytes);
            }
        };
        disks.set_stalled(true);
        let patches: FuturesUnordered<_> =
            clients.iter().map(|client| patch(client, large.clone())).collect();
        patches.push(patch(&small, Bytes::from_static(b"{}")));
        tokio::time::sleep(Duration::from_millis(200)).await;
        disks.set_stalled(false);
        patches.count().await;
        let place = order.borrow().iter().position(|bytes| *bytes == 2).unwrap();
        assert!(place < 100, "{place} large patches came first");
    });
}
