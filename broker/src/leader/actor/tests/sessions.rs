use std::sync::atomic::Ordering;

use ironhub_domain::HubError;
use ironhub_domain::c2d::Settlement;
use ironhub_domain::device::{FilterKind, StoredSession, Subscription};
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType, D2cMessage};

use crate::hub::test_hub::*;
use crate::leader::tests::{device_named, run_with_hub};
use ironhub_api::session::{Batch, CloseReason, SessionStart};

#[test]
fn a_newer_session_fences_the_older_one() {
    run_with_hub(async |hub| {
        let older = hub.connect(device()).await;
        let of_module = hub.connect(module()).await;
        let newer = hub.connect(device()).await;
        assert_eq!(older.sink.close_reason(), Some(CloseReason::TakenOver));
        assert_eq!(older.send_empty().await, Err(HubError::SessionFenced));
        assert_eq!(older.session.twin().unwrap().await.unwrap(), Err(HubError::SessionFenced));
        // The end of the older session affects neither the newer one nor the module.
        drop(older);
        for client in [&newer, &of_module] {
            assert_eq!(client.send_empty().await, Ok(()));
            assert_eq!(client.sink.close_reason(), None);
        }
        assert!(hub.device_view().await.connected);
        drop(newer);
        assert!(!hub.device_view().await.connected);
        let modules = hub.leader.registry().modules(&device().device).await.unwrap();
        assert!(modules[0].connected, "the module has its own presence");
    });
}

#[test]
fn an_older_session_finishes_before_the_newer_one_starts() {
    run_with_hub(async |hub| {
        hub.send_c2d(device(), "1").await;
        let older = hub.connect(device()).await;
        older.sink.finishes.store(true, Ordering::Relaxed);
        older.want_c2d(5);
        let lock = older.c2d(1).await[0].lock;
        let finishing = async {
            assert_eq!(older.sink.wait_for_close().await, CloseReason::TakenOver);
            hub.send_c2d(device(), "2").await;
            let patched = older.session.patch_reported(r#"{"n":1}"#.into(), None).unwrap();
            let settled = older.session.settle_c2d(lock, Settlement::Complete).unwrap();
            assert_eq!((patched.await.unwrap(), settled.await.unwrap()), (Ok(2), Ok(())));
            assert!(older.sink.is_empty(), "nothing new is sent to it");
            drop(older);
        };
        let (newer, ()) = tokio::join!(hub.connect(device()), finishing);
        newer.want_c2d(5);
        assert_eq!(bodies(&newer.c2d(1).await), ["2"]);
        newer.sink.finishes.store(true, Ordering::Relaxed);
        hub.frontend_router().close_sessions(None).await;
        assert_eq!(newer.send_empty().await, Ok(()), "a session can also finish at shutdown");
    });
}

#[test]
fn a_session_that_does_not_finish_is_fenced() {
    run_with_hub(async |hub| {
        let older = hub.connect(device()).await;
        older.sink.finishes.store(true, Ordering::Relaxed);
        let (first, second) = tokio::join!(hub.connect(device()), hub.connect(device()));
        assert_eq!(older.session.twin().unwrap().await.unwrap(), Err(HubError::SessionFenced));
        assert_eq!(
            first.sink.close_reason(),
            Some(CloseReason::TakenOver),
            "sessions connect in order"
        );
        assert_eq!(second.sink.close_reason(), None);
        assert!(second.session.twin().unwrap().await.unwrap().is_ok());
    });
}

#[test]
fn a_stored_session_is_resumed_until_a_clean_session_deletes_it() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        let stored = StoredSession {
            subscriptions: vec![Subscription {
                kind: FilterKind::C2d,
                filter: "devices/d/messages/devicebound/#".into(),
                qos: 1,
                identifier: 0,
            }],
            expiry_seconds: None,
        };
        let client = hub.connect_as(device(), SessionStart::Resume).await;
        assert_eq!(client.session.info().resumed, None);
        // A new connection arrives before the reply.
        let answer = client.session.store(stored.clone()).unwrap();
        let next = hub.connect_as(device(), SessionStart::Resume).await;
        assert_eq!(answer.await.unwrap(), Ok(()));
        assert_eq!(next.session.info().resumed.as_ref(), Some(&stored));
        let hub = hub.restart_from(&disks).await;
        for (start, resumed) in [
            (SessionStart::None, None),
            (SessionStart::Resume, Some(stored)),
            (SessionStart::Clean, None),
            (SessionStart::Resume, None),
        ] {
            let client = hub.connect_as(device(), start).await;
            assert_eq!(client.session.info().resumed, resumed, "{start:?}");
        }
    });
}

