//! Certificates for the tests of this crate: authorities, and certificates that they sign.

use std::fs;
use std::path::PathBuf;

use ironhub_domain::time::UnixMs;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;

/// 2031-01-01. By default, certificates are valid from a day before to a day after this time.
pub const NOW: UnixMs = UnixMs(1_924_992_000_000);
pub const DAY_MS: u64 = 86_400_000;

/// A device's certificate of version 1 and its issuer's, valid until 2126. Made with
/// OpenSSL, because rcgen knows version 3 only: `openssl x509 -req -in leaf.csr -CA root.pem -CAkey root.key -days
/// 36500`.
pub const VERSION_1: &str = include_str!("test_certificates/version_1.pem");

/// An empty directory for the certificates of a hub. It is deleted on drop.
pub struct TestDir(pub PathBuf);

impl TestDir {
    /// `name` must differ between tests.
    pub fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("ironhub-certs-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        Self(dir)
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.join(file)).unwrap()
    }
}

impl std::ops::Deref for TestDir {
    type Target = std::path::Path;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub struct TestCertificate {
    pub key: KeyPair,
    pub params: CertificateParams,
    pub der: CertificateDer<'static>,
}

impl TestCertificate {
    pub fn pem(&self) -> String {
        use base64::Engine as _;
        let text = base64::prelude::BASE64_STANDARD.encode(&self.der);
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }
}

pub fn at(moment: UnixMs) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp((moment.0 / 1000) as i64).unwrap()
}

/// The parameters of a valid device certificate, before it is signed.
pub fn device(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = at(UnixMs(NOW.0 - DAY_MS));
    params.not_after = at(UnixMs(NOW.0 + DAY_MS));
    params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    params
}

/// The parameters of a valid authority certificate, before it is signed.
pub fn authority(name: &str) -> CertificateParams {
    let mut params = device(name);
    params.extended_key_usages.clear();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

pub fn self_signed(params: CertificateParams) -> TestCertificate {
    let key = KeyPair::generate().unwrap();
    let der = params.self_signed(&key).unwrap().der().clone();
    TestCertificate { key, params, der }
}

pub fn sign(params: CertificateParams, by: &TestCertificate) -> TestCertificate {
    let key = KeyPair::generate().unwrap();
    let der = params.signed_by(&key, &by.issuer()).unwrap().der().clone();
    TestCertificate { key, params, der }
}

/// Removes the version from a certificate without extensions, which makes it version 1, and signs it again.
pub fn sign_version_1(name: &str, by: &TestCertificate) -> TestCertificate {
    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
            [0, short @ 0..=127] => vec![short],
            [0, low] => vec![0x81, low],
            [high, low] => vec![0x82, high, low],
        };
        [&[tag], &length[..], content].concat()
    }
    const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
    const ECDSA_SHA256: [u8; 12] = [0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let mut params = device(name);
    params.extended_key_usages.clear();
    let made = sign(params, by);
    let (_, parsed) = x509_parser::parse_x509_certificate(&made.der).unwrap();
    let body = parsed.tbs_certificate.as_ref();
    let key = parsed.public_key().raw;
    let find = |part: &[u8]| body.windows(part.len()).position(|window| window == part).unwrap();
    let body = element(0x30, &body[find(&VERSION_3) + VERSION_3.len()..find(key) + key.len()]);
    let signature = rcgen::SigningKey::sign(&by.key, &body).unwrap();
    let signature = element(3, &[&[0], &signature[..]].concat());
    let der = element(0x30, &[&body[..], &ECDSA_SHA256, &signature].concat());
    TestCertificate { der: der.into(), ..made }
}
