//! Checks the signatures of tokens.

use base64::Engine as _;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

use crate::auth::percent;
use crate::auth::sas_token::{SIGNATURE_BYTES, SasToken};
use crate::auth::symmetric_keys::{BASE64, SymmetricKeys};

/// How a client derives the HMAC key from the text of a key (service-protocols.md 1.2).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyUse {
    /// Decodes it from base64, like IoT Hub SDKs.
    Decoded,
    /// Uses the bytes of the text, like Event Hubs SDKs.
    Text,
}

/// Finds the key that signed the token. `uses` starts with the most likely one, so that a valid token usually needs one
/// HMAC.
pub(crate) fn find_signing_key<'k>(
    token: &SasToken,
    keys: &'k SymmetricKeys,
    uses: &[KeyUse],
) -> Option<&'k str> {
    let texts = signed_texts(token.resource_raw());
    texts.iter().find_map(|resource| {
        uses.iter().find_map(|&key_use| {
            [&*keys.primary, &*keys.secondary].into_iter().find(|key| {
                sign(key, key_use, resource, token.expiry_raw())
                    .is_some_and(|mac| mac.ct_eq(token.signature()).into())
            })
        })
    })
}

/// The texts that the client may have signed: `sr` as in the token, or before it was encoded or decoded.
fn signed_texts(raw: &str) -> Vec<String> {
    let decoded = percent::decode(raw);
    let mut texts = vec![raw.to_owned()];
    for text in [
        decoded.clone().into_owned(),
        percent::encode_lower(&decoded),
        percent::encode_upper(&decoded),
    ] {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts
}

/// Returns `None` for an empty key. Otherwise everyone could sign tokens for an identity without keys.
fn sign(key: &str, key_use: KeyUse, resource: &str, expiry: &str) -> Option<[u8; SIGNATURE_BYTES]> {
    let key = match key_use {
        KeyUse::Decoded => BASE64.decode(key).ok()?,
        KeyUse::Text => key.as_bytes().to_vec(),
    };
    if key.is_empty() {
        return None;
    }
    let mut mac = Hmac::<Sha256>::new_from_slice(&key).ok()?;
    mac.update(resource.as_bytes());
    mac.update(b"\n");
    mac.update(expiry.as_bytes());
    Some(mac.finalize().into_bytes().into())
}