#[test]
fn a_stored_session_marks_messages_that_were_sent_before_also_after_a_restart() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        hub.enqueue(&["1", "2"]).await;
        let sent = async |hub: &TestHub, start, credit| {
            let client = hub.connect_as(device(), start).await;
            if start == SessionStart::Resume {
                client.session.store(StoredSession::default()).unwrap().await.unwrap().unwrap();
            }
            client.want_c2d(credit);
            let deliveries = client.c2d(credit as usize).await;
            let marks = deliveries.iter().map(|delivery| (delivery.sequence, delivery.sent_before));
            (client, marks.collect::<Vec<_>>())
        };
        let (_client, marks) = sent(&hub, SessionStart::Resume, 1).await;
        assert_eq!(marks, [(1, false)]);
        let hub = hub.restart_from(&disks).await;
        for (start, expected) in [
            (SessionStart::Resume, [(1, true), (2, false)]),
            (SessionStart::Resume, [(1, true), (2, true)]),
            (SessionStart::Clean, [(1, false), (2, false)]),
            (SessionStart::Resume, [(1, false), (2, false)]),
        ] {
            assert_eq!(sent(&hub, start, 2).await.1, expected, "{start:?}");
        }
    });
}

#[test]
fn controls_are_not_lost_when_the_mailbox_is_full() {
    run_with_hub(async |hub| {
        hub.enqueue(&["1", "2", "3"]).await;
        let client = hub.connect(device()).await;
        // Nothing else runs on this thread, so the mailbox fills up.
        let mut requests = 0;
        while client.session.twin().is_ok() {
            requests += 1;
        }
        assert!(requests > 0);
        client.want_c2d(1);
        client.session.clear_c2d_credit();
        client.session.add_c2d_credit(2);
        assert_eq!(client.session.twin().unwrap_err(), HubError::Busy);
        assert_eq!(bodies(&client.c2d(2).await), ["1", "2"]);
        client.session.add_c2d_credit(1);
        assert_eq!(bodies(&client.c2d(1).await), ["3"]);
        while client.session.twin().is_ok() {}
        client.session.set_features(DESIRED);
        drop(client.session);
        hub.set_desired(device(), r#"{"a":1}"#).await;
        while hub.device_view().await.connected {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn an_abandoned_connect_leaves_no_session() {
    run_with_hub(async |hub| {
        {
            let connecting = hub.connect(device());
            let mut connecting = std::pin::pin!(connecting);
            // Polled until the actor has the request, and then dropped.
            let waker = std::task::Waker::noop();
            let mut cx = std::task::Context::from_waker(waker);
            assert!(connecting.as_mut().poll(&mut cx).is_pending());
            tokio::task::yield_now().await;
        }
        while hub.device_view().await.connected {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn requests_and_sessions_share_the_budget_for_unfinished_telemetry() {
    run_with_hub(async |hub| {
        let auth = AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey };
        let send = || {
            hub.leader.devices().send_d2c(
                device(),
                auth,
                Batch { messages: vec![D2cMessage::default()], table_key: None },
            )
        };
        let context = hub.state.context(&device().device);
        let all = context.budget().admit(usize::MAX / 2).unwrap();
        assert_eq!(send().await, Err(HubError::Busy));
        drop(all);
        assert_eq!(send().await, Ok(()));
    });
}

#[test]
fn a_single_node_frees_telemetry_before_it_is_stored() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d"]).await;
        let client = hub.connect(device()).await;
        let body = bytes::Bytes::from(vec![1; 100]);
        disks.set_stalled(true);
        let message = D2cMessage { body: body.clone(), ..D2cMessage::default() };
        let mut stored = client.session.send_d2c(vec![message]).unwrap();
        cluster::until(|| body.is_unique()).await;
        assert!(stored.try_recv().is_err());
        disks.set_stalled(false);
        assert_eq!(stored.await.unwrap(), Ok(()));
    });
}

#[test]
fn a_congested_node_lets_only_busy_devices_wait() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::with_devices(&disks, ["d", "quiet"]).await;
        let busy = hub.connect(device()).await;
        let quiet = hub.connect(&device_named("quiet")).await;
        let large = || vec![D2cMessage { body: vec![1; 200_000].into(), ..D2cMessage::default() }];
        disks.set_stalled(true);
        let congestion = hub.state.context(&device().device).budget().admit(16 << 20).unwrap();
        // A round ends after a second, so a slow test may see a few. The mailbox has room for more.
        let mut stored: Vec<_> =
            (0..8).map_while(|_| busy.session.send_d2c(large()).ok()).collect();
        assert!((1..8).contains(&stored.len()), "{} batches", stored.len());
        stored.extend((0..8).map(|_| quiet.session.send_d2c(vec![D2cMessage::default()]).unwrap()));
        disks.set_stalled(false);
        for stored in stored {
            assert_eq!(stored.await.unwrap(), Ok(()));
        }

        let auth = AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey };
        let posts = (0..12).map(|_| {
            hub.leader.devices().send_d2c(
                device(),
                auth,
                Batch { messages: large(), table_key: None },
            )
        });
        let results = futures_util::future::join_all(posts).await;
        assert!(results.contains(&Ok(())), "requests wait for the next round");
        assert!(results.contains(&Err(HubError::Busy)), "but not forever");
        drop(congestion);
    });
}
