//! Packets with their exact bytes.

use super::bytes::bytes;
use crate::mqtt::decode::decode;
use crate::mqtt::encode::{self, Encoder, Outgoing};
use crate::mqtt::framer::{PACKET_BYTES_MAX, next_frame};
use crate::mqtt::packet::{
    AckKind, Connect, Delivery, Packet, PacketId, Publish, QoS, Version, Will,
};
use crate::mqtt::properties::Properties;
use crate::mqtt::reason::ReasonCode;

pub fn id(id: u16) -> PacketId {
    PacketId::new(id).unwrap()
}

fn check(script: &str, expected: &Packet<'_>) {
    let mut buffer = bytes(script).into();
    let Some(frame) = next_frame(&mut buffer, PACKET_BYTES_MAX).unwrap() else {
        panic!("{script}: incomplete");
    };
    assert!(buffer.is_empty(), "{script}: {} bytes left", buffer.len());
    assert_eq!(decode(&frame, Version::V311).as_ref(), Ok(expected), "{script}");
}

#[test]
fn decodes_connect() {
    check(
        "10 4a 00 04 'MQTT' 04 c2 00 f0 00 04 'dev1' 00 2c 'hub.example.net/dev1/?api-version=2021-04-12' 00 0a 'SharedAcce'",
        &Packet::Connect(Connect {
            version: Version::V311,
            properties: Properties::default(),
            clean_session: true,
            keep_alive: 240,
            client_id: "dev1",
            will: None,
            username: Some("hub.example.net/dev1/?api-version=2021-04-12"),
            password: Some(b"SharedAcce"),
        }),
    );
}

#[test]
fn decodes_connect_without_password() {
    check(
        "10 15 00 04 'MQTT' 04 80 00 3c 00 01 'd' 00 06 'host/d'",
        &Packet::Connect(Connect {
            version: Version::V311,
            properties: Properties::default(),
            clean_session: false,
            keep_alive: 60,
            client_id: "d",
            will: None,
            username: Some("host/d"),
            password: None,
        }),
    );
}

#[test]
fn decodes_connect_with_a_will_and_an_empty_client_id() {
    check(
        "10 13 00 04 'MQTT' 04 2c 00 00 00 00 00 01 't' 00 02 ff 00",
        &Packet::Connect(Connect {
            version: Version::V311,
            properties: Properties::default(),
            clean_session: false,
            keep_alive: 0,
            client_id: "",
            will: Some(Will {
                properties: Properties::default(),
                topic: "t",
                payload: bytes("ff 00").into(),
                qos: QoS::AtLeastOnce,
                retain: true,
            }),
            username: None,
            password: None,
        }),
    );
}

#[test]
fn recognizes_other_protocol_versions() {
    let level = Packet::UnsupportedVersion;
    check("10 09 00 06 'MQIsdp' 03", &level(3));
    check(
        "10 0f 00 06 'MQIsdp' 03 02 00 3c 00 01 'c'",
        &Packet::ConnectV31(Connect {
            version: Version::V311,
            properties: Properties::default(),
            clean_session: true,
            keep_alive: 60,
            client_id: "c",
            will: None,
            username: None,
            password: None,
        }),
    );
    check("10 0c 00 04 'MQTT' 03 ff ff ff ff ff", &level(3));
    check("10 07 00 04 'MQTT' 84", &level(0x84));
    check("10 08 00 04 'MQTT' 06 c2", &level(6));
}

#[test]
fn decodes_publish_with_each_qos() {
    let publish = |dup, retain, delivery, topic, payload: &'static str| {
        Packet::Publish(Publish {
            dup,
            retain,
            delivery,
            properties: Properties::default(),
            topic,
            payload: payload.into(),
        })
    };
    check("30 05 00 01 't' 'ab'", &publish(false, false, Delivery::AtMostOnce, "t", "ab"));
    check("31 03 00 01 't'", &publish(false, true, Delivery::AtMostOnce, "t", ""));
    check("32 05 00 01 't' 00 01", &publish(false, false, Delivery::AtLeastOnce(id(1)), "t", ""));
    check(
        "3b 06 00 01 't' ff ff 'x'",
        &publish(true, true, Delivery::AtLeastOnce(id(65535)), "t", "x"),
    );
    check(
        "34 06 00 01 't' 00 02 'x'",
        &publish(false, false, Delivery::ExactlyOnce(id(2)), "t", "x"),
    );
    check("30 07 00 05 'a/+/#'", &publish(false, false, Delivery::AtMostOnce, "a/+/#", ""));
}

