//! The authority that issues certificates to devices. Its key signs nothing else.

use anyhow::Context;
use bytes::Bytes;
use ironhub_domain::auth::PeerCertificate;
use ironhub_domain::provisioning::{CertificateStatus, DeviceAuthority, IssuedCertificate};
use ironhub_domain::time::UnixMs;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SubjectPublicKeyInfo,
};
use ring::digest::SHA256;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::{Duration, OffsetDateTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use super::authority;
use crate::x509;

/// Certificates are valid for this time before they are issued, for devices that check them with a slow clock.
const BACKDATE: Duration = Duration::hours(1);

/// Creates the key and the certificate of the authority.
pub fn create_authority(hostname: &str, now: UnixMs) -> anyhow::Result<DeviceAuthority> {
    generate(format!("Ironhub devices of {hostname}"), now)
}

/// Creates the successor of an authority. It has the same name, by which the hub recognizes the certificates of both.
pub fn renew_authority(old: DeviceAuthority, now: UnixMs) -> anyhow::Result<DeviceAuthority> {
    let name = x509::issuer(&old.certificate.as_ref().into()).context("invalid certificate")?;
    Ok(DeviceAuthority { old_certificate: old.certificate, ..generate(name, now)? })
}

fn generate(name: String, now: UnixMs) -> anyhow::Result<DeviceAuthority> {
    let key = KeyPair::generate()?;
    let pem = authority::certificate(name, &key, to_date(now))?;
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes())?.to_vec().into();
    Ok(DeviceAuthority {
        certificate,
        key: key.serialize_der().into(),
        old_certificate: Bytes::new(),
    })
}

/// The values of a certificate that do not come from its request.
pub struct CertificateOrder<'a> {
    /// The subject of the certificate.
    pub common_name: &'a str,
    /// Another common name that the request may have.
    pub other_name: &'a str,
    /// Random bits of the serial number.
    pub serial: u128,
    /// The time of the issue.
    pub now: UnixMs,
    /// The validity.
    pub hours: u64,
}

/// Signs with a stored authority.
pub struct DeviceIssuer {
    issuer: Issuer<'static, KeyPair>,
    certificate: Bytes,
    old_certificate: Bytes,
    subject: Vec<u8>,
}

impl DeviceIssuer {
    /// Parses the key and the certificate.
    pub fn open(authority: &DeviceAuthority) -> anyhow::Result<Self> {
        let der = &authority.certificate[..];
        let (_, parsed) = X509Certificate::from_der(der).ok().context("invalid certificate")?;
        let key = KeyPair::try_from(&authority.key[..])?;
        Ok(Self {
            issuer: Issuer::from_ca_cert_der(&der.into(), key)?,
            certificate: authority.certificate.clone(),
            old_certificate: authority.old_certificate.clone(),
            subject: parsed.subject().as_raw().to_vec(),
        })
    }

    /// The certificate of the authority in DER.
    pub fn certificate(&self) -> &Bytes {
        &self.certificate
    }

    /// The certificate before a renewal, until the operator ends it.
    pub fn old_certificate(&self) -> Option<&Bytes> {
        Some(&self.old_certificate).filter(|der| !der.is_empty())
    }

    /// Signs a request of PKCS #10 in DER. Takes only the public key from it, so a device cannot ask for other names or
    /// uses. The error is a text for the device.
    pub fn issue(
        &self,
        csr: &[u8],
        order: &CertificateOrder<'_>,
    ) -> Result<IssuedCertificate, String> {
        let key = read_request(csr, order)?;
        // Positive and without a leading zero, so that all tools print the same digits.
        let serial = ((order.serial >> 2) | (1 << 126)).to_be_bytes();
        let expires = UnixMs((order.now.0 / 1000 + order.hours * 3600) * 1000);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, order.common_name);
        params.serial_number = Some(serial.to_vec().into());
        params.not_before = to_date(order.now) - BACKDATE;
        params.not_after = to_date(expires);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate =
            params.signed_by(&key, &self.issuer).map_err(|error| error.to_string())?;
        Ok(IssuedCertificate {
            serial: hex::encode_upper(serial),
            sha256: x509::thumbprint(&SHA256, certificate.der()),
            issued: order.now,
            expires,
            status: CertificateStatus::Active,
            der: certificate.der().to_vec().into(),
        })
    }

    /// The expiry of a client's certificate, if it names this authority as its issuer. The signature is not checked:
    /// identities contain the thumbprints of issued certificates.
    pub fn find_expiry(&self, peer: &PeerCertificate) -> Option<UnixMs> {
        let (_, own) = X509Certificate::from_der(peer.chain.first()?).ok()?;
        (own.issuer().as_raw() == self.subject).then(|| x509::unix_time(own.validity().not_after))
    }
}

