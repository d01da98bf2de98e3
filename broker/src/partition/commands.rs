//! Commands as bytes, as the replicated log contains them.

use bytes::{Buf, Bytes};
use ironhub_api::commands::{APPEND_EVENTS, BUNDLE};
use ironhub_domain::event::{D2cMessage, Origin};
use ironhub_domain::partition::{NewBatch, Stream};
use ironhub_domain::time::UnixMs;

use super::event_batch;

pub use ironhub_api::commands::encode;

/// Layout of the header: kind (1 byte), number of events (4), time in Unix ms (8), position of the last event (4);
/// big-endian. With it, a batch can be applied without decoding its events.
const APPEND_HEADER_BYTES: usize = 17;

/// Encodes the messages of one sender as one command with the time `now`. `messages` must not be empty. The engine
/// limits commands to far less than 4 GiB, so all lengths fit.
pub fn append_events(origin: &Origin, now: UnixMs, messages: &[D2cMessage]) -> Bytes {
    let size = event_batch::size_hint(origin, messages);
    let mut out = Vec::with_capacity(APPEND_HEADER_BYTES + size);
    out.push(APPEND_EVENTS);
    out.extend_from_slice(&(messages.len() as u32).to_be_bytes());
    out.extend_from_slice(&now.0.to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    let last_event_at = event_batch::encode_batch(&mut out, origin, messages) as u32;
    out[13..APPEND_HEADER_BYTES].copy_from_slice(&last_event_at.to_be_bytes());
    out.into()
}

/// Encodes a change together with batches from [`append_events`] for one or several event logs. The batches are
/// appended only if the change succeeds. Without a change (`None`), they are always appended.
///
/// Layout: kind (1 byte), length of the change (4), the change, and for each batch its event log (4), its length (4)
/// and the batch.
pub fn bundle(change: Option<&[u8]>, batches: &[(Stream, Bytes)]) -> Bytes {
    let change = change.unwrap_or_default();
    let size = 5 + change.len() + batches.iter().map(|(_, batch)| 8 + batch.len()).sum::<usize>();
    let mut out = Vec::with_capacity(size);
    out.push(BUNDLE);
    // The engine limits commands to far less than 4 GiB.
    out.extend_from_slice(&(change.len() as u32).to_be_bytes());
    out.extend_from_slice(change);
    for (Stream(stream), batch) in batches {
        out.extend_from_slice(&stream.to_be_bytes());
        out.extend_from_slice(&(batch.len() as u32).to_be_bytes());
        out.extend_from_slice(batch);
    }
    out.into()
}

/// Whether the command is a bundle of a change and events.
pub(super) fn is_bundle(command: &[u8]) -> bool {
    command.first() == Some(&BUNDLE)
}

/// The batches of a bundle with their event logs.
type Batches<'c> = Vec<(Stream, &'c [u8])>;

/// Splits a bundle into the change and the batches. Returns `None` if a length is wrong.
pub(super) fn split_bundle(command: &[u8]) -> Option<(&[u8], Batches<'_>)> {
    let (length, rest) = command.get(1..)?.split_first_chunk()?;
    let (change, mut rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let stream = Stream(rest.try_get_u32().ok()?);
        let length = rest.try_get_u32().ok()? as usize;
        batches.push((stream, rest.split_off(..length)?));
    }
    Some((change, batches))
}

/// Whether the command is a batch of events for the built-in endpoint.
pub(super) fn is_append(command: &[u8]) -> bool {
    command.first() == Some(&APPEND_EVENTS)
}

/// Whether the command changes no record. A bundle begins with the length of its change.
pub(super) fn has_only_events(command: &[u8]) -> bool {
    is_append(command) || command.starts_with(&[BUNDLE, 0, 0, 0, 0])
}

/// Splits a batch of events into the data for numbering it and the encoded events. Returns `None` if it is too short.
pub(super) fn split_append(command: &[u8]) -> Option<(NewBatch, &[u8])> {
    let (header, payload) = command.split_at_checked(APPEND_HEADER_BYTES)?;
    let append = NewBatch {
        count: u32::from_be_bytes(header[1..5].try_into().ok()?),
        stamped: UnixMs(u64::from_be_bytes(header[5..13].try_into().ok()?)),
        last_event_at: u32::from_be_bytes(header[13..17].try_into().ok()?),
        bytes: u32::try_from(payload.len()).ok()?,
    };
    Some((append, payload))
}
