//! Many identities on one connection (device-protocols.md 3.4).

use std::ops::Range;

use bytes::BytesMut;
use futures_util::future::join_all;
use ironhub_wire::amqp::client::{grant, put_performative};
use ironhub_wire::amqp::performative::{Attach, Begin, Flow, Performative, Transfer};
use ironhub_wire::amqp::{Role, Source, Target, Text};

use super::{disable, id};
use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::frontend::Frontend;
use crate::hub::test_hub::HOST;

const DEVICES: u16 = 900;

/// Each device has its own AMQP session. The names of the links are always the same.
fn device(out: &mut BytesMut, channel: u16) {
    let begin = Begin { incoming_window: 1_000, outgoing_window: 1_000, ..Begin::default() };
    put_performative(out, channel, &Performative::Begin(Box::new(begin)), b"");
    let links = [
        ("TelemetrySenderLink", Role::Sender, "messages/events"),
        ("TelemetryReceiverLink", Role::Receiver, "messages/devicebound"),
        ("MethodsSenderLink", Role::Sender, "methods/devicebound"),
        ("MethodsReceiverLink", Role::Receiver, "methods/devicebound"),
        ("TwinSenderLink", Role::Sender, "twin"),
        ("TwinReceiverLink", Role::Receiver, "twin"),
    ];
    for (handle, (name, role, node)) in (0..).zip(links) {
        let address = Some(Text::from(format!("/devices/dev{channel}/{node}")));
        let attach = Attach {
            name: Text::from_static(name),
            handle,
            role,
            source: Some(Source { address: address.clone(), ..Source::default() }),
            target: Some(Target { address, ..Target::default() }),
            ..Attach::default()
        };
        put_performative(out, channel, &Performative::Attach(Box::new(attach)), b"");
    }
    let credit = Flow { incoming_window: 1_000, outgoing_window: 1_000, ..grant(1, 0, 10) };
    put_performative(out, channel, &Performative::Flow(credit), b"");
}

/// Registers the devices with these numbers, of which `dev1` and `dev2` exist already.
async fn register(amqp: &Frontend, numbers: Range<u16>) {
    let names: Vec<_> = (3..numbers.end).map(|n| format!("dev{n}")).collect();
    join_all(names.iter().map(|name| amqp.hub.create(name))).await;
}

/// Checks that the hub stores one message of each device.
async fn check_senders(amqp: &Frontend, numbers: Range<u16>) {
    let events = amqp.hub.events(numbers.len()).await;
    let mut senders: Vec<u16> =
        events.iter().map(|event| event.origin.device.as_str()[3..].parse().unwrap()).collect();
    senders.sort_unstable();
    assert_eq!(senders, numbers.collect::<Vec<_>>());
}

async fn all_attached(client: &mut Client) {
    for _ in 0..usize::from(DEVICES) * 6 {
        client.expect(|p| matches!(p, Performative::Attach(_))).await;
    }
}

#[test]
fn devices_have_their_own_sessions_with_one_token() {
    Frontend::run(async |amqp| {
        register(&amqp, 2..DEVICES + 2).await;
        let mut client = amqp.connect_with(16 << 20).await;
        client.open_cbs().await;
        assert_eq!(client.put_token(HOST, "device", 3600).await, 200);
        let mut out = BytesMut::new();
        // Channel 1 is used for `$cbs`.
        (2..DEVICES + 2).for_each(|channel| device(&mut out, channel));
        client.raw(&out).await;
        all_attached(&mut client).await;
        assert_eq!(amqp.probe.sessions(), usize::from(DEVICES));

        // Each device sends its own telemetry.
        let mut out = BytesMut::new();
        for channel in 2..DEVICES + 2 {
            let transfer = Transfer {
                handle: 0,
                delivery_id: Some(0),
                settled: Some(true),
                ..Transfer::default()
            };
            put_performative(&mut out, channel, &Performative::Transfer(transfer), b"");
        }
        client.raw(&out).await;
        check_senders(&amqp, 2..DEVICES + 2).await;

        // A device receives its messages on its own link.
        amqp.hub.send_c2d(&id("dev77"), "x").await;
        let to = client.message(1).await.properties().unwrap().to;
        assert_eq!(to.unwrap().as_str(), "/devices/dev77/messages/devicebound");
        // Closing the session of one device does not affect the others.
        disable(&amqp.hub, "dev5").await;
        for _ in 0..6 {
            assert_eq!(client.fault().await, "detach amqp:unauthorized-access");
        }
        let open = (2..DEVICES + 2).filter(|n| amqp.probe.requests(&format!("dev{n}")).is_open());
        assert_eq!(open.count(), usize::from(DEVICES) - 1);
    });
}

#[test]
fn one_amqp_session_can_carry_all_devices() {
    Frontend::run(async |amqp| {
        register(&amqp, 1..10).await;
        let mut client = amqp.connect_with(1 << 20).await;
        client.open_cbs().await;
        for n in 1..=9 {
            assert_eq!(client.put_own(&format!("devices/dev{n}")).await, 200);
        }
        for n in 1..=9u32 {
            let address = format!("/devices/dev{n}/messages/events");
            client.attached(10 + n, Role::Sender, &address).await;
            client.transfer_of(10 + n, 0, true, b"").await;
        }
        check_senders(&amqp, 1..10).await;
    });
}
