//! Binds upload URLs to credentials: an upload URL becomes invalid when the credential with which the device requested
//! it is removed, or when the device is deleted.
//!
//! The URL's token contains an encrypted mark of that credential in the field `si`, where Azure's tokens name a stored
//! access policy. The mark is encrypted because an attacker could otherwise use it to check guesses of the device's
//! key.

use std::sync::Arc;
use std::time::Duration;

use hex::FromHex;
use hmac::{Hmac, Mac};
use ironhub_domain::auth::{CREDENTIAL_MARK_BYTES, CredentialMark};
use sha2::Sha256;
use tokio::time::{Instant, sleep};

use super::sas::SasKey;

/// How often the credential of a running transfer is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Returns whether the credential with this mark is still valid for the device with this id.
pub type CredentialCheck = dyn Fn(&str, CredentialMark) -> bool + Send + Sync;

/// The device that an upload URL was issued to.
#[derive(Clone)]
pub(super) struct Bearer {
    device: Box<str>,
    credential: CredentialMark,
    check: Arc<CredentialCheck>,
    checked: Instant,
}

impl Bearer {
    /// Returns the bearer if its credential is still valid.
    pub(super) fn admit(
        device: &str,
        credential: CredentialMark,
        check: Arc<CredentialCheck>,
    ) -> Option<Self> {
        check(device, credential).then(|| Self {
            device: device.into(),
            credential,
            check,
            checked: Instant::now(),
        })
    }

    /// Returns whether the credential was removed. Checks at most once per [`CHECK_EVERY`].
    pub(super) fn is_revoked(&mut self) -> bool {
        if self.checked.elapsed() < CHECK_EVERY {
            return false;
        }
        self.checked = Instant::now();
        !(self.check)(&self.device, self.credential)
    }

    /// Returns when the credential is removed.
    pub(super) async fn wait_for_revocation(&mut self) {
        while !self.is_revoked() {
            sleep(CHECK_EVERY).await;
        }
    }
}

impl SasKey {
    /// Encrypts a mark for a token. `signed` identifies the token, so that equal marks look different in different
    /// tokens.
    pub(super) fn seal(&self, credential: CredentialMark, signed: &str) -> String {
        hex::encode(self.xor_with_pad(credential.0, signed))
    }

    /// Decrypts the output of [`SasKey::seal`].
    pub(super) fn unseal(&self, text: &str, signed: &str) -> Option<CredentialMark> {
        let sealed = FromHex::from_hex(text).ok()?;
        Some(CredentialMark(self.xor_with_pad(sealed, signed)))
    }

    /// XORs a mark with a pad that depends on this key and on `signed`. A second call restores the mark.
    fn xor_with_pad(
        &self,
        mut mark: [u8; CREDENTIAL_MARK_BYTES],
        signed: &str,
    ) -> [u8; CREDENTIAL_MARK_BYTES] {
        let mut mac = <Hmac<Sha256> as Mac>::new(self.bytes().into());
        mac.update(b"credential\n");
        mac.update(signed.as_bytes());
        let pad = mac.finalize().into_bytes();
        mark.iter_mut().zip(pad).for_each(|(byte, pad)| *byte ^= pad);
        mark
    }
}
