//! Percent-encoding as in the device protocols (device-protocols.md 2.6).
//!
//! `+` is a plus sign, not a space. A `%` without two hex digits after it is not an error, but a percent sign.

use std::borrow::Cow;

use hex::FromHex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All characters except the unreserved characters of RFC 3986.
pub const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Decodes all sequences that are valid UTF-8. Others stay as they are, as in Azure IoT Hub: firmware that encodes `°` in
/// Latin-1 sends `%B0`. `percent_encoding` can only replace or reject them. Allocates only if `text` contains a percent sign.
pub fn decode(text: &str) -> Cow<'_, str> {
    let mut rest = text;
    let mut decoded = String::new();
    while let Some(at) = rest.find('%') {
        decoded.reserve(rest.len());
        let (plain, encoded) = rest.split_at(at);
        decoded.push_str(plain);
        // A character has at most four bytes.
        let mut bytes = [0; 4];
        let escapes = encoded.as_bytes().chunks(3).map_while(decode_escape);
        let count = bytes.iter_mut().zip(escapes).map(|(byte, escaped)| *byte = escaped).count();
        match bytes[..count].utf8_chunks().next().map(|chunk| chunk.valid()) {
            None | Some("") => {
                decoded.push('%');
                rest = &encoded[1..];
            }
            Some(valid) => {
                decoded.push_str(valid);
                rest = &encoded[3 * valid.len()..];
            }
        }
    }
    if decoded.is_empty() {
        return Cow::Borrowed(rest);
    }
    decoded.push_str(rest);
    Cow::Owned(decoded)
}

/// Decodes a sequence such as `%20`.
fn decode_escape(sequence: &[u8]) -> Option<u8> {
    let [b'%', high, low] = *sequence else { return None };
    <[u8; 1]>::from_hex([high, low]).ok().map(|[byte]| byte)
}

/// Appends `text`. Encodes all characters except `A-Z a-z 0-9 - . _ ~`.
pub fn encode(text: &str, out: &mut String) {
    out.extend(utf8_percent_encode(text, ENCODED));
}
