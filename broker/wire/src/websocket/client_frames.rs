//! Encodes the frames of a client, which are masked (RFC 6455 5.1).
//!
//! Use a new, unpredictable mask for each frame (RFC 6455 10.3).

use super::close::CloseCode;
use super::decode::unmask;
use super::encode::DataHeader;
use super::{CONTROL_BYTES_MAX, opcode};

const FIN: u8 = 0x80;
const MASKED: u8 = 0x80;

/// Appends a binary message with a single frame.
pub fn data(out: &mut Vec<u8>, payload: &[u8], mask: [u8; 4]) {
    frame(out, opcode::BINARY, payload, mask);
}

/// Appends the reply to a ping. `payload` is the payload of the ping.
pub fn pong(out: &mut Vec<u8>, payload: &[u8], mask: [u8; 4]) {
    frame(out, opcode::PONG, &payload[..payload.len().min(CONTROL_BYTES_MAX)], mask);
}

pub fn close(out: &mut Vec<u8>, code: CloseCode, mask: [u8; 4]) {
    frame(out, opcode::CLOSE, &code.get().to_be_bytes(), mask);
}

fn frame(out: &mut Vec<u8>, opcode: u8, payload: &[u8], mask: [u8; 4]) {
    // The length is encoded as in the frames of a server.
    let header = DataHeader::new(payload.len());
    out.extend_from_slice(&[FIN | opcode, MASKED | header.bytes()[1]]);
    out.extend_from_slice(&header.bytes()[2..]);
    out.extend_from_slice(&mask);
    let begin = out.len();
    out.extend_from_slice(payload);
    unmask(&mut out[begin..], mask);
}
