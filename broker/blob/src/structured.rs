//! Structured messages: content with checksums, which newer storage clients send and request with the header
//! `x-ms-structured-body`. Numbers are little-endian.
//!
//! ```text
//! version 1 (1 byte), length of the message (8), flags 1 (2), number of segments (2)
//! for each segment: number from 1 (2), length (8), content, CRC-64 of the content (8)
//! CRC-64 of the content of all segments (8)
//! ```

use bytes::Bytes;

use super::checksum::{Crc64, Mismatch};

/// The only value of the header that is supported, and the only one that clients send.
pub const FORMAT: &str = "XSM/1.0; properties=crc64";
/// Bytes that are added to content by [`Encoder`].
pub const ADDED_BYTES: u64 = 39;
const VERSION: u8 = 1;
const WITH_CRC64: u64 = 1;

/// Reads the content of a message and compares its checksums.
#[derive(Default)]
pub struct Decoder {
    next: Part,
    /// The beginning of the next header or checksum.
    buffer: Vec<u8>,
    /// The number of the current segment.
    segment: u64,
    segments: u64,
    /// The bytes that remain of the current segment's content.
    remaining: u64,
    segment_sum: Crc64,
    sum: Crc64,
}

/// A part of a message.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Header,
    SegmentHeader,
    Content,
    SegmentSum,
    Sum,
    End,
}

impl Part {
    /// The length of a header or checksum, in bytes.
    fn bytes(self) -> usize {
        match self {
            Self::Header => 13,
            Self::SegmentHeader => 10,
            Self::SegmentSum | Self::Sum => 8,
            Self::Content | Self::End => 0,
        }
    }
}

impl Decoder {
    /// Takes bytes from `data` and returns the next piece of content. Returns `None` when it needs more data.
    pub fn next<'d>(&mut self, data: &mut &'d [u8]) -> Result<Option<&'d [u8]>, Mismatch> {
        while !data.is_empty() {
            if self.next == Part::Content {
                let length = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(data.len());
                let (content, rest) = data.split_at(length);
                *data = rest;
                self.remaining -= length as u64;
                self.segment_sum.update(content);
                self.sum.update(content);
                if self.remaining == 0 {
                    self.next = Part::SegmentSum;
                }
                return Ok(Some(content));
            }
            let missing = self.next.bytes() - self.buffer.len();
            if missing == 0 {
                return Err(Mismatch::Structure);
            }
            let (part, rest) = data.split_at(missing.min(data.len()));
            *data = rest;
            self.buffer.extend_from_slice(part);
            if part.len() == missing {
                let whole = std::mem::take(&mut self.buffer);
                self.next = self.read_part(&whole)?;
            }
        }
        Ok(None)
    }

    /// Reads a complete header or checksum, and returns the part that follows it.
    fn read_part(&mut self, whole: &[u8]) -> Result<Part, Mismatch> {
        match self.next {
            Part::Header => {
                if read_number(whole, 0, 1) != u64::from(VERSION)
                    || read_number(whole, 9, 2) != WITH_CRC64
                {
                    return Err(Mismatch::Structure);
                }
                self.segments = read_number(whole, 11, 2);
                Ok(self.next_segment())
            }
            Part::SegmentHeader => {
                self.segment += 1;
                if read_number(whole, 0, 2) != self.segment {
                    return Err(Mismatch::Structure);
                }
                self.remaining = read_number(whole, 2, 8);
                self.segment_sum = Crc64::default();
                Ok(if self.remaining == 0 { Part::SegmentSum } else { Part::Content })
            }
            Part::SegmentSum if read_number(whole, 0, 8) == self.segment_sum.value() => {
                Ok(self.next_segment())
            }
            Part::Sum if read_number(whole, 0, 8) == self.sum.value() => Ok(Part::End),
            Part::SegmentSum | Part::Sum => Err(Mismatch::Crc64),
            Part::Content | Part::End => Err(Mismatch::Structure),
        }
    }

    /// The part that follows the header or a segment.
    fn next_segment(&self) -> Part {
        if self.segment == self.segments { Part::Sum } else { Part::SegmentHeader }
    }

    /// Checks that the message is complete.
    pub fn finish(self) -> Result<(), Mismatch> {
        if self.next == Part::End { Ok(()) } else { Err(Mismatch::Structure) }
    }
}

/// Reads a little-endian number of `bytes` bytes at the position `from`.
fn read_number(part: &[u8], from: usize, bytes: usize) -> u64 {
    let digits = part.iter().skip(from).take(bytes).rev();
    digits.fold(0, |number, digit| number << 8 | u64::from(*digit))
}

/// Writes a message with one segment.
#[derive(Default)]
pub struct Encoder(Crc64);

impl Encoder {
    /// The bytes that precede `length` bytes of content.
    pub fn begin(length: u64) -> Bytes {
        let mut message = vec![VERSION];
        message.extend((length + ADDED_BYTES).to_le_bytes());
        message.extend([WITH_CRC64 as u8, 0, 1, 0, 1, 0]);
        message.extend(length.to_le_bytes());
        message.into()
    }

    /// Adds content to the checksum.
    pub fn update(&mut self, content: &[u8]) {
        self.0.update(content);
    }

    /// The bytes that follow the content.
    pub fn end(self) -> Bytes {
        [self.0.value().to_le_bytes(); 2].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// "123456789" in segments of five bytes, as `StructuredMessageEncodeStream` of azure-storage-blob 12.31.1 (Python)
    /// writes it.
    const MESSAGE: &str = "01420000000000000001000200010005000000000000003132333435f8ca62ffb7e26a1602000400000000000000363738393707d0428f36d6e08898790a86148bae";

    fn message() -> Vec<u8> {
        hex::decode(MESSAGE).unwrap()
    }

    fn decode(message: &[u8], piece: usize) -> Result<Vec<u8>, Mismatch> {
        let mut decoder = Decoder::default();
        let mut content = Vec::new();
        for mut data in message.chunks(piece) {
            while let Some(next) = decoder.next(&mut data)? {
                content.extend_from_slice(next);
            }
        }
        decoder.finish().map(|()| content)
    }

    #[test]
    fn messages_are_read_in_pieces_of_any_length() {
        let message = message();
        for piece in 1..=message.len() {
            assert_eq!(decode(&message, piece).unwrap(), b"123456789", "{piece}");
        }
    }

    #[test]
    fn every_changed_missing_or_additional_byte_is_noticed() {
        let message = message();
        for at in (0..message.len()).filter(|at| !(1..9).contains(at)) {
            let mut changed = message.clone();
            changed[at] ^= 1;
            assert!(decode(&changed, 7).is_err(), "{at}");
            assert_eq!(decode(&message[..at], 7), Err(Mismatch::Structure), "{at}");
        }
        let longer = [&message[..], b"x"].concat();
        assert_eq!(decode(&longer, 7), Err(Mismatch::Structure));
    }

    #[test]
    fn written_messages_can_be_read() {
        for content in ["", "123456789"] {
            let mut encoder = Encoder::default();
            encoder.update(content.as_bytes());
            let begin = Encoder::begin(content.len() as u64);
            let message = [&begin[..], content.as_bytes(), &encoder.end()].concat();
            assert_eq!(message.len() as u64, content.len() as u64 + ADDED_BYTES);
            assert_eq!(message[1..9], (message.len() as u64).to_le_bytes());
            assert_eq!(decode(&message, 7).unwrap(), content.as_bytes());
        }
    }
}
