//! Cloud-to-device messages (device-protocols.md 3.7, 3.9).

use ironhub_domain::c2d::{LockToken, Settlement};
use ironhub_wire::amqp::client::put_performative;
use ironhub_wire::amqp::performative::{
    Close, Detach, Disposition, Open, Performative, ReceiverSettleMode, SenderSettleMode, Transfer,
};
use ironhub_wire::amqp::{DeliveryState, Message, Role};

use super::{id, modes};
use crate::frontends::amqp::tests::client::{CHANNEL, Client};
use crate::frontends::amqp::tests::frontend::Frontend;

const C2D: &str = "/devices/dev1/messages/deviceBound";

async fn send(amqp: &Frontend, body: &str) {
    amqp.hub.send_c2d(&id("dev1"), body).await;
}

fn lock(transfer: &Transfer) -> LockToken {
    LockToken(transfer.delivery_tag.as_deref().unwrap().try_into().unwrap())
}

async fn transfer(client: &mut Client) -> (Transfer, Message) {
    let (transfer, payload) = client.next_transfer().await;
    (transfer, Message::split(&payload).expect("a message"))
}

fn disposition(first: u32, settled: bool, state: DeliveryState) -> Performative {
    let state = Some(state);
    Performative::Disposition(Disposition {
        role: Role::Receiver,
        first,
        last: None,
        settled,
        state,
        batchable: false,
    })
}

/// Returns the state with which the hub settles a delivery.
async fn confirmed(client: &mut Client, delivery: u32) -> DeliveryState {
    let found = client.next_disposition().await;
    assert_eq!((found.role, found.first, found.settled), (Role::Sender, delivery, true));
    found.state.expect("a state")
}

async fn receiver(amqp: &Frontend, rcv: ReceiverSettleMode) -> Client {
    let mut client = amqp.connect_device().await;
    client.attach_with(modes(2, Role::Receiver, C2D, SenderSettleMode::Mixed, rcv)).await;
    let answer = client.answer_to_attach(2).await;
    assert_eq!(answer.rcv_settle_mode, Some(rcv));
    assert_eq!(answer.snd_settle_mode, Some(SenderSettleMode::Unsettled));
    client
}

#[test]
fn sends_messages_up_to_the_credit_with_the_lock_as_tag() {
    Frontend::run(async |amqp| {
        for n in 1..=10 {
            send(&amqp, &n.to_string()).await;
        }
        let mut client = receiver(&amqp, ReceiverSettleMode::First).await;
        client.grant(2, 0, 7).await;
        for n in 1..=7 {
            let (transfer, message) = transfer(&mut client).await;
            assert_eq!(&message.body().bytes().unwrap()[..], n.to_string().as_bytes());
            assert_eq!(transfer.settled, Some(false));
            let lock = lock(&transfer).to_string();
            let annotations = message.message_annotations().unwrap();
            assert_eq!(annotations.text("x-opt-lock-token"), Some(lock.as_str()));
        }
        // Without credit there are no more messages: the next frame is the response of `$cbs`.
        assert_eq!(client.put_own("devices/dev1").await, 200);
        assert_eq!(amqp.probe.requests("dev1").credit, 7);
        client.grant(2, 7, 1).await;
        let (_, message) = transfer(&mut client).await;
        assert_eq!(&message.body().bytes().unwrap()[..], b"8");
    });
}

#[test]
fn accepts_credit_before_the_attach_is_answered() {
    Frontend::run(async |amqp| {
        send(&amqp, "x").await;
        let mut client = amqp.connect_device().await;
        client.attach(2, Role::Receiver, C2D).await;
        client.grant(2, 0, 50).await;
        transfer(&mut client).await;
    });
}

/// The effect of delivery states that the client settles, or that the hub confirms.
fn check(state: DeliveryState, expected: Settlement) {
    Frontend::run(async |amqp| {
        for (settled, rcv) in
            [(true, ReceiverSettleMode::First), (false, ReceiverSettleMode::Second)]
        {
            send(&amqp, "x").await;
            let mut client = receiver(&amqp, rcv).await;
            client.grant(2, 0, 1).await;
            let (sent, _) = transfer(&mut client).await;
            let delivery = sent.delivery_id.unwrap();
            client.write(CHANNEL, disposition(delivery, settled, state.clone()), b"").await;
            let done = (lock(&sent), expected);
            amqp.probe.until("dev1", |dev1| dev1.settled.last() == Some(&done)).await;
            if !settled {
                assert_eq!(confirmed(&mut client, delivery).await, DeliveryState::Accepted);
            }
        }
    });
}

#[test]
fn all_delivery_states_are_passed_to_the_device_actor() {
    let modified = |undeliverable_here| DeliveryState::Modified {
        delivery_failed: false,
        undeliverable_here,
        annotations: None,
    };
    check(DeliveryState::Accepted, Settlement::Complete);
    check(DeliveryState::Rejected(None), Settlement::Reject);
    check(DeliveryState::Released, Settlement::Abandon);
    check(modified(false), Settlement::Abandon);
    check(modified(true), Settlement::Reject);
}

