//! Percent-encoding (RFC 3986 2.1). Decoding accepts text that was never encoded.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All characters except the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Decodes `%XX`. Other `%` characters stay, because device ids can contain them and the C SDK does not encode ids.
/// Invalid UTF-8 becomes U+FFFD, which matches no id.
pub(crate) fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// Encodes with upper-case digits: `%2F`.
pub(crate) fn encode_upper(text: &str) -> String {
    let mut out = String::with_capacity(text.len() * 3);
    out.extend(utf8_percent_encode(text, ENCODED));
    out
}

/// Encodes with lower-case digits: `%2f`.
pub(crate) fn encode_lower(text: &str) -> String {
    let mut out = String::with_capacity(text.len() * 3);
    for piece in utf8_percent_encode(text, ENCODED) {
        let start = out.len();
        out.push_str(piece);
        if piece.starts_with('%') {
            out[start..].make_ascii_lowercase();
        }
    }
    out
}
