//! The symmetric keys of a device, module or policy.

use std::fmt;

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::{Deserialize, Serialize};

use crate::auth::key_mark::KeyMark;
use crate::error::{HubError, refuse};
use crate::limits::{SYMMETRIC_KEY_BYTES_MAX, SYMMETRIC_KEY_BYTES_MIN};

/// The standard alphabet. Padding is optional, because some users remove it from their keys.
pub(crate) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The primary and secondary key in base64. Both are always valid, so that one can be replaced while clients use the
/// other.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SymmetricKeys {
    /// The primary key in base64.
    #[serde(rename = "primaryKey")]
    pub primary: String,
    /// The secondary key in base64.
    #[serde(rename = "secondaryKey")]
    pub secondary: String,
}

impl SymmetricKeys {
    /// Whether one of the keys has this mark.
    pub fn has(&self, mark: KeyMark) -> bool {
        [&self.primary, &self.secondary].into_iter().any(|key| KeyMark::new(&[key]) == mark)
    }

    pub fn validate(&self) -> Result<(), HubError> {
        Self::check_key(&self.primary)?;
        Self::check_key(&self.secondary)
    }

    /// Checks that a key is the base64 encoding of 16 to 64 bytes (service-protocols.md 2.4).
    pub fn check_key(text: &str) -> Result<(), HubError> {
        // Four characters encode three bytes, so a longer text is refused without decoding it.
        if text.len() > SYMMETRIC_KEY_BYTES_MAX.div_ceil(3) * 4 {
            return refuse(format!(
                "symmetric key too long, the maximum is {SYMMETRIC_KEY_BYTES_MAX} bytes"
            ));
        }
        match BASE64.decode(text) {
            Ok(key) if key.len() < SYMMETRIC_KEY_BYTES_MIN => refuse(format!(
                "symmetric key too short, the minimum is {SYMMETRIC_KEY_BYTES_MIN} bytes"
            )),
            Ok(key) if key.len() > SYMMETRIC_KEY_BYTES_MAX => refuse(format!(
                "symmetric key too long, the maximum is {SYMMETRIC_KEY_BYTES_MAX} bytes"
            )),
            Ok(_) => Ok(()),
            Err(_) => refuse("symmetric key must be valid base64"),
        }
    }
}

/// Omits the keys, so that they never appear in logs.
impl fmt::Debug for SymmetricKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SymmetricKeys(..)")
    }
}
