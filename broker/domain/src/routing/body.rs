//! The body of a message as JSON, for conditions (service-protocols.md 4.11).

use std::borrow::Cow;

use serde_json::Value;

use crate::event::SystemProperties;
use crate::json;

/// Parses the body of a message. Returns `None` unless the system properties declare JSON in UTF-8, UTF-16 or UTF-32,
/// and the body is JSON, possibly with a zero byte at the end, as firmware in C sends it (see [`json`]). The result can
/// need 33 MB, so each thread keeps at most one, and only while it evaluates the routes.
pub fn parse(system: &SystemProperties, body: &[u8]) -> Option<Value> {
    let content_type = system.content_type.as_deref()?;
    let content_type = content_type.split(';').next().unwrap_or_default().trim();
    if !content_type.eq_ignore_ascii_case("application/json") {
        return None;
    }
    let encoding = system.content_encoding.as_deref()?.trim().to_ascii_lowercase();
    let text: Cow<'_, [u8]> = match encoding.as_str() {
        "utf-8" => Cow::Borrowed(body),
        "utf-16" => Cow::Owned(decode_utf16(body)?.into_bytes()),
        "utf-32" => Cow::Owned(decode_utf32(body)?.into_bytes()),
        _ => return None,
    };
    json::read(&text, |text| serde_json::from_slice(text)).ok()
}

/// Without a byte order mark, the text is little-endian, as .NET writes it.
fn decode_utf16(body: &[u8]) -> Option<String> {
    let (decode, body): (fn([u8; 2]) -> u16, _) = match body {
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        [0xff, 0xfe, rest @ ..] | rest => (u16::from_le_bytes, rest),
    };
    let (units, []) = body.as_chunks() else { return None };
    char::decode_utf16(units.iter().copied().map(decode)).collect::<Result<_, _>>().ok()
}

fn decode_utf32(body: &[u8]) -> Option<String> {
    let (decode, body): (fn([u8; 4]) -> u32, _) = match body {
        [0, 0, 0xfe, 0xff, rest @ ..] => (u32::from_be_bytes, rest),
        [0xff, 0xfe, 0, 0, rest @ ..] | rest => (u32::from_le_bytes, rest),
    };
    let (units, []) = body.as_chunks() else { return None };
    units.iter().map(|bytes| char::from_u32(decode(*bytes))).collect()
}
