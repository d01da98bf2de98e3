//! Signs webhook requests according to Standard Webhooks 1.0.0, section "Verifying webhook authenticity": `v1,` and the
//! base64 encoding of HMAC-SHA256 over `{id}.{timestamp}.{body}`. No I/O.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, Mac};
use sha2::Sha256;

/// Header with the id of a request. It is the same for all attempts with the same events.
pub(super) const ID: &str = "webhook-id";
/// Header with the time of an attempt, in seconds since 1970.
pub(super) const TIMESTAMP: &str = "webhook-timestamp";
/// Header with the signature.
pub(super) const SIGNATURE: &str = "webhook-signature";

/// Returns the value of the signature header.
pub(super) fn sign(key: &[u8], id: &str, timestamp: u64, body: &[u8]) -> String {
    let Ok(mut mac) = <Hmac<Sha256> as Mac>::new_from_slice(key) else {
        // Unreachable, because HMAC accepts keys of any length.
        return String::new();
    };
    mac.update(format!("{id}.{timestamp}.").as_bytes());
    mac.update(body);
    format!("v1,{}", BASE64_STANDARD.encode(mac.finalize().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_match_the_specification() {
        // The example is from the tests of the reference libraries.
        let key = BASE64_STANDARD.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signed =
            sign(&key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn all_parts_are_signed() {
        let signed = sign(b"plain secret text", "a", 1, b"x");
        for other in [
            sign(b"plain secret texT", "a", 1, b"x"),
            sign(b"plain secret text", "b", 1, b"x"),
            sign(b"plain secret text", "a", 2, b"x"),
            sign(b"plain secret text", "a", 1, b"y"),
        ] {
            assert_ne!(signed, other);
        }
    }
}