#[test]
fn accepts_a_remaining_length_with_redundant_bytes() {
    let ping = Packet::Pingreq;
    check("c0 00", &ping);
    check("c0 80 00", &ping);
    check("c0 80 80 80 00", &ping);
}

#[test]
fn decodes_acknowledgements_and_disconnect() {
    check("40 02 00 07", &Packet::Ack(AckKind::Puback.of(id(7))));
    check("50 02 00 07", &Packet::Ack(AckKind::Pubrec.of(id(7))));
    check("62 02 00 07", &Packet::Ack(AckKind::Pubrel.of(id(7))));
    check("70 02 00 07", &Packet::Ack(AckKind::Pubcomp.of(id(7))));
    check("e0 00", &Packet::Disconnect { code: ReasonCode::SUCCESS, session_expiry: None });
}

#[test]
fn keeps_the_order_of_filters() {
    let mut buffer = bytes("82 0b 00 09 00 01 'a' 01 00 02 'b#' 02").into();
    let Ok(Some(frame)) = next_frame(&mut buffer, 100) else { panic!("no frame") };
    let Ok(Packet::Subscribe { id: given, filters }) = decode(&frame, Version::V311) else {
        panic!("no packet")
    };
    assert_eq!(given, id(9));
    let filters: Vec<_> = filters.map(|(filter, options)| (filter, options.qos)).collect();
    assert_eq!(filters, [("a", QoS::AtLeastOnce), ("b#", QoS::ExactlyOnce)]);

    let mut buffer = bytes("a2 08 00 09 00 01 'a' 00 01 'b'").into();
    let Ok(Some(frame)) = next_frame(&mut buffer, 100) else { panic!("no frame") };
    let Ok(Packet::Unsubscribe { filters, .. }) = decode(&frame, Version::V311) else {
        panic!("no packet")
    };
    assert_eq!(filters.map(|(filter, _)| filter).collect::<Vec<_>>(), ["a", "b"]);
}

pub fn check_written(write: impl FnOnce(&mut Vec<u8>), expected: &str) {
    let mut out = Vec::new();
    write(&mut out);
    assert_eq!(out, bytes(expected), "{expected}");
}

#[test]
fn encodes_the_packets_of_the_server() {
    let encoder = Encoder::default();
    for (code, session_present, expected) in [
        (ReasonCode::SUCCESS, false, "20 02 00 00"),
        (ReasonCode::SUCCESS, true, "20 02 01 00"),
        (ReasonCode::UNSUPPORTED_VERSION, true, "20 02 00 01"),
        (ReasonCode::INVALID_CLIENT_ID, false, "20 02 00 02"),
        (ReasonCode::UNAVAILABLE, false, "20 02 00 03"),
        (ReasonCode::NOT_AUTHORIZED, false, "20 02 00 05"),
        (ReasonCode::BAD_PASSWORD, false, "20 02 00 05"),
    ] {
        check_written(|out| encoder.connack(out, code, session_present, &[0x24, 1]), expected);
    }
    check_written(|out| encoder.ack(out, AckKind::Puback.of(id(0x1234))), "40 02 12 34");
    check_written(|out| encoder.unsuback(out, id(1), &[ReasonCode::SUCCESS]), "b0 02 00 01");
    check_written(encode::pingresp, "d0 00");
    check_written(|out| encoder.disconnect(out, ReasonCode::TAKEN_OVER), "");
    let codes = [
        ReasonCode::granted(QoS::AtMostOnce),
        ReasonCode::NOT_AUTHORIZED,
        ReasonCode::granted(QoS::AtLeastOnce),
    ];
    check_written(|out| encoder.suback(out, id(5), &codes), "90 05 00 05 00 80 01");
}

#[test]
fn does_not_write_a_publish_that_is_too_large() {
    let encoder = Encoder::default();
    let mut out = Vec::new();
    let long = "t".repeat(65536);
    let written = encoder.publish(&mut out, Outgoing::new(&long, Delivery::AtMostOnce, b""));
    assert_eq!(written, Err(encode::PublishTooLarge::Topic(65536)));
    // Zeros that are never read need no memory.
    let payload = vec![0; encode::REMAINING_LENGTH_MAX];
    let written = encoder.publish(&mut out, Outgoing::new("t", Delivery::AtMostOnce, &payload));
    assert_eq!(written, Err(encode::PublishTooLarge::Packet(payload.len() + 9)));
    assert_eq!(out, b"");
}
