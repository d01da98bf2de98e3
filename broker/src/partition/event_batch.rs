//! Batches of events. They are encoded by hand, directly from the message of the frontend, because every message passes
//! through this code. A batch is a message with the [`Origin`] in field 1 and a [`D2cMessage`] for each event in field 2.
//! Tests compare it with the encoding of `ironhub_api`.
//!
//! Offsets are relative to the first byte of the batch, so a stored batch must never be encoded again.

use bytes::{Buf, Bytes};
use ironhub_api::wire::Value;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::event::{AppProperty, D2cMessage, Origin, SystemProperties};
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint,
    encoded_len_varint, key_len, skip_field, string,
};

use super::record_source::{damage_error, decode};

const BATCH_ORIGIN: u32 = 1;
const BATCH_EVENTS: u32 = 2;
const BODY_BODY: u32 = 1;
const BODY_PROPERTIES: u32 = 2;
const BODY_SYSTEM: u32 = 3;
const PROPERTY_NAME: u32 = 1;
const PROPERTY_VALUE: u32 = 2;

/// Appends the encoded batch to `out`. Returns the position of the last event in the batch. The first event starts at
/// 0, which includes the origin.
pub(super) fn encode_batch(out: &mut Vec<u8>, origin: &Origin, messages: &[D2cMessage]) -> usize {
    let start = out.len();
    origin.write(BATCH_ORIGIN, out);
    let mut last = 0;
    for (n, message) in messages.iter().enumerate() {
        if n > 0 {
            last = out.len() - start;
        }
        encode_key(BATCH_EVENTS, WireType::LengthDelimited, out);
        encode_body(out, message);
    }
    last
}

/// The approximate encoded size of this batch.
pub(super) fn size_hint(origin: &Origin, messages: &[D2cMessage]) -> usize {
    /// Encoding overhead of an origin, and of a message with two or three properties.
    const OVERHEAD: usize = 48;
    let origin = origin.device.as_str().len() + origin.generation.len() + OVERHEAD;
    origin + messages.iter().map(|message| message.counted_size() + OVERHEAD).sum::<usize>()
}

fn encode_body(out: &mut Vec<u8>, message: &D2cMessage) {
    let system_len = system_len(&message.system);
    let body_len = delimited_len(BODY_BODY, message.body.len());
    let properties_len: usize =
        message.properties.iter().map(|p| delimited_len(BODY_PROPERTIES, property_len(p))).sum();
    let total = if message.body.is_empty() { 0 } else { body_len }
        + properties_len
        + if system_len == 0 { 0 } else { delimited_len(BODY_SYSTEM, system_len) };
    encode_varint(total as u64, out);
    if !message.body.is_empty() {
        encode_head(BODY_BODY, message.body.len(), out);
        out.extend_from_slice(&message.body);
    }
    for property in &message.properties {
        encode_head(BODY_PROPERTIES, property_len(property), out);
        if !property.name.is_empty() {
            string::encode(PROPERTY_NAME, &property.name, out);
        }
        if let Some(value) = &property.value {
            string::encode(PROPERTY_VALUE, value, out);
        }
    }
    if system_len > 0 {
        encode_head(BODY_SYSTEM, system_len, out);
        for (tag, value) in system_fields(&message.system) {
            string::encode(tag, value, out);
        }
    }
}

fn encode_head(tag: u32, len: usize, out: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(len as u64, out);
}

fn delimited_len(tag: u32, len: usize) -> usize {
    key_len(tag) + encoded_len_varint(len as u64) + len
}

fn property_len(property: &AppProperty) -> usize {
    let name = if property.name.is_empty() {
        0
    } else {
        string::encoded_len(PROPERTY_NAME, &property.name)
    };
    name + property.value.as_ref().map_or(0, |value| string::encoded_len(PROPERTY_VALUE, value))
}

fn system_len(system: &SystemProperties) -> usize {
    system_fields(system).map(|(tag, value)| string::encoded_len(tag, value)).sum()
}

/// The properties that are set, in the order of their field numbers.
fn system_fields(system: &SystemProperties) -> impl Iterator<Item = (u32, &String)> {
    [
        &system.message_id,
        &system.correlation_id,
        &system.user_id,
        &system.to,
        &system.content_type,
        &system.content_encoding,
        &system.absolute_expiry_time,
        &system.creation_time,
        &system.output_name,
        &system.interface_id,
        &system.component_name,
        &system.message_schema,
    ]
    .into_iter()
    .zip(1..)
    .filter_map(|(value, tag)| value.as_ref().map(|value| (tag, value)))
}

