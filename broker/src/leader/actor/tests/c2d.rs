use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::limits::C2D_QUEUE_MAX;

use crate::hub::test_hub::*;
use crate::leader::devices::notice_expiry::delete_expired;
use crate::leader::tests::run_with_hub;
use ironhub_api::session::{CloseReason, Features};

#[test]
fn messages_are_delivered_in_order_within_the_credit() {
    run_with_hub(async |hub| {
        let client = hub.connect_for_c2d(3).await;
        hub.enqueue(&["1", "2"]).await;
        assert_eq!(bodies(&client.c2d(2).await), ["1", "2"]);
        for n in 3..=C2D_QUEUE_MAX {
            hub.send_c2d(device(), &n.to_string()).await;
        }
        let full = hub.leader.devices().send_c2d(device(), message("no")).await;
        assert_eq!(full, Err(HubError::QueueFull { max: C2D_QUEUE_MAX }));
        assert_eq!(bodies(&client.c2d(1).await), ["3"]);
        assert!(client.sink.is_empty(), "the credit is 3");
        client.session.add_c2d_credit(100);
        let rest = client.c2d(C2D_QUEUE_MAX - 3).await;
        assert!(rest.iter().map(|d| d.sequence).eq(4..=C2D_QUEUE_MAX as u64));
        let view = hub.device_view().await;
        assert_eq!(view.c2d_count, C2D_QUEUE_MAX as u32, "locked messages count");
    });
}

#[test]
fn settled_messages_are_removed_and_abandoned_ones_are_delivered_again_first() {
    run(|| async {
        let hub = TestHub::with(HubSettings { c2d_deliveries_max: 2, ..Default::default() }).await;
        let client = hub.connect(device()).await;
        hub.enqueue(&["1", "2", "3"]).await;
        client.want_c2d(2);
        let first = client.c2d(2).await;
        let settle = |lock, how| client.settle(lock, how);
        assert_eq!(settle(first[1].lock, Settlement::Complete).await, Ok(()));
        assert_eq!(settle(first[1].lock, Settlement::Complete).await, Err(HubError::LockLost));
        assert_eq!(settle(LockToken([7; 16]), Settlement::Reject).await, Err(HubError::LockLost));
        assert_eq!(settle(first[0].lock, Settlement::Abandon).await, Ok(()));
        client.session.add_c2d_credit(1);
        let again = client.c2d(1).await;
        assert_eq!((again[0].sequence, again[0].delivery_count), (1, 1));
        assert_ne!(again[0].lock, first[0].lock);
        // This is the last permitted delivery.
        assert_eq!(settle(again[0].lock, Settlement::Abandon).await, Ok(()));
        client.session.add_c2d_credit(5);
        assert_eq!(bodies(&client.c2d(1).await), ["3"]);
    });
}

#[test]
fn an_abandoned_message_is_delivered_again_within_the_credit() {
    run_with_hub(async |hub| {
        let client = hub.connect_for_c2d(10).await;
        hub.send_c2d(device(), "1").await;
        for count in 0..3 {
            let delivery = client.c2d(1).await.remove(0);
            assert_eq!(delivery.delivery_count, count);
            client.session.settle_c2d(delivery.lock, Settlement::Abandon).unwrap();
        }
        let delivery = client.c2d(1).await.remove(0);
        client.session.release_c2d();
        assert_eq!(
            client.c2d(1).await[0].delivery_count,
            4,
            "the delivery count includes sent messages"
        );
        let lost = client.settle(delivery.lock, Settlement::Complete).await;
        assert_eq!(lost, Err(HubError::LockLost));
    });
}

