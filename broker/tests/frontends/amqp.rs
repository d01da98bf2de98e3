//! Tests of the AMQP listener: clients without a token, or that do not read, do not affect others.

use std::collections::VecDeque;
use std::io::ErrorKind;

use ironhub::client::amqp::{Client, Event, Frames};
use ironhub::client::sas::{KeyForm, token};
use ironhub::client::{Address, EventHubConnectionString, Stream, Trust, tls};
use ironhub_wire::amqp::client::{attach, attach_at, put_token};
use ironhub_wire::amqp::performative::Performative;
use ironhub_wire::amqp::{Message, Role, Value};
use tokio::time::timeout;

use crate::https::FAR_FUTURE;
use crate::mqtt_client::{Device, Mqtt, wait_for_stored};
use crate::support::{HubProcess, PATIENCE};

/// Opens a connection without SASL and without a token.
async fn open(hub: &HubProcess) -> Client {
    let address =
        Address { host: "localhost".into(), connect_to: hub.address("amqps").to_string() };
    let trust = Trust { ca_file: Some(hub.dir().join("ca.pem")) };
    let stream: Box<dyn Stream> = Box::new(tls::connect(&address, &trust, &[]).await.expect("TLS"));
    Client::open(Frames::new(stream, "the hub"), "localhost", "test").await.expect("a session")
}

/// Receives all partitions from their oldest event on. It reads from its socket only in [`Receiver::next`].
struct Receiver {
    client: Client,
    ready: VecDeque<Message>,
}

impl Receiver {
    async fn attach(hub: &HubProcess, credit: u32) -> Self {
        let account = hub.env("IRONHUB_EVENTHUB_CONNECTION_STRING");
        let account = EventHubConnectionString::parse(&account).expect("a connection string");
        let resource = format!("sb://localhost/{}", account.entity_path);
        let token = token(&resource, &account.policy, &account.key, KeyForm::Text, FAR_FUTURE);
        let request = put_token("sb://localhost/", &token.expect("a token"));
        let mut client = open(hub).await;
        client.attach(0, attach(0, Role::Sender, "$cbs"), 0).await.expect("a link");
        client.attach(0, attach(1, Role::Receiver, "$cbs"), 100).await.expect("a link");
        client.send(0, 0, request, true).await.expect("the hub reads");
        let mut receiver = Self { client, ready: VecDeque::new() };
        let keys = receiver.next().await.application_properties().expect("keys");
        assert_eq!(keys.get("status-code").and_then(Value::as_integer), Some(200));
        for partition in 0..4 {
            let address =
                format!("{}/ConsumerGroups/$Default/Partitions/{partition}", account.entity_path);
            let link = attach_at(10 + partition, &address, "amqp.annotation.x-opt-offset > '-1'");
            receiver.client.attach(0, link, credit).await.expect("a link");
        }
        while !receiver.client.is_attached() {
            receiver.step().await;
        }
        receiver
    }

    async fn next(&mut self) -> Message {
        while self.ready.is_empty() {
            self.step().await;
        }
        self.ready.pop_front().expect("a message")
    }

    async fn step(&mut self) {
        if let Some(Event::Message(delivery)) =
            self.client.process_response().await.expect("a frame")
        {
            self.ready.push_back(Message::split(&delivery.message).expect("a message"));
        }
    }
}

#[tokio::test]
async fn a_connection_without_a_token_is_closed() {
    let hub = HubProcess::start(&["--limits-handshake-seconds", "1"]);
    let mut frames = open(&hub).await.into_frames();
    let error = loop {
        match timeout(PATIENCE, frames.read()).await.expect("in time").expect("a frame").1 {
            Performative::End(end) => assert_eq!(end.error, None),
            Performative::Close(close) => break close.error.expect("a reason"),
            _ => {}
        }
    };
    assert_eq!(error.condition.as_str(), "amqp:unauthorized-access");
    if let Err(error) = timeout(PATIENCE, frames.read_to_end()).await.expect("the hub closes") {
        assert!(matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset));
    }
}

#[tokio::test]
async fn consumers_that_do_not_read_do_not_affect_others() {
    let hub = HubProcess::start(&[]);
    let device = Device::create(&hub, "talker");
    let mut publisher = Mqtt::open(&hub, &device.connect());
    let count = 300;
    for id in 1..=count {
        publisher.send(&device.publish(id, &[b'x'; 50_000]));
        publisher.read(4);
    }
    wait_for_stored(&hub, u64::from(count));
    // Two receivers that grant no credit and two that never read, on each partition.
    let mut bad = Vec::new();
    for credit in [0, 1_000_000, 0, 1_000_000] {
        bad.push(Receiver::attach(&hub, credit).await);
    }
    let bystander = Device::create(&hub, "bystander");
    let mut receiver = Receiver::attach(&hub, 10_000).await;
    let mut publisher = Mqtt::open(&hub, &bystander.connect());
    for n in 0..i64::from(count) {
        let annotations = receiver.next().await.message_annotations().expect("annotations");
        let sequence = annotations.get("x-opt-sequence-number").and_then(Value::as_integer);
        assert_eq!(sequence, Some(n));
    }
    publisher.send(&bystander.publish(1, b"still here"));
    assert_eq!(publisher.read(4)[..2], [0x40, 2]);
    receiver.next().await;
    drop(bad);
}
