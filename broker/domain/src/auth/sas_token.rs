//! SAS tokens: a text with four fields (device-protocols.md 1.2).

use std::fmt;

use base64::Engine as _;

use crate::auth::percent;
use crate::auth::symmetric_keys::BASE64;
use crate::limits::{SAS_CLOCK_SKEW_MS, SAS_TOKEN_BYTES_MAX};
use crate::time::UnixMs;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SasError {
    #[error("token too long: {0} bytes, the maximum is {SAS_TOKEN_BYTES_MAX}")]
    TooLong(usize),
    #[error("token must begin with SharedAccessSignature")]
    Scheme,
    #[error("token without field {0:?}")]
    Missing(&'static str),
    /// A field occurs twice, so it is not clear what was signed.
    #[error("token with duplicate field {0:?}")]
    Repeated(&'static str),
    /// `sig` does not contain 32 bytes in base64.
    #[error("token signature must be 32 bytes in base64")]
    Signature,
    /// `se` is not a decimal number.
    #[error("token expiry must be a decimal number of seconds")]
    Expiry,
}

/// Provisioning hashes the expiry with the keys of all groups, so it must not be padded.
const EXPIRY_DIGITS_MAX: usize = 32;

/// Length of an HMAC-SHA256 in bytes.
pub(crate) const SIGNATURE_BYTES: usize = 32;

/// A parsed token. Its signature is not verified yet, see [`crate::auth::check`].
#[derive(Clone, PartialEq, Eq)]
pub struct SasToken {
    /// The field `sr`, exactly as in the token, because the signature covers this text.
    resource_raw: String,
    /// The field `se`, exactly as in the token.
    expiry_raw: String,
    expires: UnixMs,
    signature: [u8; SIGNATURE_BYTES],
    /// The decoded field `skn`. An empty field counts as absent, because the C SDK sends one for file uploads.
    key_name: Option<String>,
}

impl SasToken {
    /// Parses a token: the scheme, white space, and the fields in any order. Unknown fields are ignored.
    pub fn parse(text: &str) -> Result<Self, SasError> {
        if text.len() > SAS_TOKEN_BYTES_MAX {
            return Err(SasError::TooLong(text.len()));
        }
        let (scheme, fields) =
            text.trim().split_once(|c: char| c.is_ascii_whitespace()).ok_or(SasError::Scheme)?;
        // A token is an HTTP authentication scheme, and these are case-insensitive (RFC 9110 11.1).
        if !scheme.eq_ignore_ascii_case("SharedAccessSignature") {
            return Err(SasError::Scheme);
        }
        let mut sr = None;
        let mut sig = None;
        let mut se = None;
        let mut skn = None;
        for field in fields.trim_start().split('&') {
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            let (slot, name) = match name {
                "sr" => (&mut sr, "sr"),
                "sig" => (&mut sig, "sig"),
                "se" => (&mut se, "se"),
                "skn" => (&mut skn, "skn"),
                _ => continue,
            };
            if slot.replace(value).is_some() {
                return Err(SasError::Repeated(name));
            }
        }
        let resource_raw = sr.ok_or(SasError::Missing("sr"))?.to_owned();
        let sig = sig.ok_or(SasError::Missing("sig"))?;
        let expiry_raw = se.ok_or(SasError::Missing("se"))?.to_owned();
        Ok(Self {
            signature: parse_signature(sig)?,
            expires: parse_expiry(&expiry_raw)?,
            key_name: skn.map(|name| percent::decode(name).into_owned()).filter(|n| !n.is_empty()),
            resource_raw,
            expiry_raw,
        })
    }

    /// The field `sr` as in the token, without decoding.
    pub fn resource_raw(&self) -> &str {
        &self.resource_raw
    }

    /// The name of the shared access policy, if the token contains one.
    pub fn key_name(&self) -> Option<&str> {
        self.key_name.as_deref()
    }

    pub fn expires(&self) -> UnixMs {
        self.expires
    }

    /// Whether the token has expired, taking differences between clocks into account.
    pub fn is_expired(&self, now: UnixMs) -> bool {
        self.expires.0.saturating_add(SAS_CLOCK_SKEW_MS) <= now.0
    }

    pub(crate) fn signature(&self) -> &[u8; SIGNATURE_BYTES] {
        &self.signature
    }

    pub(crate) fn expiry_raw(&self) -> &str {
        &self.expiry_raw
    }
}

/// Only percent-decoded: a `+` is a base64 digit, not a space.
fn parse_signature(raw: &str) -> Result<[u8; SIGNATURE_BYTES], SasError> {
    let bytes = BASE64.decode(percent::decode(raw).as_bytes()).map_err(|_| SasError::Signature)?;
    bytes.try_into().map_err(|_| SasError::Signature)
}

/// If the number is too large, the token never expires.
fn parse_expiry(raw: &str) -> Result<UnixMs, SasError> {
    if !(1..=EXPIRY_DIGITS_MAX).contains(&raw.len())
        || !raw.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Err(SasError::Expiry);
    }
    Ok(UnixMs(raw.parse::<u64>().unwrap_or(u64::MAX).saturating_mul(1000)))
}

/// Omits the signature: everyone who has the token can use it, so it must not appear in logs.
impl fmt::Debug for SasToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SasToken")
            .field("sr", &self.resource_raw)
            .field("se", &self.expiry_raw)
            .field("skn", &self.key_name)
            .finish_non_exhaustive()
    }
}
