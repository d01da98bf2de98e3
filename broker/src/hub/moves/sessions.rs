//! A session on node 1 whose device moves from node 2 to node 3.

use std::time::Duration;

use bytes::Bytes;
use ironhub_api::session::{CloseReason, SessionStart};
use ironhub_domain::HubError;
use ironhub_domain::c2d::Settlement;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_domain::registry::AuthenticationRequest;

use super::{check, expect_end};
use crate::defects::Defect;
use crate::hub::test_hub::cluster::{Direction, TestCluster, until};
use crate::hub::test_hub::{Client, DESIRED, METHODS, OTHER_KEY, bodies, device, keys};

const FROM_FORMER: Direction = Direction::Replies(2, 1);
const TO_NEXT: Direction = Direction::Requests(1, 3);

/// Returns when the leader has processed everything that the session has sent, and the session has the results.
async fn settle_down(client: &Client) {
    client.session.twin().unwrap().await.unwrap().unwrap();
}

async fn connect(cluster: &TestCluster, subscribe: impl FnOnce(&Client)) -> Client {
    let client = cluster.node(1).connect(device()).await;
    subscribe(&client);
    settle_down(&client).await;
    client
}

fn reboot() -> MethodCall {
    MethodCall {
        name: "reboot".into(),
        payload: Bytes::from_static(b"null"),
        response_timeout: Duration::from_secs(300),
        connect_timeout: Duration::ZERO,
    }
}

/// Moves the leader, and keeps the request to resume from it.
async fn move_without_resume(cluster: &TestCluster) {
    cluster.hold(TO_NEXT);
    cluster.move_leader(cluster.partition(), 3).await;
    cluster.wires.wait_for_traffic(TO_NEXT).await;
}

