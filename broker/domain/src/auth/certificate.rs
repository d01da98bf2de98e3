//! Client certificates, and certificate authorities for devices (device-protocols.md 1.5).

use bytes::Bytes;

use super::verification::Verification;
use crate::error::{HubError, refuse};
use crate::limits::{AUTHORITY_BYTES_MAX, RECORD_TEXT_BYTES_MAX};
use crate::time::UnixMs;

/// A client certificate. The TLS handshake has proved that the client has its private key.
#[derive(Debug)]
pub struct PeerCertificate {
    /// SHA-1 of the DER encoding, 40 upper-case hex digits.
    pub sha1: String,
    /// SHA-256 of the DER encoding, 64 upper-case hex digits.
    pub sha256: String,
    pub common_name: Option<String>,
    /// The chain that the client sent, in DER format: its own certificate, then the issuer of each preceding one.
    pub chain: Vec<Bytes>,
    /// The result of the latest verification of the chain.
    pub verification: Verification,
}

/// A certificate authority that can sign device certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// Case-insensitive.
    pub name: String,
    /// The certificate in DER format.
    pub certificate: Bytes,
    pub subject: String,
    /// SHA-1 of the DER encoding, 40 upper-case hex digits.
    pub thumbprint: String,
    pub expires: UnixMs,
    /// Whether the owner has proved possession of the private key, or `isVerified` was set. Devices can only use
    /// verified authorities.
    pub verified: bool,
    /// Without quotes. Changes with every update.
    pub etag: String,
    pub created: UnixMs,
    pub updated: UnixMs,
}

impl Authority {
    /// Compares names without letter case.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Checks the length of the name and the size of the certificate. The caller has already parsed the certificate.
    pub fn validate(&self) -> Result<(), HubError> {
        if self.name.is_empty() || self.name.len() > RECORD_TEXT_BYTES_MAX {
            return refuse(format!(
                "the name of a certificate must have 1 to {RECORD_TEXT_BYTES_MAX} characters"
            ));
        }
        if self.certificate.len().max(self.subject.len()) > AUTHORITY_BYTES_MAX {
            return refuse(format!(
                "certificate too large, the maximum is {AUTHORITY_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}
