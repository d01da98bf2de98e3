//! Percent-encoding of path segments and token fields (RFC 3986 2.1).

use std::borrow::Cow;

use ironhub_wire::mqtt::percent::ENCODED;
use percent_encoding::{percent_decode_str, utf8_percent_encode};

/// Replaces all characters except unreserved ones by `%XX`, with uppercase digits.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Decodes `%XX` once. Other characters, including `+`, are not changed. Returns `None` if `%` is not followed by two
/// hexadecimal digits, or if the result is not UTF-8.
pub fn decode(text: &str) -> Option<String> {
    if !text.split('%').skip(1).all(starts_with_two_digits) {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok().map(Cow::into_owned)
}

fn starts_with_two_digits(text: &str) -> bool {
    text.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unreserved_characters_are_not_encoded() {
        assert_eq!(encode("aZ0-._~"), "aZ0-._~");
        assert_eq!(encode("a/b+c=d e#%"), "a%2Fb%2Bc%3Dd%20e%23%25");
        assert_eq!(encode("\u{e9}"), "%C3%A9");
    }

    #[test]
    fn text_is_decoded_once_and_invalid_encodings_are_rejected() {
        for (text, expected) in [
            ("a+b%20c", Some("a+b c")),
            ("%2f%2F%252F", Some("//%2F")),
            ("%c3%A9\u{e9}", Some("\u{e9}\u{e9}")),
            ("%", None),
            ("%2", None),
            ("%%41", None),
            ("%4%41", None),
            ("%zz", None),
            ("%+1", None),
            ("%ff", None),
        ] {
            assert_eq!(decode(text).as_deref(), expected, "{text}");
        }
    }
}
