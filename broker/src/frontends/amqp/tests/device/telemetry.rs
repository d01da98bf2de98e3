//! Telemetry (device-protocols.md 3.7, 3.8).

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_wire::amqp::client::put_performative;
use ironhub_wire::amqp::message::{BATCH_FORMAT, MessageBuilder};
use ironhub_wire::amqp::performative::{Close, Detach, End, Performative, Transfer};
use ironhub_wire::amqp::{DeliveryState, Role};

use super::EVENTS;
use crate::frontends::amqp::tests::client::{CHANNEL, Client};
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::run;
use crate::router::probe::Telemetry;

fn message(body: &[u8]) -> Bytes {
    MessageBuilder::default().data(body).finish()
}

/// Waits until the hub has stored `count` messages, and returns the bodies of all.
async fn bodies(amqp: &Frontend, count: usize) -> Vec<Bytes> {
    amqp.hub.events(count).await.into_iter().map(|event| event.message.body).collect()
}

/// Returns the delivery ids and state of the next disposition.
async fn outcome(client: &mut Client) -> (u32, u32, DeliveryState) {
    let found = client.next_disposition().await;
    assert!(found.settled && found.role == Role::Receiver);
    (found.first, found.last.unwrap_or(found.first), found.state.expect("a state"))
}

fn condition(state: &DeliveryState) -> &str {
    match state {
        DeliveryState::Accepted => "accepted",
        DeliveryState::Released => "released",
        DeliveryState::Rejected(Some(error)) => error.condition.as_str(),
        other => panic!("an outcome, not {other:?}"),
    }
}

/// Returns the delivery state of a message if telemetry is handled like this.
fn check(telemetry: Telemetry, format: u32, message: &[u8], expected: &str) {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        amqp.probe.set_telemetry(telemetry.clone());
        let delivery = client.transfer_of(2, format, false, message).await;
        let (first, last, state) = outcome(&mut client).await;
        assert_eq!((first, last, condition(&state)), (delivery, delivery, expected));
        // The link stays attached.
        amqp.probe.set_telemetry(Telemetry::Stored);
        client.transfer(2, b"").await;
        assert_eq!(outcome(&mut client).await.2, DeliveryState::Accepted);
    });
}

#[test]
fn the_attach_reply_contains_the_maximum_size_and_credit() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        let answer = client.attached(2, Role::Sender, EVENTS).await;
        assert_eq!(answer.max_message_size, Some(262_144));
        let flow = |p: &Performative| matches!(p, Performative::Flow(f) if f.handle == Some(2));
        let (Performative::Flow(flow), _) = client.expect(flow).await else { panic!("a flow") };
        assert_eq!(flow.link_credit, Some(1000));
    });
}

#[test]
fn accepts_stored_messages_and_reports_errors() {
    let of_size = |size| message(&vec![7; size]);
    let refused = |error| Telemetry::Refused(error);
    check(Telemetry::Stored, 0, &message(b"x"), "accepted");
    check(Telemetry::Stored, 0, &of_size(262_144), "accepted");
    check(Telemetry::Stored, 0, &of_size(262_145), "amqp:link:message-size-exceeded");
    check(Telemetry::Stored, 0, b"\xde\xad\xbe\xef", "amqp:decode-error");
    check(Telemetry::Stored, BATCH_FORMAT, &message(b"garbage"), "amqp:decode-error");
    check(Telemetry::Busy(3), 0, &message(b"x"), "accepted");
    for error in [
        HubError::NoLeader { partition: PartitionId::Device(1) },
        HubError::OutcomeUnknown,
        HubError::StorageFull,
        HubError::ShuttingDown,
    ] {
        check(refused(error), 0, &message(b"x"), "com.microsoft:device-container-throttled");
    }
    let argument = HubError::InvalidArgument("x".into());
    check(refused(argument), 0, &message(b"x"), "com.microsoft:argument-error");
}

#[test]
fn stores_batches_completely_and_settles_them_once() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        let parts = [message(b"a"), message(b""), message(b"c")];
        let batch = parts.iter().fold(MessageBuilder::default(), |all, part| all.data(part));
        let delivery = client.transfer_of(2, BATCH_FORMAT, false, &batch.finish()).await;
        assert_eq!(outcome(&mut client).await, (delivery, delivery, DeliveryState::Accepted));
        assert_eq!(bodies(&amqp, 3).await, [&b"a"[..], b"", b"c"]);
        // One message is too large, so none is stored.
        let parts = [message(b"a"), message(&vec![0; 262_144])];
        let batch = parts.iter().fold(MessageBuilder::default(), |all, part| all.data(part));
        client.transfer_of(2, BATCH_FORMAT, false, &batch.finish()).await;
        let state = outcome(&mut client).await.2;
        assert_eq!(condition(&state), "amqp:link:message-size-exceeded");
        assert_eq!(bodies(&amqp, 3).await.len(), 3);
    });
}

