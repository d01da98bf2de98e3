use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::device::Presence;
use ironhub_domain::partition::Command;
use ironhub_domain::registry::IfMatch;

use crate::hub::test_hub::*;
use crate::leader::context::PresenceUpdate;
use crate::leader::devices::presence::{flush_activities, store_deferred};
use crate::leader::tests::run_with_hub;
use crate::partition::{commands, records};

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

#[test]
fn a_refused_update_is_stored_later_unless_a_newer_one_has_followed() {
    run_with_hub(async |hub| {
        let _client = hub.connect(device()).await;
        let current = presence(&hub, true, 1).await;
        let directory = hub.state.directory(&device().device);
        let changed = Presence { model_id: Some("retried".into()), ..current.clone() };
        let command = commands::encode(&Command::UpdatePresence {
            identity: device().clone(),
            presence: changed.clone(),
        });
        for (sequence, expected) in [(current.sequence - 1, &current), (current.sequence, &changed)]
        {
            for sequence in [sequence, 1] {
                let update = PresenceUpdate {
                    identity: device().clone(),
                    presence: Presence { sequence, ..changed.clone() },
                    command: command.clone(),
                    unsaved: None,
                };
                directory.context().deferred_presences().insert(update);
            }
            store_deferred(&directory).await;
            assert_eq!(&presence(&hub, true, 1).await, expected);
        }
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
