//! Decodes frames in place.

use super::close::{CloseCode, Violation};
use super::{CONTROL_BYTES_MAX, opcode};

/// 2 bytes, an 8-byte length and a 4-byte mask.
const HEADER_BYTES_MAX: usize = 14;

/// The reason why the stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The peer sent a close frame, possibly with a status code.
    Closed(Option<CloseCode>),
    /// The peer broke the protocol.
    Violation(Violation),
}

/// Decodes the frames of a client. Use [`Decoder::for_server_frames`] for those of a server.
///
/// Stores only an incomplete header and the payload of an incomplete control frame.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The peer is a server, whose frames are not masked.
    unmasked: bool,
    /// The bytes of an incomplete header.
    header: [u8; HEADER_BYTES_MAX],
    header_length: u8,
    /// The frame whose payload is incomplete.
    frame: Option<Frame>,
    /// A message has started, but its last frame has not arrived.
    in_message: bool,
    /// The payload of an incomplete control frame.
    control: Vec<u8>,
    /// The payload of the last ping, until it is answered.
    ping: Option<Vec<u8>>,
    end: Option<StreamEnd>,
}

#[derive(Clone, Copy, Debug)]
struct Frame {
    opcode: u8,
    remaining: u64,
    /// Rotated so that the first byte applies to the next byte of the payload.
    mask: [u8; 4],
}

impl Decoder {
    /// Decodes the frames of a server.
    pub fn for_server_frames() -> Self {
        Self { unmasked: true, ..Self::default() }
    }

    /// Removes headers and control frames from `bytes`. Moves the data to the front of `bytes` and returns its length.
    ///
    /// `bytes` may start and end within a frame. Returns 0 after the stream has ended; see [`Decoder::end`].
    pub fn decode(&mut self, bytes: &mut [u8]) -> usize {
        let mut from = 0;
        let mut to = 0;
        while from < bytes.len() && self.end.is_none() {
            let Some(frame) = &mut self.frame else {
                self.take_header(bytes[from]);
                from += 1;
                continue;
            };
            let left = bytes.len() - from;
            let count = usize::try_from(frame.remaining).unwrap_or(left).min(left);
            let piece = &mut bytes[from..from + count];
            unmask(piece, frame.mask);
            frame.mask.rotate_left(count % 4);
            frame.remaining -= count as u64;
            if is_control(frame.opcode) {
                self.control.extend_from_slice(piece);
            } else {
                bytes.copy_within(from..from + count, to);
                to += count;
            }
            from += count;
            self.finish_frame();
        }
        to
    }

    /// Returns `None` while the stream is open.
    pub fn end(&self) -> Option<StreamEnd> {
        self.end
    }

    /// Returns the payload of the last ping that was not answered. Earlier pings need no reply (RFC 6455 5.5.3).
    pub fn take_ping(&mut self) -> Option<Vec<u8>> {
        self.ping.take()
    }

    fn take_header(&mut self, byte: u8) {
        let at = usize::from(self.header_length);
        self.header[at] = byte;
        self.header_length += 1;
        let outcome = match at {
            0 => self.check_first(byte),
            1 => self.check_second(byte).and_then(|()| self.begin_frame()),
            _ => self.begin_frame(),
        };
        if let Err(violation) = outcome {
            self.end = Some(StreamEnd::Violation(violation));
        }
    }

    /// Checked before the rest of the header arrives, so that invalid frames are rejected early.
    fn check_first(&self, byte: u8) -> Result<(), Violation> {
        let fin = byte & 0x80 != 0;
        let opcode = byte & 0x0f;
        if byte & 0x70 != 0 {
            return Err(Violation::ReservedBits);
        }
        match opcode {
            opcode::CONTINUATION if !self.in_message => Err(Violation::Order),
            opcode::BINARY | opcode::TEXT if self.in_message => Err(Violation::Order),
            opcode::TEXT => Err(Violation::Text),
            opcode::CLOSE | opcode::PING | opcode::PONG if !fin => Err(Violation::Control),
            opcode::CONTINUATION | opcode::BINARY => Ok(()),
            opcode::CLOSE | opcode::PING | opcode::PONG => Ok(()),
            other => Err(Violation::Opcode(other)),
        }
    }

    fn check_second(&self, byte: u8) -> Result<(), Violation> {
        match (byte & 0x80 == 0, self.unmasked) {
            (true, false) => return Err(Violation::Unmasked),
            (false, true) => return Err(Violation::Masked),
            (true, true) | (false, false) => {}
        }
        if is_control(self.header[0] & 0x0f) && usize::from(byte & 0x7f) > CONTROL_BYTES_MAX {
            return Err(Violation::Control);
        }
        Ok(())
    }

    /// Starts the frame if its header is complete. Accepts lengths that are not in the shortest form.
    fn begin_frame(&mut self) -> Result<(), Violation> {
        let length_bytes = match self.header[1] & 0x7f {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let mask_at = 2 + length_bytes;
        let mask_bytes = if self.unmasked { 0 } else { 4 };
        if usize::from(self.header_length) < mask_at + mask_bytes {
            return Ok(());
        }
        let remaining = match length_bytes {
            0 => u64::from(self.header[1] & 0x7f),
            _ => self.header[2..mask_at].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        };
        if remaining >> 63 != 0 {
            return Err(Violation::Length);
        }
        let mut mask = [0; 4];
        mask[..mask_bytes].copy_from_slice(&self.header[mask_at..mask_at + mask_bytes]);
        let fin = self.header[0] & 0x80 != 0;
        let opcode = self.header[0] & 0x0f;
        if !is_control(opcode) {
            self.in_message = !fin;
        }
        self.header_length = 0;
        self.frame = Some(Frame { opcode, remaining, mask });
        self.finish_frame();
        Ok(())
    }

    /// Ends the frame if its payload is complete.
    fn finish_frame(&mut self) {
        let Some(frame) = self.frame.take_if(|frame| frame.remaining == 0) else { return };
        match frame.opcode {
            opcode::PING => self.ping = Some(std::mem::take(&mut self.control)),
            opcode::PONG => self.control = Vec::new(),
            opcode::CLOSE => {
                let end = close_code(&std::mem::take(&mut self.control));
                self.end = Some(end.map_or_else(StreamEnd::Violation, StreamEnd::Closed));
            }
            _ => {}
        }
    }
}

fn is_control(opcode: u8) -> bool {
    opcode & 0x8 != 0
}

/// Ignores the text after the status code.
fn close_code(payload: &[u8]) -> Result<Option<CloseCode>, Violation> {
    match payload {
        [] => Ok(None),
        [high, low, ..] => {
            let code = CloseCode::from_wire(u16::from_be_bytes([*high, *low]));
            code.map(Some).ok_or(Violation::CloseCode)
        }
        [_] => Err(Violation::CloseCode),
    }
}

/// Masks or unmasks `bytes`, which is the same operation (RFC 6455 5.3). Processes eight bytes at a time.
pub(super) fn unmask(bytes: &mut [u8], mask: [u8; 4]) {
    let [a, b, c, d] = mask;
    let wide = u64::from_ne_bytes([a, b, c, d, a, b, c, d]);
    let (words, rest) = bytes.as_chunks_mut::<8>();
    for word in words {
        *word = (u64::from_ne_bytes(*word) ^ wide).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask.into_iter().cycle()) {
        *byte ^= mask;
    }
}
