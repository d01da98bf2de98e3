//! Enrollments and devices for the tests of the rules.

mod allocation;
mod attestation;
mod json;
mod registration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::*;
use crate::HubError;
use crate::auth::{PeerCertificate, SymmetricKeys};
use crate::registry::Fresh;
use crate::time::UnixMs;

const NOW: UnixMs = UnixMs(1_800_000_000_000);

fn id(text: &str) -> RegistrationId {
    RegistrationId::new(text).unwrap()
}

fn key(byte: u8) -> String {
    BASE64_STANDARD.encode([byte; 32])
}

fn keys(first: u8) -> SymmetricKeys {
    SymmetricKeys { primary: key(first), secondary: key(first + 1) }
}

fn fresh() -> Fresh {
    Fresh { generation: String::new(), etag: "e1".into(), keys: keys(100), now: NOW }
}

/// The text stands for the certificate.
fn parse_certificate(text: &str) -> Result<EnrolledCertificate, HubError> {
    Ok(EnrolledCertificate {
        der: text.as_bytes().to_vec().into(),
        sha256: thumbprint(text),
        not_after: UnixMs(NOW.0 + 1000),
        ..EnrolledCertificate::default()
    })
}

fn thumbprint(text: &str) -> String {
    hex::encode_upper(<sha2::Sha256 as sha2::Digest>::digest(text))
}

fn peer(name: &str, chain: &[&'static str]) -> PeerCertificate {
    PeerCertificate {
        sha1: thumbprint(chain[0])[..40].to_owned(),
        sha256: thumbprint(chain[0]),
        common_name: Some(name.to_owned()),
        chain: chain.iter().map(|text| text.as_bytes().into()).collect(),
        verification: Default::default(),
    }
}

fn read(kind: EnrollmentKind, name: &str, json: &Value) -> Result<Enrollment, HubError> {
    Enrollment::from_json(kind, Some(name), json, parse_certificate)
}

/// An enrollment with the keys from `first` on, and further members.
fn with_keys(kind: EnrollmentKind, name: &str, first: u8, mut json: Value) -> Enrollment {
    let both = json!({"primaryKey": key(first), "secondaryKey": key(first + 1)});
    json["attestation"] = json!({"type": "symmetricKey", "symmetricKey": both});
    read(kind, name, &json).unwrap()
}

fn with_x509(kind: EnrollmentKind, name: &str, x509: Value) -> Enrollment {
    read(kind, name, &json!({"attestation": {"type": "x509", "x509": x509}})).unwrap()
}
