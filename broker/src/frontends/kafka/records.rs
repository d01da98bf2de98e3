//! Encodes events as record batches (kafka.apache.org/documentation/#recordbatch). No I/O.
//!
//! The encoder of `kafka_protocol` keeps headers in a map, which would lose properties with the same name.

use bytes::BufMut;
use ironhub_domain::event::Event;
use ironhub_domain::hub_settings::HeaderEncoding;

use crate::frontends::annotations;

/// The size of a batch without records.
const HEADER_BYTES: usize = 61;
/// Positions in a batch: the first byte that its length counts, and the first one that its checksum covers.
const AFTER_LENGTH: usize = 12;
const AFTER_CHECKSUM: usize = 21;
const FORMAT: u8 = 2;

/// Type codes of AMQP 1.0 part 1.6.
mod amqp {
    pub(super) const NULL: u8 = 0x40;
    pub(super) const TIMESTAMP: u8 = 0x83;
    pub(super) const STR8: u8 = 0xa1;
    pub(super) const STR32: u8 = 0xb1;
}

/// Keeps its buffers between records, whose lengths and counts precede their content.
pub(super) struct BatchEncoder {
    encoding: HeaderEncoding,
    start: Vec<u8>,
    headers: Vec<u8>,
    header_count: i64,
}

impl BatchEncoder {
    pub(super) fn new(encoding: HeaderEncoding) -> Self {
        Self { encoding, start: Vec::new(), headers: Vec::with_capacity(512), header_count: 0 }
    }

    /// Appends one batch of at most `room` bytes, and returns the number of its events. The first event of a response must always
    /// fit, or its consumer would be stuck (KIP-74). A batch ends at the gap of a restore, which its 32-bit offsets cannot span.
    pub(super) fn append(
        &mut self,
        out: &mut Vec<u8>,
        events: &[Event],
        room: usize,
        is_first: bool,
    ) -> usize {
        let Some(first) = events.first() else { return 0 };
        let begin = out.len();
        out.put_bytes(0, HEADER_BYTES);
        let (mut end, mut count) = (begin, 0);
        for (event, _) in events
            .iter()
            .zip(first.sequence..)
            .take_while(|(event, sequence)| event.sequence == *sequence)
        {
            self.put_record(out, event, first);
            if out.len() - begin > room && (count > 0 || !is_first) {
                break;
            }
            (end, count) = (out.len(), count + 1);
        }
        out.truncate(end);
        if count > 0 {
            write_header(&mut out[begin..], &events[..count]);
        }
        count
    }

    fn put_record(&mut self, out: &mut Vec<u8>, event: &Event, first: &Event) {
        self.collect_headers(event);
        let (start, body) = (&mut self.start, &event.message.body);
        start.clear();
        // Attributes.
        start.push(0);
        put_varint(start, event.enqueued.0 as i64 - first.enqueued.0 as i64);
        put_varint(start, (event.sequence - first.sequence) as i64);
        put_field(start, &[], event.origin.device.as_str().as_bytes());
        put_varint(start, body.len() as i64);
        let body_at = start.len();
        put_varint(start, self.header_count);
        put_varint(out, (start.len() + body.len() + self.headers.len()) as i64);
        for part in [&start[..body_at], body, &start[body_at..], &self.headers] {
            out.extend_from_slice(part);
        }
    }

    /// The values of the hub come last: most clients return the last header of a name, and a device must not replace them.
    fn collect_headers(&mut self, event: &Event) {
        self.headers.clear();
        self.header_count = 0;
        for property in &event.message.properties {
            self.add_text(&property.name, property.value.as_deref());
        }
        let system = &event.message.system;
        // Azure Event Hubs sends the fields of the AMQP properties as plain text.
        let fields = [
            ("message-id", &system.message_id),
            ("user-id", &system.user_id),
            ("to", &system.to),
            ("correlation-id", &system.correlation_id),
            ("content-type", &system.content_type),
            ("content-encoding", &system.content_encoding),
            ("absolute-expiry-time", &system.absolute_expiry_time),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                put_field(self.begin_header(name), &[], value.as_bytes());
            }
        }
        for (name, value) in annotations::list(event) {
            self.add_text(name, Some(value));
        }
        match (self.encoding, self.begin_header(annotations::ENQUEUED_TIME)) {
            (HeaderEncoding::Amqp, out) => {
                put_field(out, &[amqp::TIMESTAMP], &event.enqueued.0.to_be_bytes())
            }
            (HeaderEncoding::Text, out) => put_field(out, &[], event.enqueued.iso8601().as_bytes()),
        }
    }

    fn add_text(&mut self, name: &str, value: Option<&str>) {
        let encoding = self.encoding;
        let out = self.begin_header(name);
        match (encoding, value.map(str::as_bytes)) {
            (HeaderEncoding::Text, None) => put_varint(out, -1),
            (HeaderEncoding::Text, Some(text)) => put_field(out, &[], text),
            (HeaderEncoding::Amqp, None) => put_field(out, &[amqp::NULL], &[]),
            (HeaderEncoding::Amqp, Some(text)) => match (text.len() as u32).to_be_bytes() {
                [0, 0, 0, length] => put_field(out, &[amqp::STR8, length], text),
                [a, b, c, d] => put_field(out, &[amqp::STR32, a, b, c, d], text),
            },
        }
    }

    /// Returns the buffer for the value.
    fn begin_header(&mut self, name: &str) -> &mut Vec<u8> {
        self.header_count += 1;
        put_field(&mut self.headers, &[], name.as_bytes());
        &mut self.headers
    }
}

/// Fills in the start of a batch that has these events, at least one.
fn write_header(batch: &mut [u8], events: &[Event]) {
    let length = (batch.len() - AFTER_LENGTH) as u32;
    let (mut start, checked) = batch.split_at_mut(AFTER_CHECKSUM);
    let mut fields = &mut *checked;
    // No compression, and "create time": with "log append time", all records would have the same one.
    fields.put_u16(0);
    fields.put_u32(events.len() as u32 - 1);
    fields.put_u64(events[0].enqueued.0);
    fields.put_u64(events.iter().map(|event| event.enqueued.0).fold(0, u64::max));
    // No producer id, producer epoch or sequence.
    fields.put_bytes(0xff, 8 + 2 + 4);
    fields.put_u32(events.len() as u32);
    start.put_u64(events[0].sequence);
    start.put_u32(length);
    // No leader epoch.
    start.put_i32(-1);
    start.put_u8(FORMAT);
    start.put_u32(crc_fast::crc32_iscsi(checked));
}

/// Writes two parts after their total length.
#[inline]
fn put_field(out: &mut Vec<u8>, prefix: &[u8], bytes: &[u8]) {
    put_varint(out, (prefix.len() + bytes.len()) as i64);
    out.extend_from_slice(prefix);
    out.extend_from_slice(bytes);
}

/// Writes a number in zigzag encoding.
#[inline]
fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
