use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use ironhub_cluster::storage::Area;
use ironhub_domain::HubError;
use ironhub_domain::limits::METHODS_IN_FLIGHT_MAX;
use ironhub_domain::method::{MethodAnswer, MethodCall};

use crate::hub::test_hub::*;
use crate::leader::actor::Invocation;
use crate::leader::tests::run_with_hub;
use ironhub_api::session::{CloseReason, Features};

/// Runs a call until its timeout: the clock jumps ahead as soon as all tasks are idle.
async fn with_fast_clock<T>(call: impl Future<Output = T>) -> T {
    tokio::time::pause();
    let result = call.await;
    tokio::time::resume();
    result
}

fn call(name: &str, connect: u64, response: u64) -> MethodCall {
    MethodCall {
        name: name.into(),
        payload: Bytes::from_static(b"null"),
        response_timeout: Duration::from_secs(response),
        connect_timeout: Duration::from_secs(connect),
    }
}

fn answer(status: i32) -> MethodAnswer {
    MethodAnswer { status, payload: Bytes::from_static(b"{}") }
}

#[test]
fn a_call_is_not_sent_after_a_pause_that_outlasts_its_caller() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        let handle = hub.state.directory(&device().device).handle(&device().device).unwrap();
        let received = Instant::now() - Duration::from_secs(10);
        let late = Invocation { call: call("late", 0, 5), id: 1, first_attempt: None, received };
        let result = handle.invoke_method(None, late).await;
        assert!(matches!(result, Err(HubError::MethodTimeout { .. })), "{result:?}");
        tokio::select! {
            result = hub.leader.invoke_method(device(), call("next", 0, 30)) => panic!("{result:?}"),
            request = client.method() => assert_eq!(request.name, "next"),
        }
    });
}

#[test]
fn each_response_reaches_its_caller() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        let calls = (0..50).map(|n| {
            let name = format!("m{n}");
            let hub = &hub;
            async move { (n, hub.leader.invoke_method(device(), call(&name, 0, 30)).await) }
        });
        let answers = async {
            let mut requests = Vec::new();
            for _ in 0..50 {
                requests.push(client.method().await);
            }
            for request in requests.iter().rev() {
                let status = request.name[1..].parse().unwrap();
                client.session.answer_method(request.id, answer(status));
                // A duplicate response, and one for an unknown call.
                client.session.answer_method(request.id, answer(-1));
                client.session.answer_method(request.id + 1000, answer(-1));
            }
        };
        let (results, ()) = tokio::join!(join_all(calls), answers);
        for (n, result) in results {
            assert_eq!(result, Ok(answer(n)));
        }
    });
}

#[test]
fn a_single_node_still_leads_while_its_engine_hangs() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        // A scan locks the store of the tests against writes, so the engine hangs at its next entry.
        let (locked, is_locked) = std::sync::mpsc::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let store = hub.store.clone();
        let scan = std::thread::spawn(move || {
            store.scan(Area::Records, &[], &[0xff], &mut |_, _| {
                locked.send(()).unwrap();
                let _ = released.recv();
                ControlFlow::Break(())
            })
        });
        is_locked.recv().unwrap();

        let during_the_hang = async {
            while hub.engine_is_ticking() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            assert!(hub.leader.leads_system());
            let invoke = async {
                assert_eq!(
                    hub.leader.invoke_method(device(), call("m", 0, 30)).await,
                    Ok(answer(200))
                );
            };
            let respond =
                async { client.session.answer_method(client.method().await.id, answer(200)) };
            tokio::join!(invoke, respond);
            drop(release);
        };
        tokio::join!(hub.create("another"), during_the_hang);
        scan.join().unwrap().unwrap();
    });
}

#[test]
fn a_call_to_an_offline_device_fails_immediately_or_after_the_connect_timeout() {
    run_with_hub(async |hub| {
        let invoke = |connect| hub.leader.invoke_method(device(), call("m", connect, 5));
        let offline = |waited_seconds| Err(HubError::NotOnline { waited_seconds });
        assert_eq!(invoke(0).await, offline(0));
        // The device must also have subscribed to methods.
        let client = hub.connect_for(Features { c2d: true, desired: true, methods: false }).await;
        assert_eq!(invoke(0).await, offline(0));
        assert_eq!(with_fast_clock(invoke(30)).await, offline(30));
        let unknown = module_of("nobody");
        let refused = hub.leader.invoke_method(&unknown, call("m", 0, 5)).await.unwrap_err();
        assert!(matches!(refused, HubError::ModuleNotFound(_)), "{refused}");
        client.want(METHODS);
        client.session.twin().unwrap().await.unwrap().unwrap();
        assert!(client.sink.is_empty(), "an abandoned call is not sent later");
    });
}

