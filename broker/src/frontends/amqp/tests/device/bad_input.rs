//! Protocol violations end only the link, session or connection that they affect.

use bytes::Bytes;
use ironhub_wire::amqp::client::put_performative;
use ironhub_wire::amqp::performative::{Performative, Transfer};
use ironhub_wire::amqp::{DeliveryState, Role};

use super::EVENTS;
use crate::frontends::amqp::tests::client::{CHANNEL, Client};
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::run;
use crate::router::probe::Telemetry;

/// Another device on the same connection can still send messages.
async fn neighbour_lives(client: &mut Client) {
    let delivery = client.transfer_of(9, 0, false, b"").await;
    let wanted = |p: &Performative| {
        matches!(p, Performative::Disposition(d)
            if d.last == Some(delivery) && d.state == Some(DeliveryState::Accepted))
    };
    client.expect(wanted).await;
}

async fn with_neighbour(amqp: &Frontend) -> Client {
    let mut client = amqp.connect_device().await;
    assert_eq!(client.put_own("devices/dev2").await, 200);
    client.attached(9, Role::Sender, "/devices/dev2/messages/events").await;
    client.attached(2, Role::Sender, EVENTS).await;
    client
}

#[test]
fn transfers_beyond_credit_or_size_detach_the_link() {
    Frontend::run(async |amqp| {
        let mut client = with_neighbour(&amqp).await;
        // Larger than all messages that only the hub's own limit refuses.
        client.transfer(2, &vec![0; 1_000_000]).await;
        assert_eq!(client.fault().await, "detach amqp:link:message-size-exceeded");
        neighbour_lives(&mut client).await;

        let mut client = with_neighbour(&amqp).await;
        amqp.probe.set_telemetry(Telemetry::Held);
        let mut out = bytes::BytesMut::new();
        for n in 0..1_001u32 {
            let transfer = Transfer { handle: 2, delivery_id: Some(n), ..Transfer::default() };
            put_performative(&mut out, CHANNEL, &Performative::Transfer(transfer), b"");
        }
        client.raw(&out).await;
        assert_eq!(client.fault().await, "detach amqp:link:transfer-limit-exceeded");
        amqp.probe.set_telemetry(Telemetry::Stored);
        neighbour_lives(&mut client).await;
    });
}

#[test]
fn transfers_on_receiver_or_unknown_links_end_the_session() {
    Frontend::run(async |amqp| {
        for (handle, expected) in [(3, "amqp:not-allowed"), (77, "amqp:session:unattached-handle")]
        {
            let mut client = amqp.connect_device().await;
            client.attached(3, Role::Receiver, "/devices/dev1/messages/devicebound").await;
            client.transfer(handle, b"").await;
            assert_eq!(client.fault().await, format!("end {expected}"));
            amqp.probe.until("dev1", |dev1| !dev1.is_open()).await;
        }
    });
}

#[test]
fn clients_can_disconnect_during_the_login() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        for handle in 2..20 {
            client.attach(handle, Role::Sender, EVENTS).await;
            client.detach(handle).await;
        }
        assert_eq!(client.put_own("devices/dev1").await, 200);
        amqp.probe.until("dev1", |dev1| !dev1.is_open()).await;
        client.attached(30, Role::Sender, EVENTS).await;
    });
}

#[test]
fn a_lost_connection_ends_its_sessions() {
    Frontend::run(async |amqp| {
        for garbage in [&[0xff; 8][..], &[0, 0, 0, 12, 2, 0, 0, 0, 0xde, 0xad, 0xbe, 0xef]] {
            let mut client = with_neighbour(&amqp).await;
            client.raw(garbage).await;
            assert!(client.fault().await.starts_with("close "));
            for id in ["dev1", "dev2"] {
                amqp.probe.until(id, |device| !device.is_open()).await;
            }
        }
        let client = with_neighbour(&amqp).await;
        drop(client);
        amqp.probe.until("dev1", |device| !device.is_open()).await;
    });
}

#[test]
fn clients_without_a_token_are_refused() {
    run(|| async {
        let amqp = Frontend::with_handshake_timeout(std::time::Duration::from_millis(500)).await;
        let mut client = amqp.connect().await;
        client.attach(2, Role::Sender, EVENTS).await;
        assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
        // Transfers on a refused link are ignored.
        let transfer = Transfer {
            handle: 2,
            delivery_id: Some(0),
            delivery_tag: Some(Bytes::from_static(b"t")),
            ..Transfer::default()
        };
        client.write(CHANNEL, Performative::Transfer(transfer), b"x").await;
        assert_eq!(client.fault().await, "close amqp:unauthorized-access");
        assert_eq!(amqp.probe.sessions(), 0);
    });
}