/// Returns the public key of a request, whose signature proves that the device has the private key.
fn read_request(csr: &[u8], order: &CertificateOrder<'_>) -> Result<SubjectPublicKeyInfo, String> {
    const KEYS: &str = "use ECDSA with P-256 or P-384, Ed25519, or RSA with at least 2048 bits";
    let Ok(([], request)) = X509CertificationRequest::from_der(csr) else {
        return Err("csr must be a request of PKCS #10".into());
    };
    request.verify_signature().map_err(|_| format!("its signature is not valid; {KEYS}"))?;
    let info = &request.certification_request_info;
    let name = x509::common_name(&info.subject).unwrap_or_default();
    if ![order.common_name, order.other_name]
        .iter()
        .any(|ordered| ordered.eq_ignore_ascii_case(&name))
    {
        return Err(format!("its common name must be {:?}", order.common_name));
    }
    SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
        .map_err(|_| format!("its key is not supported; {KEYS}"))
}

fn to_date(time: UnixMs) -> OffsetDateTime {
    let seconds = Duration::seconds((time.0 / 1000) as i64);
    OffsetDateTime::UNIX_EPOCH.saturating_add(seconds)
}

#[cfg(test)]
mod tests {
    use rcgen::BasicConstraints;

    use super::*;
    use crate::authorities::find_issuer;

    const NOW: UnixMs = UnixMs(1_800_000_000_000);
    const ORDER: CertificateOrder<'static> =
        CertificateOrder { common_name: "dev1", other_name: "d", serial: 7, now: NOW, hours: 2 };

    fn new_issuer() -> DeviceIssuer {
        DeviceIssuer::open(&create_authority("hub", NOW).unwrap()).unwrap()
    }

    /// A request that also asks to be an authority.
    fn request(name: &str) -> Vec<u8> {
        let mut params = CertificateParams::new(["other.example".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serialize_request(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn a_certificate_is_only_valid_for_a_client_and_until_it_expires() {
        let issuer = new_issuer();
        let issued = issuer.issue(&request("DEV1"), &ORDER).unwrap();
        let (_, parsed) = X509Certificate::from_der(&issued.der).unwrap();
        assert!(!parsed.is_ca() && parsed.subject_alternative_name().unwrap().is_none());
        assert_eq!(hex::encode_upper(parsed.raw_serial()), issued.serial);

        let peer = x509::peer_certificate(&[issued.der.to_vec().into()]).unwrap();
        assert_eq!((peer.common_name.as_deref(), &peer.sha256), (Some("dev1"), &issued.sha256));
        assert_eq!(issuer.find_expiry(&peer), Some(UnixMs(NOW.0 + 2 * 3_600_000)));
        let issuers = [new_issuer().certificate, issuer.certificate];
        assert_eq!(find_issuer(&issuers, &peer, NOW), Ok(1));
        assert!(find_issuer(&issuers, &peer, UnixMs(issued.expires.0 + 1000)).is_err());
    }

    #[test]
    fn requests_with_another_name_or_with_damage_are_refused() {
        let issuer = new_issuer();
        assert!(issuer.issue(&request("d"), &ORDER).is_ok());
        assert!(issuer.issue(&request("dev2"), &ORDER).unwrap_err().contains("common name"));
        let valid = request("dev1");
        for at in 0..valid.len() {
            assert!(issuer.issue(&valid[..at], &ORDER).is_err());
            let mut damaged = valid.clone();
            damaged[at] ^= 0x41;
            // Some bytes of the frame have no meaning.
            let _ = issuer.issue(&damaged, &ORDER);
        }
        let mut forged = valid;
        *forged.last_mut().unwrap() ^= 1;
        assert!(issuer.issue(&forged, &ORDER).unwrap_err().contains("signature"));
    }
}
