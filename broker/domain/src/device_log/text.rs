//! Makes text from clients safe to store and to show.

/// Maximum length of the detail of an entry, in bytes. Two thumbprints and a device id fit.
pub(super) const DETAIL_BYTES_MAX: usize = 320;

/// The texts that precede secrets in tokens and connection strings, in lower case. People paste these into the wrong field.
const SECRET_MARKERS: [&str; 5] =
    ["sig=", "sig%3d", "sharedaccesskey", "sharedaccesssignature=", "password="];

/// Length of the shortest key in base64.
const KEY_CHARS_MIN: usize = 24;

/// Whether an id or user name looks like a token, a connection string or a key with its padding.
pub fn may_be_secret(name: &str) -> bool {
    let lower = name.trim().to_ascii_lowercase();
    let is_base64 = lower.chars().all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c));
    (is_base64 && lower.len() >= KEY_CHARS_MIN && lower.ends_with('='))
        || SECRET_MARKERS.iter().any(|marker| lower.contains(marker))
}

/// Cuts the text at its first secret and at the maximum length, and escapes everything but printable ASCII.
pub(super) fn sanitize(text: &str) -> Box<str> {
    let head = &text[..text.floor_char_boundary(2 * DETAIL_BYTES_MAX)];
    let lower = head.to_ascii_lowercase();
    let secret = SECRET_MARKERS.iter().filter_map(|marker| lower.find(marker)).min();
    let mut safe = String::new();
    for c in head[..secret.unwrap_or(head.len())].chars() {
        if safe.len() >= DETAIL_BYTES_MAX {
            return (safe + "...").into();
        }
        if c == ' ' || c.is_ascii_graphic() {
            safe.push(c);
        } else {
            safe.extend(c.escape_default());
        }
    }
    if secret.is_some() {
        safe.push_str("[secret removed]");
    }
    safe.into()
}