#[test]
fn locks_are_released_when_their_session_ends_or_is_replaced() {
    run_with_hub(async |hub| {
        hub.enqueue(&["1", "2"]).await;
        let mut client = hub.connect(device()).await;
        for round in 0..4 {
            client.want_c2d(5);
            let deliveries = client.c2d(2).await;
            assert_eq!(bodies(&deliveries), ["1", "2"], "{round}");
            assert!(deliveries.iter().all(|d| d.delivery_count == round.min(1)), "{round}");
            if round % 2 == 0 {
                drop(client);
                client = hub.connect(device()).await;
            } else {
                // The new session subscribes before the old locks are released.
                let newer = hub.connect(device()).await;
                client = newer;
            }
        }
        // The locks of a pending command are released, too.
        client.want_c2d(5);
        let next = hub.connect_for_c2d(5).await;
        assert_eq!(bodies(&next.c2d(2).await), ["1", "2"]);
        // The messages are also released for HTTPS requests, but not before the session has ended.
        assert_eq!(hub.leader.devices().receive_c2d(device()).await, Ok(None));
        drop(next);
        let first = loop {
            if let Some(delivery) = hub.leader.devices().receive_c2d(device()).await.unwrap() {
                break delivery;
            }
            tokio::task::yield_now().await;
        };
        assert_eq!((bodies(std::slice::from_ref(&first))[0], first.delivery_count), ("1", 1));
    });
}

#[test]
fn unsent_messages_and_attempts_within_a_minute_do_not_count() {
    run(|| async {
        let hub = TestHub::with(HubSettings { c2d_deliveries_max: 2, ..Default::default() }).await;
        hub.send_c2d(device(), "1").await;
        for _ in 0..4 {
            let client = hub.connect_for_c2d(5).await;
            while client.sink.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        // A device on a bad line loses its connections, but not the message.
        for count in [0, 1, 1, 1] {
            let client = hub.connect_for_c2d(5).await;
            assert_eq!(client.c2d(1).await[0].delivery_count, count);
        }
    });
}

#[test]
fn a_restart_releases_the_locks_of_sessions_but_not_of_requests() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.enqueue(&["1", "2"]).await;
        let of_request = hub.leader.devices().receive_c2d(device()).await.unwrap().unwrap();
        let client = hub.connect_for_c2d(5).await;
        assert_eq!(bodies(&client.c2d(1).await), ["2"]);
        let hub = hub.restart_from(&disks).await;
        assert_eq!(hub.leader.devices().receive_c2d(device()).await.unwrap(), None, "still locked");
        let client = hub.connect_for_c2d(5).await;
        assert_eq!(bodies(&client.c2d(1).await), ["2"]);
        let settled =
            hub.leader.devices().settle_c2d(device(), of_request.lock, Settlement::Abandon).await;
        assert_eq!(settled, Ok(()));
        let again = client.c2d(1).await;
        assert_eq!((bodies(&again)[0], again[0].delivery_count), ("1", 1));
    });
}

#[test]
fn a_session_without_subscription_or_credit_locks_no_messages() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        hub.send_c2d(device(), "1").await;
        client.session.add_c2d_credit(1);
        hub.send_c2d(device(), "2").await;
        assert!(client.sink.is_empty(), "the session has not subscribed");
        client.session.clear_c2d_credit();
        client.want(C2D);
        hub.send_c2d(device(), "3").await;
        assert!(client.sink.is_empty(), "the credit was cleared");
        // No message is locked, so a request receives the first one.
        let first = hub.leader.devices().receive_c2d(device()).await.unwrap().unwrap();
        assert_eq!(bodies(&[first]), ["1"]);
        client.want(Features::default());
        assert_eq!(hub.leader.devices().purge_c2d(device()).await, Ok(3));
        assert_eq!(hub.leader.devices().receive_c2d(device()).await, Ok(None));
    });
}

#[test]
fn a_session_with_a_full_buffer_is_closed_without_losing_messages() {
    run_with_hub(async |hub| {
        let client = hub.connect(device()).await;
        client.sink.full.store(true, std::sync::atomic::Ordering::Relaxed);
        client.want_c2d(5);
        hub.send_c2d(device(), "1").await;
        assert_eq!(client.sink.wait_for_close().await, CloseReason::Slow);
        let next = hub.connect_for_c2d(5).await;
        assert_eq!(bodies(&next.c2d(1).await), ["1"]);
    });
}