#[test]
fn a_call_waits_until_its_device_is_online() {
    run_with_hub(async |hub| {
        let invoked = hub.leader.invoke_method(device(), call("m", 300, 30));
        let device = async {
            let client = hub.connect_for(METHODS).await;
            let request = client.method().await;
            client.session.answer_method(request.id, answer(7));
            client
        };
        let (result, _client) = tokio::join!(invoked, device);
        assert_eq!(result, Ok(answer(7)));
    });
}

#[test]
fn pending_calls_fail_when_the_device_disconnects() {
    run_with_hub(async |hub| {
        for take_over in [false, true] {
            let client = hub.connect_for(METHODS).await;
            let invoked = hub.leader.invoke_method(device(), call("m", 0, 300));
            let leave = async {
                client.method().await;
                if take_over {
                    Some(hub.connect(device()).await)
                } else {
                    drop(client.session);
                    None
                }
            };
            let (result, newer) = tokio::join!(invoked, leave);
            assert_eq!(result, Err(HubError::DeviceDisconnected));
            assert!(
                newer.is_none_or(|newer| newer.sink.is_empty()),
                "the call is sent at most once"
            );
        }
    });
}

#[test]
fn a_late_response_is_ignored() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        let slow = hub.leader.invoke_method(device(), call("slow", 0, 5));
        let timed_out = Err(HubError::MethodTimeout { waited_seconds: 5 });
        assert_eq!(with_fast_clock(slow).await, timed_out);
        let slow = client.method().await;
        let invoked = hub.leader.invoke_method(device(), call("next", 0, 30));
        let answered = async {
            let next = client.method().await;
            assert_ne!(next.id, slow.id);
            client.session.answer_method(slow.id, answer(1));
            client.session.answer_method(next.id, answer(2));
        };
        let (result, ()) = tokio::join!(invoked, answered);
        assert_eq!(result, Ok(answer(2)));
    });
}

#[test]
fn pending_calls_are_bounded_and_abandoned_ones_do_not_count() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        {
            let open = (0..METHODS_IN_FLIGHT_MAX)
                .map(|_| hub.leader.invoke_method(device(), call("m", 0, 300)));
            let one_more = async {
                for _ in 0..METHODS_IN_FLIGHT_MAX {
                    client.method().await;
                }
                hub.leader.invoke_method(device(), call("m", 0, 300)).await
            };
            tokio::select! {
                _ = join_all(open) => panic!("no response was sent"),
                refused = one_more => {
                    let max = METHODS_IN_FLIGHT_MAX;
                    assert_eq!(refused, Err(HubError::TooManyMethods { max }));
                }
            }
        }
        let invoked = hub.leader.invoke_method(device(), call("m", 0, 30));
        let answered = async {
            let request = client.method().await;
            client.session.answer_method(request.id, answer(1));
        };
        assert_eq!(tokio::join!(invoked, answered).0, Ok(answer(1)));
    });
}

#[test]
fn waiting_calls_fail_when_the_device_is_deleted() {
    run_with_hub(async |hub| {
        let waiting = hub.leader.invoke_method(device(), call("m", 300, 5));
        let of_module = hub.leader.invoke_method(module(), call("m", 300, 5));
        let delete = async {
            tokio::task::yield_now().await;
            hub.leader.registry().delete_identity(&device().device, None).await
        };
        let (one, two, deleted) = tokio::join!(waiting, of_module, delete);
        assert_eq!(deleted, Ok(()));
        let gone = Err(HubError::DeviceNotFound("d".into()));
        assert_eq!((one, two), (gone.clone(), gone));
    });
}

#[test]
fn if_a_session_is_full_one_waiting_call_fails_and_the_others_continue_to_wait() {
    run_with_hub(async |hub| {
        let waiting = (0..3).map(|n| {
            let hub = &hub;
            let name = format!("m{n}");
            async move { hub.leader.invoke_method(device(), call(&name, 300, 30)).await }
        });
        let devices = async {
            tokio::task::yield_now().await;
            let full = hub.connect(device()).await;
            full.sink.full.store(true, std::sync::atomic::Ordering::Relaxed);
            full.want(METHODS);
            assert_eq!(full.sink.wait_for_close().await, CloseReason::Slow);
            let client = hub.connect_for(METHODS).await;
            for name in ["m1", "m2"] {
                let request = client.method().await;
                assert_eq!(request.name, name);
                client.session.answer_method(request.id, answer(7));
            }
            client
        };
        let (results, _client) = tokio::join!(join_all(waiting), devices);
        assert_eq!(results, [Err(HubError::DeviceDisconnected), Ok(answer(7)), Ok(answer(7))]);
    });
}

#[test]
fn a_session_that_cannot_accept_a_call_is_closed() {
    run_with_hub(async |hub| {
        let client = hub.connect_for(METHODS).await;
        client.sink.full.store(true, std::sync::atomic::Ordering::Relaxed);
        let result = hub.leader.invoke_method(device(), call("m", 0, 30)).await;
        assert_eq!(result, Err(HubError::DeviceDisconnected));
        assert_eq!(client.sink.close_reason(), Some(CloseReason::Slow));
    });
}
