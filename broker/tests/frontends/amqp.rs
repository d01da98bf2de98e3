//! Tests of the AMQP listener: clients without a token, or that do not read, do not affect others.

use ironhub_wire::amqp::Value;
use ironhub_wire::amqp::performative::Performative;

use crate::amqp_client::Amqp;
use crate::mqtt_client::{Device, Mqtt, wait_for_stored};
use crate::support::Hub;

/// A device and a receiver of its events, to check that they are not affected by other clients.
struct Bystanders {
    device: Device,
    publisher: Mqtt,
    receiver: Amqp,
    sent: u16,
}

impl Bystanders {
    fn new(hub: &HubProcess) -> Self {
        let device = Device::create(hub, "bystander");
        let mut receiver = Amqp::open_owner(hub);
        for partition in 0..4 {
            receiver.receive(10 + partition, hub, &partition.to_string());
            receiver.grant(10 + partition, 0, 10_000);
        }
        let publisher = Mqtt::open(hub, &device.connect());
        Self { device, publisher, receiver, sent: 0 }
    }

    /// Sends and receives another message.
    fn check(&mut self) {
        self.sent += 1;
        self.publisher.send(&self.device.publish(self.sent, b"still here"));
        assert_eq!(self.publisher.read(4)[..2], [0x40, 2]);
        let is_event = |p: &Performative| matches!(p, Performative::Transfer(t) if t.handle >= 10);
        self.receiver.expect(is_event);
    }
}

#[test]
fn a_connection_without_a_token_is_closed() {
    let hub = HubProcess::start(&["--limits-handshake-seconds", "1"]);
    let mut client = Amqp::open(&hub);
    assert_eq!(client.fault(), "close amqp:unauthorized-access");
    client.ended();
}

#[test]
fn consumers_that_do_not_read_do_not_affect_others() {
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
    let bad: Vec<Amqp> = (0..4)
        .map(|n| {
            let mut client = Amqp::open_owner(&hub);
            for partition in 0..4 {
                client.receive(10 + partition, &hub, &partition.to_string());
                if n % 2 == 1 {
                    client.grant(10 + partition, 0, 1_000_000);
                }
            }
            client
        })
        .collect();
    let mut bystanders = Bystanders::new(&hub);
    let is_event = |p: &Performative| matches!(p, Performative::Transfer(t) if t.handle >= 10);
    for n in 0..i64::from(count) {
        let (_, payload) = bystanders.receiver.expect(is_event);
        let message = ironhub_wire::amqp::Message::split(&payload).expect("a message");
        let annotations = message.message_annotations().expect("annotations");
        let sequence = annotations.get("x-opt-sequence-number").and_then(Value::as_integer);
        assert_eq!(sequence, Some(n));
    }
    bystanders.check();
    drop(bad);
}
