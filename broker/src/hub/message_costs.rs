//! Sends messages of one kind through a hub without sockets, so that valgrind can count their instructions.
//! `scripts/instructions` runs it, and explains the result.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::method::MethodCall;
use ironhub_wire::amqp::Role;
use ironhub_wire::amqp::message::MessageBuilder;
use ironhub_wire::amqp::performative::Performative;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::watch;

use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::config::{Config, LiveSettings, ServeArgs};
use crate::frontends::amqp::tests::client::Client;
use crate::frontends::amqp::tests::event_log::Events;
use crate::frontends::amqp::{self, AmqpContext, AmqpOptions};
use crate::frontends::http::{self, HttpContext};
use crate::frontends::mqtt::{self, MqttContext};
use crate::hub::test_hub::{HOST, KEY, TestHub, device, run};

/// MQTT packets of a client. The tests of the codec define them.
#[allow(dead_code)]
#[path = "../../wire/src/mqtt/tests/client.rs"]
mod packets;

const BODY: [u8; 256] = [b'x'; 256];
const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

#[test]
#[ignore = "scripts/instructions runs it"]
fn messages_of_one_kind() {
    let kind = std::env::var("IRONHUB_MESSAGE").expect("IRONHUB_MESSAGE");
    let count: u16 = std::env::var("IRONHUB_MESSAGES").expect("IRONHUB_MESSAGES").parse().unwrap();
    run(|| async {
        let hub = TestHub::new().await;
        let (drain, draining) = watch::channel(false);
        match &*kind {
            "telemetry-mqtt" => telemetry_mqtt(&hub, draining, count).await,
            "telemetry-amqp" => telemetry_amqp(&hub, draining, count).await,
            "telemetry-https" => telemetry_https(&hub, draining, count).await,
            "command" => command(&hub, draining, count).await,
            "reported" => patch_reported(&hub, draining, count).await,
            "method" => method(&hub, draining, count).await,
            _ => panic!("unknown kind {kind}"),
        }
        drop(drain);
    });
}

fn own_token() -> String {
    let resource = format!("{HOST}/devices/d");
    token(&resource, "", KEY, KeyForm::Decoded, expiry_from_now()).unwrap()
}

/// An MQTT client that is logged in as the device.
struct Mqtt(DuplexStream);

impl Mqtt {
    async fn connect(hub: &TestHub, draining: watch::Receiver<bool>) -> Self {
        let config = Config::load(ServeArgs::default()).unwrap();
        let router = hub.frontend_router();
        let context = MqttContext::new(router, &config, draining);
        let (client, server) = duplex(64 * 1024);
        actix_rt::spawn(mqtt::serve(server, ADDRESS, context));
        let username = format!("{HOST}/d/?api-version=2021-04-12");
        let password = own_token();
        let connect =
            packets::connect(false, 240, "d", None, Some(&username), Some(password.as_bytes()));
        let mut client = Self(client);
        client.send(&connect).await;
        assert_eq!(client.packet().await, [0x20, 2, 0, 0]);
        client
    }

    async fn send(&mut self, packet: &[u8]) {
        self.0.write_all(packet).await.unwrap();
    }

    async fn publish(&mut self, topic: &str, id: u16, payload: &[u8]) {
        self.send(&packets::publish(topic, id, 1, false, false, payload)).await;
        assert_eq!(self.packet().await[..2], [0x40, 2]);
    }

    async fn subscribe(&mut self, topic: &str) {
        self.send(&packets::subscribe(1, &[(topic.to_owned(), 1)])).await;
        assert_eq!(self.packet().await[0], 0x90);
    }

    /// Reads a packet of less than 16 KB.
    async fn packet(&mut self) -> Vec<u8> {
        let mut packet = vec![self.0.read_u8().await.unwrap()];
        packet.push(self.0.read_u8().await.unwrap());
        let mut length = usize::from(packet[1]);
        if length > 127 {
            packet.push(self.0.read_u8().await.unwrap());
            length += usize::from(packet[2]) * 128 - 128;
        }
        let head = packet.len();
        packet.resize(head + length, 0);
        self.0.read_exact(&mut packet[head..]).await.unwrap();
        packet
    }
}

