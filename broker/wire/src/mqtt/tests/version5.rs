//! Packets of MQTT 5.

use super::bytes::bytes;
use super::client;
use super::packets::{check_written, id};
use crate::mqtt::decode::{DecodeError, claimed_version, decode};
use crate::mqtt::encode::{Encoder, Outgoing, PublishTooLarge};
use crate::mqtt::framer::{Frame, PACKET_BYTES_MAX, next_frame};
use crate::mqtt::packet::{Ack, AckKind, Delivery, FilterOptions, Packet, QoS, Version};
use crate::mqtt::properties::{PROPERTIES_MAX, Properties, Property, Value};
use crate::mqtt::reason::ReasonCode;

const ENCODER: Encoder = Encoder { version: Version::V5, packet_bytes_max: u32::MAX };

/// `script` has no remaining length.
fn frame(script: &str) -> Frame {
    let bytes = bytes(script);
    let mut buffer = client::packet(bytes[0], &bytes[1..]).into();
    next_frame(&mut buffer, PACKET_BYTES_MAX).unwrap().unwrap()
}

#[test]
fn decodes_connect_with_properties_and_a_password_without_a_user_name() {
    let frame = frame(
        "10 00 04 'MQTT' 05 46 00 3c 08 11 00 00 01 00 21 00 14 00 01 'c' \
         05 18 00 00 00 09 00 01 't' 00 01 'w' 00 01 'p'",
    );
    let Ok(Packet::Connect(connect)) = decode(&frame, Version::V311) else { panic!("no CONNECT") };
    assert_eq!((connect.version, connect.client_id), (Version::V5, "c"));
    assert_eq!((connect.username, connect.password), (None, Some(&b"p"[..])));
    assert_eq!(connect.properties.number(Property::SessionExpiry), Some(256));
    assert_eq!(connect.properties.number(Property::ReceiveMaximum), Some(20));
    let will = connect.will.unwrap();
    assert_eq!((will.topic, will.properties.number(Property::WillDelay)), ("t", Some(9)));
}

#[test]
fn a_malformed_connect_has_a_version() {
    assert_eq!(claimed_version(&frame("10 00 04 'MQTT' 05")), Version::V5);
    assert_eq!(claimed_version(&frame("10 00 04 'MQTT' 04")), Version::V311);
    assert_eq!(claimed_version(&frame("30 00 04 'MQTT' 05")), Version::V311);
}

#[test]
fn forwards_properties_in_order_without_alias_and_expiry() {
    let frame = frame(
        "30 00 00 1a 26 00 01 'k' 00 01 '2' 23 00 01 09 00 01 00 \
         02 00 00 00 05 26 00 01 'k' 00 01 '1' 'body'",
    );
    let Ok(Packet::Publish(publish)) = decode(&frame, Version::V5) else { panic!("no PUBLISH") };
    assert_eq!((publish.topic, &publish.payload[..]), ("", &b"body"[..]));
    let encoded = publish.properties.to_forwarded();
    let forwarded: Vec<_> = Properties::from_forwarded(&encoded).iter().collect();
    let expected = [
        (Property::User, Value::Pair("k", "2")),
        (Property::CorrelationData, Value::Binary(&[0])),
        (Property::User, Value::Pair("k", "1")),
    ];
    assert_eq!(forwarded, expected);
}

#[test]
fn decodes_subscription_options() {
    let frame = frame("82 00 01 03 0b 80 01 00 01 'a' 26 00 01 'b' 19");
    let Ok(Packet::Subscribe { filters, .. }) = decode(&frame, Version::V5) else {
        panic!("no SUBSCRIBE")
    };
    let options = |qos, no_local, retain_as_published, retain_handling| FilterOptions {
        qos,
        no_local,
        retain_as_published,
        retain_handling,
        identifier: Some(128),
    };
    assert_eq!(
        filters.collect::<Vec<_>>(),
        [
            ("a", options(QoS::ExactlyOnce, true, false, 2)),
            ("b", options(QoS::AtLeastOnce, false, true, 1))
        ]
    );
}

#[test]
fn reason_code_and_properties_are_optional() {
    let ack = |kind, code| Packet::Ack(Ack { kind, id: id(7), code: ReasonCode(code) });
    let disconnect =
        |code, session_expiry| Packet::Disconnect { code: ReasonCode(code), session_expiry };
    for (script, expected) in [
        ("40 00 07", ack(AckKind::Puback, 0)),
        ("50 00 07 97", ack(AckKind::Pubrec, 0x97)),
        ("62 00 07 92 00", ack(AckKind::Pubrel, 0x92)),
        ("70 00 07 00 04 1f 00 01 'r'", ack(AckKind::Pubcomp, 0)),
        ("e0", disconnect(0, None)),
        ("e0 04", disconnect(4, None)),
        ("e0 00 05 11 00 00 00 09", disconnect(0, Some(9))),
    ] {
        assert_eq!(decode(&frame(script), Version::V5), Ok(expected), "{script}");
    }
}

