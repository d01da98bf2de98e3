//! Certificate authorities for devices, over HTTPS (device-protocols.md 1.5).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hyper::Method;
use ironhub_api::replies::management::AuthorityResource;
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;

use super::percent::encode;
use super::rest::Call;
use super::{ClientError, RestClient};

impl RestClient {
    /// Creates a certificate authority, or `replaces` one, and marks it as verified. `certificate` is in PEM format.
    pub async fn put_certificate(
        &self,
        name: &str,
        certificate: &[u8],
        replaces: bool,
    ) -> Result<AuthorityResource, ClientError> {
        let certificate = BASE64_STANDARD.encode(certificate);
        let body = json!({"properties": {"certificate": certificate, "isVerified": true}});
        let call = Call::new(Method::PUT, path(name)).if_match(replaces.then_some("*"));
        self.fetch(call.json(&body)).await
    }

    /// Lists all certificate authorities.
    pub async fn certificates(&self) -> Result<Vec<AuthorityResource>, ClientError> {
        self.resources("/certificates").await
    }

    /// Deletes a certificate authority, with any ETag.
    pub async fn delete_certificate(&self, name: &str) -> Result<(), ClientError> {
        let call = Call::new(Method::DELETE, path(name)).if_match(Some("*"));
        self.call(call).await.map(drop)
    }
}

/// Returns the SHA-256 thumbprint of the first certificate in a PEM file. In a chain, this is the device's own.
pub fn thumbprint(pem: &[u8]) -> Option<String> {
    Some(hex::encode_upper(digest(&SHA256, &CertificateDer::from_pem_slice(pem).ok()?)))
}

fn path(name: &str) -> String {
    format!("/certificates/{}", encode(name))
}