#[test]
fn reassembles_messages_from_several_frames() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        let body: Vec<u8> = (0..200_000u32).map(|n| n as u8).collect();
        let bytes = message(&body);
        let frames = bytes.chunks(4000).count();
        for (n, part) in bytes.chunks(4000).enumerate() {
            let transfer = Transfer {
                handle: 2,
                delivery_id: Some(900),
                delivery_tag: Some(Bytes::from_static(b"t")),
                more: n + 1 < frames,
                ..Transfer::default()
            };
            client.write(CHANNEL, Performative::Transfer(transfer), part).await;
        }
        assert_eq!(outcome(&mut client).await, (900, 900, DeliveryState::Accepted));
        assert_eq!(bodies(&amqp, 1).await, [body]);
    });
}

#[test]
fn accepts_messages_after_they_are_stored_with_one_disposition() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        amqp.probe.set_telemetry(Telemetry::Held);
        let first = client.transfer(2, &message(b"0")).await;
        for n in 1..50 {
            client.transfer(2, &message(n.to_string().as_bytes())).await;
        }
        // The response of `$cbs` does not wait for the telemetry. A disposition before it would be missing below.
        assert_eq!(client.put_own("devices/dev1").await, 200);
        amqp.probe.set_telemetry(Telemetry::Stored);
        let mut next = first;
        while next < first + 50 {
            let (from, to, state) = outcome(&mut client).await;
            assert_eq!((from, state), (next, DeliveryState::Accepted));
            next = to + 1;
        }
        assert_eq!(bodies(&amqp, 50).await, (0..50).map(|n| n.to_string()).collect::<Vec<_>>());
    });
}

#[test]
fn stores_pre_settled_messages_and_returns_their_credit() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_sender().await;
        // More messages than the initial credit: credit is returned without a disposition.
        for n in 0..2_500u32 {
            client.transfer_of(2, 0, true, &message(&n.to_be_bytes())).await;
            if n % 100 == 99 {
                amqp.hub.events(n as usize + 1).await;
            }
        }
        assert_eq!(bodies(&amqp, 2_500).await.len(), 2_500);
        let batches = amqp.probe.requests("dev1").batches;
        assert!(batches < 2_500, "{batches} batches");
    });
}

#[test]
fn stores_messages_that_arrived_before_the_end() {
    Frontend::run(async |amqp| {
        let detach = || Performative::Detach(Detach { handle: 2, closed: true, error: None });
        let end = End::default();
        let close = Close::default();
        let endings = [detach(), Performative::End(end), Performative::Close(close)];
        for (n, ending) in endings.into_iter().enumerate() {
            let mut client = amqp.connect_sender().await;
            // In one write, so that the hub reads it at once.
            let mut out = bytes::BytesMut::new();
            for delivery in 0..10 {
                let transfer = Transfer {
                    handle: 2,
                    delivery_id: Some(delivery),
                    settled: Some(true),
                    ..Transfer::default()
                };
                put_performative(&mut out, CHANNEL, &Performative::Transfer(transfer), b"");
            }
            let channel = if matches!(ending, Performative::Close(_)) { 0 } else { CHANNEL };
            put_performative(&mut out, channel, &ending, b"");
            client.raw(&out).await;
            assert_eq!(bodies(&amqp, 10 * (n + 1)).await.len(), 10 * (n + 1));
        }
    });
}

#[test]
fn limits_the_size_of_telemetry_in_flight() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_with(64 * 1024).await;
        client.open_cbs().await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        client.attached(2, Role::Sender, EVENTS).await;
        amqp.probe.set_telemetry(Telemetry::Held);
        let large = message(&vec![0; 60_000]);
        let mut sent = 11;
        for _ in 0..sent {
            client.transfer_of(2, 0, true, &large).await;
        }
        // The stream is full, so the client has to wait.
        while tokio::time::timeout(
            std::time::Duration::from_millis(300),
            client.transfer_of(2, 0, true, &large),
        )
        .await
        .is_ok()
        {
            sent += 1;
            assert!(sent < 100, "the hub takes whatever comes");
        }
    });
}

#[test]
fn a_device_over_its_rate_limit_cannot_fill_its_connection() {
    run(|| async {
        let amqp = Frontend::with_settings(|settings| settings.device_rate.messages = 1).await;
        let mut client = amqp.connect_sender().await;
        let mut last = 0;
        for _ in 0..20 {
            last = client.transfer(2, &message(&[0; 10_000])).await;
        }
        assert_eq!(outcome(&mut client).await.2, DeliveryState::Accepted);
        let (_, refused, state) = outcome(&mut client).await;
        assert_eq!(
            (refused, condition(&state)),
            (last, "com.microsoft:device-container-throttled")
        );
        assert_eq!(bodies(&amqp, 1).await.len(), 1);
    });
}
