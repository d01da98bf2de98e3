//! Direct methods (device-protocols.md 3.11).

use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::method::{MethodAnswer, MethodCall};
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::{Performative, ReceiverSettleMode, SenderSettleMode};
use ironhub_wire::amqp::{DeliveryState, MessageId, Properties, Role, Value};
use tokio::task::JoinHandle;

use super::{id, modes, paired};
use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::frontend::Frontend;

const METHODS: &str = "/devices/dev1/methods/devicebound";

async fn attach(client: &mut Client, handle: u32, role: Role, pair: &str) {
    let snd = SenderSettleMode::Unsettled;
    let rcv = ReceiverSettleMode::First;
    client.attach_with(paired(modes(handle, role, METHODS, snd, rcv), pair)).await;
    client.answer_to_attach(handle).await;
}

/// Links 2 (responses) and 3 (requests).
async fn online(amqp: &Frontend) -> Client {
    let mut client = amqp.connect_device().await;
    attach(&mut client, 2, Role::Sender, "methods:1").await;
    attach(&mut client, 3, Role::Receiver, "methods:1").await;
    client.grant(3, 0, 100).await;
    amqp.probe.until("dev1", |dev1| dev1.features.methods).await;
    client
}

/// Calls the method with this number, as a service does.
fn call(amqp: &Frontend, number: i32) -> JoinHandle<MethodAnswer> {
    let call = MethodCall {
        name: format!("method{number}"),
        payload: Bytes::from_static(b"{\"x\":1}"),
        response_timeout: Duration::from_secs(300),
        connect_timeout: Duration::ZERO,
    };
    let leader = amqp.hub.leader.clone();
    actix_rt::spawn(async move { leader.invoke_method(&id("dev1"), call).await.unwrap() })
}

fn answer(id: Option<MessageId>, status: Value) -> Bytes {
    let properties = Properties { correlation_id: id, ..Properties::default() };
    let builder = MessageBuilder::default().properties(&properties);
    let builder = builder.application_properties(|map| {
        map.text("IoThub-status").value(&status);
    });
    builder.data(b"\"done\"").finish()
}

/// Returns the state with which an unsettled response is settled.
async fn respond(client: &mut Client, answer: &Bytes) -> DeliveryState {
    let delivery = client.transfer(2, answer).await;
    let wanted =
        |p: &Performative| matches!(p, Performative::Disposition(d) if d.first == delivery);
    let (found, _) = client.expect(wanted).await;
    let Performative::Disposition(found) = found else { panic!("a disposition") };
    found.state.expect("a state")
}

#[test]
fn devices_are_online_with_both_links_of_a_pair() {
    Frontend::run(async |amqp| {
        let mut client = amqp.connect_device().await;
        attach(&mut client, 2, Role::Sender, "methods:1").await;
        attach(&mut client, 3, Role::Receiver, "methods:2").await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        assert!(!amqp.probe.requests("dev1").features.methods);
        attach(&mut client, 4, Role::Receiver, "methods:1").await;
        amqp.probe.until("dev1", |dev1| dev1.features.methods).await;
        client.detach(2).await;
        amqp.probe.until("dev1", |dev1| !dev1.features.methods).await;
    });
}

#[test]
fn accepts_responses_in_any_order() {
    Frontend::run(async |amqp| {
        let mut client = online(&amqp).await;
        let calls: Vec<_> = (0..20).map(|n| call(&amqp, n)).collect();
        let mut ids = Vec::new();
        for n in 0..20 {
            let message = client.message(3).await;
            let name = message.application_properties().unwrap();
            assert_eq!(name.text("IoThub-methodname"), Some(format!("method{n}").as_str()));
            assert_eq!(&message.body().bytes().unwrap()[..], b"{\"x\":1}");
            let id = message.properties().unwrap().correlation_id;
            assert!(matches!(id, Some(MessageId::Uuid(_))), "{id:?}");
            ids.push(id);
        }
        for (n, id) in ids.into_iter().enumerate().rev() {
            let state = respond(&mut client, &answer(id, Value::Int(n as i32))).await;
            assert_eq!(state, DeliveryState::Accepted);
        }
        for (status, call) in (0..).zip(calls) {
            let payload = Bytes::from_static(b"\"done\"");
            assert_eq!(call.await.unwrap(), MethodAnswer { status, payload });
        }
    });
}

#[test]
fn accepts_unknown_responses_and_rejects_malformed_ones() {
    Frontend::run(async |amqp| {
        let mut client = online(&amqp).await;
        let foreign = Some(MessageId::Uuid([1; 16]));
        let state = respond(&mut client, &answer(foreign.clone(), Value::Int(200))).await;
        assert_eq!(state, DeliveryState::Accepted);
        for (id, status) in [
            (None, Value::Int(200)),
            (Some(MessageId::Ulong(1)), Value::Int(200)),
            (foreign.clone(), Value::string("200")),
            (foreign, Value::Long(1 << 40)),
        ] {
            let state = respond(&mut client, &answer(id.clone(), status)).await;
            assert!(matches!(state, DeliveryState::Rejected(Some(_))), "{id:?}");
        }
        let state = respond(&mut client, &Bytes::from_static(b"\xff")).await;
        assert!(matches!(state, DeliveryState::Rejected(Some(_))));
        assert_eq!(amqp.probe.requests("dev1").method_answers, 0);
    });
}

#[test]
fn calls_wait_for_credit() {
    Frontend::run(async |amqp| {
        let mut client = online(&amqp).await;
        client.grant(3, 0, 1).await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        let _calls = [call(&amqp, 0), call(&amqp, 1)];
        client.message(3).await;
        assert_eq!(client.put_own("devices/dev1").await, 200);
        client.grant(3, 1, 1).await;
        let keys = client.message(3).await.application_properties().unwrap();
        assert_eq!(keys.text("IoThub-methodname"), Some("method1"));
    });
}
