//! Tests of the frontend that need control over its stream. The others are in `broker/tests/frontends`.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ironhub_wire::mqtt::client::{ConnectOptions, connect};
use ironhub_wire::mqtt::encode::{Encoder, Outgoing};
use ironhub_wire::mqtt::packet::Delivery;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{MqttContext, serve};
use crate::client::sas::{KeyForm, token};
use crate::hub::test_hub::{HOST, KEY, LateInput, TestHub, device, run};

#[test]
fn a_takeover_waits_for_input_that_the_runtime_has_not_noticed() {
    run(|| async {
        let (hub, mut late) = (TestHub::new().await, LateInput::new().await);
        let (_drain, draining) = tokio::sync::watch::channel(false);
        let router = hub.frontend_router();
        let context = MqttContext {
            router,
            handshake_timeout: Duration::from_secs(60),
            draining,
            is_plain_local: false,
        };
        let (mut older, stream) = tokio::io::duplex(4096);
        tokio::task::spawn_local(serve(stream, late.peer(), Arc::new(context)));
        let resource = format!("{HOST}/devices/d");
        let password = token(&resource, "", KEY, KeyForm::Decoded, 4_000_000_000).unwrap();
        let login = ConnectOptions {
            client_id: "d",
            username: &format!("{HOST}/d/?api-version=2021-04-12"),
            password: password.as_bytes(),
            keep_alive: 60,
            clean_session: true,
        };
        let mut packet = BytesMut::new();
        connect(&mut packet, &login).unwrap();
        older.write_all(&packet.split()).await.unwrap();
        assert_eq!(older.read_u32().await.unwrap(), 0x2002_0000, "CONNACK");
        let topic = "devices/d/messages/events/";
        let publish = Outgoing::new(topic, Delivery::AtMostOnce, b"");
        Encoder::default().publish(&mut packet, publish).unwrap();
        late.check_takeover(&hub, device(), older.write_all(&packet)).await;
    });
}