/// A decoded batch whose events are still encoded.
pub(super) struct Batch {
    pub(super) origin: Origin,
    /// The position in the batch and the encoding of each event.
    pub(super) events: Vec<(u64, Bytes)>,
}

/// Decodes a batch of `count` events.
pub(super) fn decode_batch(payload: &Bytes, count: usize) -> Result<Batch, StorageError> {
    let mut rest = payload.clone();
    let mut origin = None;
    // A wrong count must not reserve more memory than the bytes can need.
    let mut events = Vec::with_capacity(count.min(payload.len() / 2));
    while rest.has_remaining() {
        let position = (payload.len() - rest.len()) as u64;
        let (tag, wire_type) = decode_key(&mut rest).map_err(damaged_batch)?;
        match (tag, wire_type) {
            (BATCH_ORIGIN | BATCH_EVENTS, WireType::LengthDelimited) => {
                let len = decode_varint(&mut rest).map_err(damaged_batch)?;
                let len = usize::try_from(len).ok().filter(|len| *len <= rest.len());
                let len = len.ok_or_else(|| damaged_batch("a length beyond its end"))?;
                let field = rest.split_to(len);
                if tag == BATCH_ORIGIN {
                    origin = Some(decode(&field)?);
                } else {
                    let position = if events.is_empty() { 0 } else { position };
                    events.push((position, field));
                }
            }
            (tag, wire_type) => {
                skip_field(wire_type, tag, &mut rest, DecodeContext::default())
                    .map_err(damaged_batch)?;
            }
        }
    }
    if events.len() != count {
        return Err(damaged_batch(format!("{} events, not {count}", events.len())));
    }
    let origin = origin.ok_or_else(|| damaged_batch("no origin"))?;
    Ok(Batch { origin, events })
}

fn damaged_batch(why: impl std::fmt::Display) -> StorageError {
    damage_error("batch of events", why)
}

#[cfg(test)]
mod tests {
    use ironhub_api::wire::{Delimited, Payload};
    use ironhub_domain::event::MessageSource;
    use ironhub_domain::ids::ModuleId;

    use super::*;
    use crate::partition::tests::{message, origin};

    /// The codec must decode the batch, and encode it to the same bytes.
    #[test]
    fn batches_have_the_declared_format() {
        let mut full = message("body");
        full.properties = vec![
            AppProperty { name: "name".into(), value: Some("value".into()) },
            AppProperty { name: "empty".into(), value: Some(String::new()) },
            AppProperty { name: "null".into(), value: None },
            AppProperty { name: String::new(), value: Some("\u{e9}".into()) },
        ];
        let value = |n: u32| Some("v".repeat(n as usize));
        full.system = SystemProperties {
            message_id: value(1),
            correlation_id: value(2),
            user_id: value(3),
            to: value(4),
            content_type: value(5),
            content_encoding: value(6),
            absolute_expiry_time: value(7),
            creation_time: value(8),
            output_name: value(9),
            interface_id: value(10),
            component_name: value(11),
            message_schema: Some(String::new()),
        };
        let messages = [full, D2cMessage::default(), message(&"x".repeat(1000))];
        let mut module = origin("d");
        module.module = Some(ModuleId::new("m").unwrap());
        module.model_id = Some("dtmi:x;1".into());
        let of_hub = |source| Origin { source, ..origin("d") };
        for origin in MessageSource::ALL.map(of_hub).into_iter().chain([module]) {
            let mut out = b"before".to_vec();
            let last = encode_batch(&mut out, &origin, &messages);
            let payload = Bytes::from(out).slice(6..);

            let declared = <(Origin, Vec<D2cMessage>)>::read(Payload::from(&payload)).unwrap();
            let mut again = Vec::new();
            declared.write_content(&mut again);
            assert_eq!(again, payload);

            let batch = decode_batch(&payload, 3).unwrap();
            assert_eq!(batch.origin, origin);
            assert_eq!(batch.events[0].0, 0);
            assert_eq!(batch.events[2].0, last as u64);
            let decoded: Vec<_> =
                batch.events.into_iter().map(|(_, e)| decode::<D2cMessage>(&e).unwrap()).collect();
            assert_eq!(decoded, messages);
        }
    }

    #[test]
    fn a_truncated_batch_is_an_error() {
        let mut out = Vec::new();
        encode_batch(&mut out, &origin("d"), &[message("one"), message("two")]);
        let payload = Bytes::from(out);
        assert!(decode_batch(&payload, 1).is_err());
        assert!(decode_batch(&payload, usize::MAX).is_err());
        for cut in 0..payload.len() {
            assert!(decode_batch(&payload.slice(..cut), 2).is_err(), "{cut}");
        }
    }
}
