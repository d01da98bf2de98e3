//! The input of an MQTT connection, read as MQTT 3.1.1 and as MQTT 5.
//!
//! Checks that the frames do not depend on how the input is split, and that decoded packets match the input.

use bytes::{Bytes, BytesMut};
use ironhub_wire::mqtt::decode::decode;
use ironhub_wire::mqtt::encode::{Encoder, Outgoing};
use ironhub_wire::mqtt::framer::{Frame, FrameError, next_frame, packet_size};
use ironhub_wire::mqtt::hub_topic::{parse_filter, parse_telemetry_topic};
use ironhub_wire::mqtt::packet::{Packet, Publish, Version};
use ironhub_wire::mqtt::properties::Properties;
use ironhub_wire::mqtt::{property_bag, username};

const LIMIT: usize = 4096;

/// The first byte is the size of the pieces in which the rest arrives.
pub fn run(data: &[u8]) {
    let Some((&cut, bytes)) = data.split_first() else { return };
    let (frames, end) = frames(bytes, bytes.len().max(1));
    assert_eq!(self::frames(bytes, usize::from(cut).max(1)), (frames.clone(), end));
    let decoded: usize = frames.iter().map(|frame| frame.body.len()).sum();
    assert!(decoded <= bytes.len(), "frames are larger than the input");
    for frame in &frames {
        for version in [Version::V311, Version::V5] {
            if let Ok(packet) = decode(frame, version) {
                check_packet(frame, &packet, version);
            }
        }
    }
}

fn frames(bytes: &[u8], piece: usize) -> (Vec<Frame>, Result<usize, FrameError>) {
    let mut frames = Vec::new();
    let mut buffer = BytesMut::new();
    for piece in bytes.chunks(piece) {
        buffer.extend_from_slice(piece);
        let mut input = buffer.split().freeze();
        loop {
            let size = packet_size(&input, LIMIT);
            let before = input.len();
            match next_frame(&mut input, LIMIT) {
                Ok(Some(frame)) => {
                    assert_eq!(size, Ok(Some(before - input.len())));
                    frames.push(frame);
                }
                Ok(None) => break,
                Err(error) => return (frames, Err(error)),
            }
        }
        buffer.extend_from_slice(&input);
    }
    (frames, Ok(buffer.len()))
}

fn check_packet(frame: &Frame, packet: &Packet<'_>, version: Version) {
    match packet {
        Packet::Connect(connect) => {
            let names = connect.username.map(|name| username::parse(name, connect.client_id));
            if let Some(Ok(name)) = names {
                assert!(connect.client_id.starts_with(name.device));
            }
        }
        Packet::Publish(publish) => {
            assert_eq!(encoded_body(publish, version), frame.body);
            let forwarded = publish.properties.to_forwarded();
            assert_eq!(Properties::from_forwarded(&forwarded).to_forwarded(), forwarded);
            if let Some(topic) = parse_telemetry_topic(publish.topic) {
                assert!(publish.topic.ends_with(topic.bag));
                property_bag::pairs(topic.bag).for_each(drop);
            }
        }
        Packet::Subscribe { filters, .. } | Packet::Unsubscribe { filters, .. } => {
            assert!(filters.clone().count() > 0);
            for (filter, _) in filters.clone() {
                assert!(!filter.is_empty());
                drop(parse_filter(filter, "dev1", None));
                drop(parse_filter(filter, "dev1", Some("mod1")));
            }
        }
        Packet::ConnectV31(_)
        | Packet::UnsupportedVersion(_)
        | Packet::Ack(_)
        | Packet::Pingreq
        | Packet::Disconnect { .. } => {}
    }
}

/// Encodes a packet and returns its body. The header is not compared, because the remaining length in the input may
/// have redundant bytes.
fn encoded_body(publish: &Publish<'_>, version: Version) -> Bytes {
    let mut properties = Vec::new();
    for (property, value) in publish.properties.iter() {
        property.write(value, &mut properties);
    }
    let outgoing = Outgoing {
        dup: publish.dup,
        retain: publish.retain,
        properties: &properties,
        ..Outgoing::new(publish.topic, publish.delivery, &publish.payload)
    };
    let mut out = Vec::new();
    Encoder { version, ..Encoder::default() }.publish(&mut out, outgoing).unwrap();
    let mut out = Bytes::from(out);
    let Ok(Some(frame)) = next_frame(&mut out, LIMIT + 8) else { panic!("cannot read it") };
    frame.body
}
