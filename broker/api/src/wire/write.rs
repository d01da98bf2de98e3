//! Appends fields to a buffer.

use prost::encoding::{WireType, encode_varint, encoded_len_varint};

/// Appends a field whose content `fill` appends.
#[inline]
pub fn write_message(number: u32, out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    write_key(number, WireType::LengthDelimited, out);
    // The length precedes the content but is known only afterwards. Most messages need one byte for it.
    out.push(0);
    let start = out.len();
    fill(out);
    match out.len() - start {
        length @ ..0x80 => out[start - 1] = length as u8,
        _ => insert_length(start, out),
    }
}

/// Moves the content from `start` on, to make room for a length of several bytes.
fn insert_length(start: usize, out: &mut Vec<u8>) {
    let end = out.len();
    let length = (end - start) as u64;
    let more = encoded_len_varint(length) - 1;
    out.resize(end + more, 0);
    out.copy_within(start..end, start + more);
    encode_varint(length, &mut &mut out[start - 1..start + more]);
}

/// Appends a text or bytes.
#[inline]
pub fn write_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    write_key(number, WireType::LengthDelimited, out);
    write_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a number.
#[inline]
pub fn write_number(number: u32, value: u64, out: &mut Vec<u8>) {
    write_key(number, WireType::Varint, out);
    write_varint(value, out);
}

#[inline]
pub(super) fn write_key(number: u32, kind: WireType, out: &mut Vec<u8>) {
    write_varint(u64::from((number << 3) | kind as u32), out);
}

/// Faster than prost's function, which appends each byte as a slice.
#[inline]
pub(super) fn write_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