async fn telemetry_mqtt(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let mut client = Mqtt::connect(hub, draining).await;
    for id in 1..=count {
        client.publish("devices/d/messages/events/", id, &BODY).await;
    }
}

async fn telemetry_amqp(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let options = AmqpOptions::new(hub.frontend_router(), Arc::new(Events::new()), draining);
    let (client, server) = duplex(64 * 1024);
    actix_rt::spawn(amqp::serve(server, ADDRESS, AmqpContext::new(options)));
    let mut client = Client::new(client);
    client.open().await;
    client.open_cbs().await;
    assert_eq!(client.put(&format!("{HOST}/devices/d"), own_token()).await, 200);
    client.attach(2, Role::Sender, "/devices/d/messages/events").await;
    client.expect(|frame| matches!(frame, Performative::Attach(_))).await;
    let message = MessageBuilder::default().data(&BODY).finish();
    for _ in 0..count {
        client.transfer(2, &message).await;
        client.expect(|frame| matches!(frame, Performative::Disposition(_))).await;
    }
}

async fn telemetry_https(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let context = HttpContext {
        router: hub.frontend_router(),
        upgrade: None,
        blob: None,
        settings: LiveSettings::new(HubSettings::default()),
        makes_certificates: false,
        cluster: None,
        draining,
        login: Default::default(),
        provider: Default::default(),
    };
    let (mut client, server) = duplex(64 * 1024);
    actix_rt::spawn(http::serve(server, ADDRESS.into(), Arc::new(context)));
    let mut request = format!(
        "POST /devices/d/messages/events?api-version=2020-03-13 HTTP/1.1\r\nHost: {HOST}\r\n\
         Authorization: {}\r\nContent-Length: {}\r\n\r\n",
        own_token(),
        BODY.len()
    )
    .into_bytes();
    request.extend(BODY);
    for _ in 0..count {
        client.write_all(&request).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            client.read_buf(&mut response).await.unwrap();
        }
        assert!(response.starts_with(b"HTTP/1.1 204 "), "{}", response.escape_ascii());
    }
}

async fn command(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let mut client = Mqtt::connect(hub, draining).await;
    client.subscribe("devices/d/messages/devicebound/#").await;
    for _ in 0..count {
        hub.send_c2d(device(), "command").await;
        let packet = client.packet().await;
        assert_eq!(packet[0], 0x32);
        let head = if packet[1] > 127 { 3 } else { 2 };
        let topic = usize::from(u16::from_be_bytes([packet[head], packet[head + 1]]));
        let id = &packet[head + 2 + topic..][..2];
        client.send(&[0x40, 2, id[0], id[1]]).await;
    }
}

async fn patch_reported(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let mut client = Mqtt::connect(hub, draining).await;
    client.subscribe("$iothub/twin/res/#").await;
    for number in 1..=count {
        let topic = format!("$iothub/twin/PATCH/properties/reported/?$rid={number}");
        let patch = format!(r#"{{"temperature":{number}}}"#);
        client.send(&packets::publish(&topic, 0, 0, false, false, patch.as_bytes())).await;
        assert_eq!(client.packet().await[0], 0x30);
    }
}

async fn method(hub: &TestHub, draining: watch::Receiver<bool>, count: u16) {
    let mut client = Mqtt::connect(hub, draining).await;
    client.subscribe("$iothub/methods/POST/#").await;
    for _ in 0..count {
        let call = MethodCall {
            name: "reboot".into(),
            payload: Bytes::from_static(b"{}"),
            response_timeout: std::time::Duration::from_secs(30),
            connect_timeout: std::time::Duration::ZERO,
        };
        let respond = async {
            let packet = client.packet().await;
            let text = String::from_utf8_lossy(&packet);
            let id = text.split("$rid=").nth(1).unwrap().trim_end_matches("{}");
            let topic = format!("$iothub/methods/res/200/?$rid={id}");
            client.send(&packets::publish(&topic, 0, 0, false, false, b"{}")).await;
        };
        // A failed call must end the test, because the device would wait for it for ever.
        let invoke = async { hub.leader.invoke_method(device(), call).await.unwrap() };
        assert_eq!(tokio::join!(invoke, respond).0.status, 200);
    }
}
