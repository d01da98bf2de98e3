//! Binds upload URLs to credentials: an upload URL becomes invalid when the credential with which the device requested
//! it is removed, or when the device is deleted.
//!
//! The URL's token contains an encrypted mark of that credential in the field `si`, where Azure's tokens name a stored
//! access policy. The mark is encrypted because an attacker could otherwise use it to check guesses of the device's
//! key.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hex::FromHex;
use hmac::{Hmac, Mac};
use ironhub_domain::auth::{CREDENTIAL_MARK_BYTES, CredentialMark};
use sha2::Sha256;
use tokio::sync::watch;
use tokio::time::timeout;

use super::error::BlobError;
use super::sas::{SasError, SasKey};

/// How often the credential of a running transfer is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Asks whether the credential with this mark is still valid for the device with this id.
pub type CredentialCheck =
    dyn Fn(&str, CredentialMark) -> BoxFuture<'static, Validity> + Send + Sync;

/// The result of a [`CredentialCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The device has the credential, and is enabled.
    Valid,
    /// The credential or the device was removed, or the device is disabled.
    Revoked,
    /// The leader of the device has not answered.
    Unknown,
}

impl Validity {
    fn to_error(self) -> BlobError {
        match self {
            Self::Revoked => SasError::Signature.into(),
            Self::Valid | Self::Unknown => {
                BlobError::Unavailable("the partition of the device is not available")
            }
        }
    }
}

/// The device that an upload URL was issued to. Its credential is checked until the last clone is dropped.
#[derive(Clone)]
pub(super) struct Bearer(watch::Receiver<Validity>);

impl Bearer {
    /// Fails unless the credential is still valid.
    pub(super) async fn admit(
        device: &str,
        credential: CredentialMark,
        check: Arc<CredentialCheck>,
    ) -> Result<Self, BlobError> {
        let mut validity = check(device, credential).await;
        if validity != Validity::Valid {
            return Err(validity.to_error());
        }
        let (sender, receiver) = watch::channel(validity);
        let device = device.to_owned();
        tokio::spawn(async move {
            while validity == Validity::Valid
                && timeout(CHECK_EVERY, sender.closed()).await.is_err()
            {
                validity = check(&device, credential).await;
            }
            sender.send_replace(validity);
        });
        Ok(Self(receiver))
    }

    /// Whether the credential was removed, or can no longer be checked.
    pub(super) fn has_ended(&self) -> bool {
        *self.0.borrow() != Validity::Valid
    }

    /// Waits for [`Self::has_ended`], and returns the error for the client.
    pub(super) async fn wait_for_end(&mut self) -> BlobError {
        let ended = self.0.wait_for(|validity| *validity != Validity::Valid).await;
        ended.map_or(Validity::Unknown, |validity| *validity).to_error()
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