#[test]
fn a_patch_whose_reply_is_lost_is_applied_once() {
    check(&[(Defect::PatchAppliedTwice, "applied twice")], async |cluster| {
        let client = connect(cluster, |_| {}).await;
        let patch =
            || client.session.patch_reported(Bytes::from_static(br#"{"a":1}"#), None).unwrap();
        let before = patch().await.unwrap().unwrap();
        cluster.hold(FROM_FORMER);
        let version = patch();
        cluster.wires.wait_for_traffic(FROM_FORMER).await;
        cluster.move_leader(cluster.partition(), 3).await;
        assert_eq!(version.await.unwrap(), Ok(before + 1), "the patch was applied twice");
        assert_eq!(patch().await.unwrap(), Ok(before + 2));
    });
}

#[test]
fn locks_and_credit_move_with_the_session() {
    check(
        &[(Defect::HeldLockReleased, "sent again"), (Defect::CreditDoubled, "no credit")],
        async |cluster| {
            let client = connect(cluster, |client| client.want_c2d(2)).await;
            cluster.node(3).send_c2d(device(), "1").await;
            let first = client.c2d(1).await;
            cluster.move_leader(cluster.partition(), 3).await;
            cluster.node(3).send_c2d(device(), "2").await;
            assert_eq!(bodies(&client.c2d(1).await), ["2"], "the held message was sent again");
            cluster.node(3).send_c2d(device(), "3").await;
            let settled = client.session.settle_c2d(first[0].lock, Settlement::Complete).unwrap();
            assert_eq!(settled.await.unwrap(), Ok(()));
            settle_down(&client).await;
            assert!(client.sink.is_empty(), "there is no credit for a third message");
        },
    );
}

#[test]
fn a_message_that_is_lost_in_a_link_is_delivered_again() {
    check(&[(Defect::UnlistedLockKept, "stays locked")], async |cluster| {
        let client = connect(cluster, |client| client.want_c2d(5)).await;
        cluster.hold(FROM_FORMER);
        cluster.node(2).send_c2d(device(), "1").await;
        cluster.wires.wait_for_traffic(FROM_FORMER).await;
        cluster.break_links();
        let deliveries = expect_end("the message stays locked", client.c2d(1)).await;
        assert_eq!(bodies(&deliveries), ["1"]);
    });
}

#[test]
fn a_late_message_of_the_former_leader_is_not_delivered_twice() {
    check(&[(Defect::OldAttachmentAccepted, "sent twice")], async |cluster| {
        let client = connect(cluster, |client| client.want_c2d(5)).await;
        cluster.hold(FROM_FORMER);
        cluster.node(2).send_c2d(device(), "1").await;
        cluster.wires.wait_for_traffic(FROM_FORMER).await;
        move_without_resume(cluster).await;
        cluster.release(FROM_FORMER);
        tokio::task::yield_now().await;
        cluster.release(TO_NEXT);
        cluster.node(3).send_c2d(device(), "2").await;
        assert_eq!(bodies(&client.c2d(2).await), ["1", "2"], "a message was sent twice");
    });
}

#[test]
fn the_device_stays_connected_and_learns_what_it_has_missed() {
    check(&[(Defect::DisconnectedAtMove, "was disconnected")], async |cluster| {
        let client = connect(cluster, |client| client.want(DESIRED)).await;
        let presence =
            |node| cluster.node(node).state.context(&device().device).presence(device()).unwrap();
        let before = presence(2).sequence;
        move_without_resume(cluster).await;
        cluster.node(3).set_desired(device(), r#"{"a":1}"#).await;
        let version = cluster.node(3).set_desired(device(), r#"{"a":2}"#).await;
        cluster.release(TO_NEXT);
        let notice = expect_end("the device was disconnected", client.next_desired()).await;
        assert_eq!(notice.version, version);
        let connection = (presence(3).sequence, client.sink.close_reason());
        assert_eq!(connection, (before, None), "the device was disconnected");
    });
}

#[test]
fn a_running_method_is_answered_through_the_next_leader() {
    check(&[(Defect::MethodRunTwice, "the call again")], async |cluster| {
        let client = connect(cluster, |client| client.want(METHODS)).await;
        let caller = cluster.node(1).leader.clone();
        let called = actix_rt::spawn(async move { caller.invoke_method(device(), reboot()).await });
        let request = client.method().await;
        cluster.move_leader(cluster.partition(), 3).await;
        // Time for the repeated call. The result must be the same without it.
        tokio::time::sleep(Duration::from_secs(1)).await;
        client
            .session
            .answer_method(request.id, MethodAnswer { status: 207, payload: Bytes::new() });
        assert_eq!(called.await.unwrap().map(|answer| answer.status), Ok(207));
        assert!(client.sink.is_empty(), "the device has received the call again");
    });
}

#[test]
fn a_leader_without_a_quorum_does_not_report_the_device_of_a_call_as_disconnected() {
    check(&[], async |cluster| {
        let client = connect(cluster, |client| client.want(METHODS)).await;
        let caller = cluster.node(2).leader.clone();
        let called = actix_rt::spawn(async move { caller.invoke_method(device(), reboot()).await });
        client.method().await;
        cluster.change(|faults| faults.without_raft.extend([2]));
        // For the former leader, a move of the session looks the same.
        drop(client);
        assert_eq!(called.await.unwrap().err(), Some(HubError::OutcomeUnknown));
    });
}

#[test]
fn a_call_does_not_report_a_device_as_offline_while_its_session_moves() {
    check(&[], async |cluster| {
        let _client = connect(cluster, |client| client.want(METHODS)).await;
        move_without_resume(cluster).await;
        let called = cluster.node(3).leader.invoke_method(device(), reboot()).await;
        assert_eq!(called.err(), Some(HubError::SessionUnreachable));
    });
}

#[test]
fn a_call_does_not_report_a_device_as_offline_before_its_subscriptions_have_moved() {
    const FROM_NEXT: Direction = Direction::Replies(3, 1);
    check(&[(Defect::ResumingSessionOffline, "NotOnline")], async |cluster| {
        let _client = connect(cluster, |client| client.want(METHODS)).await;
        // Node 1 learns of the new leader from this direction, so it must be open until then.
        move_without_resume(cluster).await;
        cluster.hold(FROM_NEXT);
        cluster.release(TO_NEXT);
        cluster.wires.wait_for_traffic(FROM_NEXT).await;
        let call = MethodCall { connect_timeout: Duration::from_secs(1), ..reboot() };
        let called = cluster.node(3).leader.invoke_method(device(), call).await;
        assert_eq!(called.err(), Some(HubError::SessionUnreachable));
    });
}

#[test]
fn a_session_that_was_replaced_in_the_meantime_is_not_resumed() {
    check(
        &[(Defect::OlderEpochAccepted, "stays open"), (Defect::EpochReused, "stays open")],
        async |cluster| {
            let older = connect(cluster, |_| {}).await;
            move_without_resume(cluster).await;
            let newer = cluster.node(2).connect(device()).await;
            cluster.release(TO_NEXT);
            let reason =
                expect_end("the older session stays open", older.sink.wait_for_close()).await;
            assert_eq!(reason, CloseReason::TakenOver);
            settle_down(&newer).await;
        },
    );
}

#[test]
fn a_login_that_was_delayed_in_a_link_does_not_close_a_later_session() {
    check(&[(Defect::OutdatedLoginAccepted, "has taken over")], async |cluster| {
        let to_leader = Direction::Requests(1, 2);
        drop(connect(cluster, |_| {}).await);
        let context = cluster.node(2).state.context(&device().device);
        until(|| !context.presence(device()).unwrap().connected).await;
        cluster.hold(to_leader);
        let reconnect = async {
            cluster.wires.wait_for_traffic(to_leader).await;
            // The patience of the device.
            tokio::time::sleep(Duration::from_millis(1100)).await;
            let later = cluster.node(3).connect(device()).await;
            cluster.release(to_leader);
            later
        };
        let delayed = cluster.node(1).try_connect(device(), SessionStart::None);
        let (delayed, later) = tokio::join!(delayed, reconnect);
        assert!(delayed.is_err(), "the delayed login has taken over");
        settle_down(&later).await;
    });
}

#[test]
fn a_session_whose_key_was_replaced_in_the_meantime_is_not_resumed() {
    check(&[(Defect::RevokedSessionResumed, "stays open")], async |cluster| {
        let client = connect(cluster, |_| {}).await;
        move_without_resume(cluster).await;
        let rekey = |device: &mut ironhub_domain::registry::DeviceRequest| {
            device.authentication = AuthenticationRequest::Sas(keys(OTHER_KEY));
        };
        cluster.node(3).update_device(rekey).await;
        cluster.release(TO_NEXT);
        let reason = expect_end("the session stays open", client.sink.wait_for_close()).await;
        assert_ne!(reason, CloseReason::TakenOver);
    });
}

#[test]
fn a_session_that_ends_without_a_leader_is_disconnected_afterwards() {
    check(&[], async |cluster| {
        let client = connect(cluster, |_| {}).await;
        move_without_resume(cluster).await;
        drop(client);
        cluster.release(TO_NEXT);
        let context = cluster.node(3).state.context(&device().device);
        until(|| !context.presence(device()).unwrap().connected).await;
    });
}