#[test]
fn rejects_invalid_packets_with_a_reason_code() {
    let value = DecodeError::PropertyValue;
    for (script, error, code) in [
        ("30 00 01 't'", DecodeError::Truncated("property length"), 0x81),
        ("30 00 01 't' 02 01", DecodeError::Truncated("properties"), 0x81),
        ("30 00 01 't' 01 01 00", DecodeError::Truncated("property"), 0x81),
        ("30 00 01 't' 80 00", DecodeError::Number("property length"), 0x81),
        ("30 00 01 't' 80 80 80 80 01", DecodeError::Number("property length"), 0x81),
        ("30 00 01 't' 02 7f 00", DecodeError::Property(0x7f), 0x81),
        ("30 00 01 't' 03 21 00 01", DecodeError::Property(0x21), 0x81),
        ("30 00 01 't' 04 03 00 01 ff", DecodeError::Text("property"), 0x81),
        ("30 00 01 't' 04 01 00 01 00", value(Property::PayloadFormat), 0x82),
        ("30 00 01 't' 02 01 02", value(Property::PayloadFormat), 0x82),
        ("30 00 01 't' 04 08 00 01 '#'", value(Property::ResponseTopic), 0x82),
        ("30 00 00 00", DecodeError::EmptyTopic, 0x82),
        ("10 00 04 'MQTT' 05 02 00 00 03 21 00 00 00 00", value(Property::ReceiveMaximum), 0x82),
        ("10 00 04 'MQTT' 05 02 00 00 03 16 00 00", value(Property::AuthenticationData), 0x82),
        ("82 00 01 02 0b 00 00 01 'a' 00", value(Property::SubscriptionIdentifier), 0x82),
        ("82 00 01 00 00 01 'a' 40", DecodeError::SubscribeOptions(0x40), 0x81),
        ("82 00 01 00", DecodeError::NoFilter, 0x82),
        ("40 00 01 92", DecodeError::ReasonCode(0x92), 0x82),
        ("40 00 01 00 00 00", DecodeError::Trailing(1), 0x81),
    ] {
        assert_eq!(decode(&frame(script), Version::V5), Err(error), "{script}");
        assert_eq!(error.code(), ReasonCode(code), "{script}");
    }
}

#[test]
fn limits_the_number_of_properties() {
    for (count, expected) in
        [(PROPERTIES_MAX, None), (PROPERTIES_MAX + 1, Some(DecodeError::TooManyProperties))]
    {
        let (low, high) = (count * 5 % 128 + 128, count * 5 / 128);
        let properties = "26 00 00 00 00 ".repeat(count);
        let frame = frame(&format!("30 00 01 't' {low:x} {high:x} {properties}"));
        assert_eq!(decode(&frame, Version::V5).err(), expected);
    }
}

#[test]
fn encodes_the_packets_of_the_server() {
    let (success, refusal) = (ReasonCode::SUCCESS, ReasonCode::NOT_AUTHORIZED);
    check_written(|out| ENCODER.connack(out, success, true, &[0x24, 1]), "20 05 01 00 02 24 01");
    check_written(
        |out| ENCODER.connack(out, ReasonCode::UNSUPPORTED_VERSION, true, &[]),
        "20 03 00 84 00",
    );
    let ack = AckKind::Pubrec.of(id(1));
    check_written(|out| ENCODER.ack(out, ack), "50 02 00 01");
    check_written(|out| ENCODER.ack(out, Ack { code: refusal, ..ack }), "50 03 00 01 87");
    check_written(|out| ENCODER.suback(out, id(1), &[success, refusal]), "90 05 00 01 00 00 87");
    check_written(|out| ENCODER.unsuback(out, id(1), &[success]), "b0 04 00 01 00 00");
    check_written(|out| ENCODER.disconnect(out, refusal), "e0 01 87");
    let publish =
        Outgoing { properties: &[1, 1], ..Outgoing::new("t", Delivery::ExactlyOnce(id(1)), b"x") };
    check_written(
        |out| ENCODER.publish(out, publish).unwrap(),
        "34 09 00 01 't' 00 01 02 01 01 'x'",
    );
}

#[test]
fn the_maximum_packet_size_includes_the_header() {
    for (payload_bytes, size) in
        [(0, 6), (123, 129), (124, 131), (16_379, 16_386), (16_380, 16_388)]
    {
        let payload = vec![0; payload_bytes];
        let publish = Outgoing::new("t", Delivery::AtMostOnce, &payload);
        let mut out = Vec::new();
        let mut encoder = Encoder { packet_bytes_max: size as u32, ..ENCODER };
        assert_eq!(encoder.publish(&mut out, publish), Ok(()));
        encoder.packet_bytes_max -= 1;
        assert_eq!(encoder.publish(&mut out, publish), Err(PublishTooLarge::Packet(size)));
        assert_eq!(out.len(), size);
    }
}