#[test]
fn a_device_and_its_module_have_separate_queues() {
    run_with_hub(async |hub| {
        let of_device = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        of_device.want_c2d(5);
        of_module.want_c2d(5);
        hub.send_c2d(module(), "to the module").await;
        hub.send_c2d(device(), "to the device").await;
        let to_device = of_device.c2d(1).await;
        let to_module = of_module.c2d(1).await;
        assert_eq!(bodies(&to_device), ["to the device"]);
        assert_eq!(bodies(&to_module), ["to the module"]);
        // A lock is valid only for its own identity.
        let foreign = of_device.settle(to_module[0].lock, Settlement::Complete).await;
        assert_eq!(foreign, Err(HubError::LockLost));
        let settle = |how| hub.leader.devices().settle_c2d(device(), to_module[0].lock, how);
        assert_eq!(settle(Settlement::Reject).await, Err(HubError::LockLost));
        let id = module().module.clone().unwrap();
        assert_eq!(hub.leader.registry().module(&device().device, &id).await.unwrap().c2d_count, 1);
    });
}

#[test]
fn expired_messages_of_inactive_devices_are_removed() {
    run_with_hub(async |hub| {
        // A change of the settings is in force for the next message.
        let settings = HubSettings { c2d_ttl_seconds: 0, ..HubSettings::default() };
        hub.state.facts().settings.replace(settings);
        hub.send_c2d(device(), "1").await;
        for directory in hub.state.directories() {
            directory.passivate(Duration::ZERO);
            cluster::until(|| directory.len() == 0).await;
        }
        let sweeper = hub.maintain_partitions();
        while hub.device_view().await.c2d_count > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        sweeper.abort();
    });
}

#[test]
fn feedback_that_nobody_receives_is_deleted_after_its_time_to_live() {
    run_with_hub(async |hub| {
        let client = hub.connect_for_c2d(10).await;
        hub.send_c2d(device(), "1").await;
        client.settle(client.c2d(1).await[0].lock, Settlement::Complete).await.unwrap();
        let context = hub.state.context(&device().device);
        for (ttl_seconds, count) in [(3600, 1), (0, 0)] {
            let mut settings = HubSettings::default();
            settings.feedback.ttl_seconds = ttl_seconds;
            hub.state.facts().settings.replace(settings);
            delete_expired(&context).await.unwrap();
            let kind = ironhub_domain::notice::NoticeKind::Feedback;
            let stored = crate::partition::records::notices(&*hub.store, context.id(), kind, 0, 9);
            assert_eq!(stored.unwrap().len(), count);
        }
    });
}

#[test]
fn a_repeated_message_is_recognized_by_its_uuid() {
    run_with_hub(async |hub| {
        let send = async |id: &str, body: &str| {
            let mut message = message(body);
            message.system.message_id = Some(id.into());
            hub.leader.devices().send_c2d(device(), message).await.unwrap()
        };
        let [first, second] =
            ["2c1f9e1c-0d58-4c7e-9d2a-4f1f4fbb6d01", "2c1f9e1c-0d58-4c7e-9d2a-4f1f4fbb6d02"];
        // While it is in the queue.
        assert_eq!(send(first, "1").await, send(first, "1").await);
        let client = hub.connect_for_c2d(10).await;
        let delivered = client.c2d(1).await;
        client.settle(delivered[0].lock, Settlement::Complete).await.unwrap();
        // After its delivery.
        assert_eq!(send(first, "1").await, delivered[0].sequence);
        // Another message with this id, and one that the device refused, are no repetitions.
        let other = send(first, "other").await;
        assert_ne!(other, delivered[0].sequence);
        for settlement in [Settlement::Reject, Settlement::Complete] {
            let again = client.c2d(1).await;
            assert_eq!(bodies(&again), ["other"]);
            client.settle(again[0].lock, settlement).await.unwrap();
            send(first, "other").await;
        }
        // Other ids may occur several times.
        for (id, body) in [(second, "2"), ("restart", "3"), ("restart", "4")] {
            send(id, body).await;
        }
        assert_eq!(bodies(&client.c2d(3).await), ["2", "3", "4"]);
        assert!(client.sink.is_empty());
    });
}