#[test]
fn settles_messages_before_the_link_is_detached() {
    Frontend::run(async |amqp| {
        let detach = Performative::Detach(Detach { handle: 2, closed: true, error: None });
        let close = Performative::Close(Close::default());
        for (channel, ending) in [(CHANNEL, detach), (0, close)] {
            send(&amqp, "x").await;
            let mut client = receiver(&amqp, ReceiverSettleMode::First).await;
            client.grant(2, 0, 1).await;
            let (sent, _) = transfer(&mut client).await;
            let accepted = disposition(sent.delivery_id.unwrap(), true, DeliveryState::Accepted);
            // In one write, so that the hub reads it at once.
            let mut out = bytes::BytesMut::new();
            put_performative(&mut out, CHANNEL, &accepted, b"");
            put_performative(&mut out, channel, &ending, b"");
            client.raw(&out).await;
            let done = (lock(&sent), Settlement::Complete);
            amqp.probe.until("dev1", |dev1| dev1.settled == [done]).await;
        }
    });
}

#[test]
fn reports_lost_locks_to_clients_that_wait_for_it() {
    Frontend::run(async |amqp| {
        send(&amqp, "x").await;
        let mut client = receiver(&amqp, ReceiverSettleMode::Second).await;
        client.grant(2, 0, 1).await;
        let delivery = transfer(&mut client).await.0.delivery_id.unwrap();
        amqp.hub.leader.devices().purge_c2d(&id("dev1")).await.unwrap();
        client.write(CHANNEL, disposition(delivery, false, DeliveryState::Accepted), b"").await;
        let DeliveryState::Rejected(Some(error)) = confirmed(&mut client, delivery).await else {
            panic!("rejected");
        };
        assert_eq!(error.condition, "com.microsoft:message-lock-lost");
        // Unknown deliveries are ignored.
        client.write(CHANNEL, disposition(999, false, DeliveryState::Accepted), b"").await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
    });
}

#[test]
fn detaching_the_link_releases_its_messages() {
    Frontend::run(async |amqp| {
        send(&amqp, "x").await;
        let mut client = receiver(&amqp, ReceiverSettleMode::First).await;
        client.attached(3, Role::Sender, "/devices/dev1/messages/events").await;
        client.grant(2, 0, 5).await;
        let first = transfer(&mut client).await.0.delivery_tag;
        client.detach(2).await;
        amqp.probe.until("dev1", |dev1| !dev1.features.c2d).await;
        assert_eq!(amqp.probe.requests("dev1").credit, 0);
        client.attached(4, Role::Receiver, C2D).await;
        client.grant(4, 0, 5).await;
        let (again, message) = transfer(&mut client).await;
        assert_eq!(&message.body().bytes().unwrap()[..], b"x");
        assert_ne!(again.delivery_tag, first, "every delivery has its own lock");
    });
}

#[test]
fn pre_settled_messages_are_completed_when_sent() {
    Frontend::run(async |amqp| {
        send(&amqp, "x").await;
        let mut client = amqp.connect_device().await;
        let settled = SenderSettleMode::Settled;
        let first = ReceiverSettleMode::First;
        client.attach_with(modes(2, Role::Receiver, C2D, settled, first)).await;
        client.answer_to_attach(2).await;
        client.grant(2, 0, 1).await;
        let (sent, _) = transfer(&mut client).await;
        assert_eq!(sent.settled, Some(true));
        let done = (lock(&sent), Settlement::Complete);
        amqp.probe.until("dev1", |dev1| dev1.settled == [done]).await;
    });
}

#[test]
fn a_second_link_replaces_the_first() {
    Frontend::run(async |amqp| {
        let mut client = receiver(&amqp, ReceiverSettleMode::First).await;
        client.attach(3, Role::Receiver, C2D).await;
        assert_eq!(client.fault().await, "detach amqp:link:stolen");
        client.answer_to_attach(3).await;
        client.grant(3, 0, 1).await;
        send(&amqp, "x").await;
        client.message(3).await;
    });
}

#[test]
fn splits_large_messages_into_frames() {
    Frontend::run(async |amqp| {
        let body = "x".repeat(60_000);
        send(&amqp, &body).await;
        let mut client = Client::new(amqp.stream(1 << 20));
        client.open_with(Open { max_frame_size: Some(4_096), ..Open::default() }).await;
        client.open_cbs().await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        client.attached(2, Role::Receiver, C2D).await;
        client.grant(2, 0, 1).await;
        let mut message = Vec::new();
        loop {
            let (found, payload) = client.read().await;
            assert!(payload.len() < 4_096);
            let Performative::Transfer(transfer) = found else { continue };
            message.extend_from_slice(&payload);
            if !transfer.more {
                break;
            }
        }
        let message = Message::split(&message.into()).unwrap();
        assert_eq!(&message.body().bytes().unwrap()[..], body.as_bytes());
    });
}
