//! Verifies the certificates of devices with the hub's registered certificate authorities (device-protocols.md 1.5).

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::auth::{Authority, PeerCertificate, Verdict};
use ironhub_domain::time::UnixMs;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity, anchor_from_trusted_cert};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Version;

use crate::x509;

/// Characters of a name from the client that an error repeats.
const NAME_CHARS_MAX: usize = 128;

/// Verifies that the client's certificate chain leads to a verified authority in `authorities`, and that all its
/// certificates are valid at `now` and for clients. Returns the authority's thumbprint, or a reason for logs and the
/// device's owner. The certificate stores the result, so later calls for the same connection are cheap. Does not check
/// the common name.
pub fn verify(authorities: &[Authority], peer: &PeerCertificate, now: UnixMs) -> Verdict {
    let mut hasher = DefaultHasher::new();
    for authority in authorities {
        (&authority.thumbprint, authority.verified).hash(&mut hasher);
    }
    peer.verification.outcome(hasher.finish(), now, || verify_chain(authorities, &peer.chain, now))
}

/// Returns the index of the certificate in `issuers` that is nearest to the client in its chain, if the chain is valid up
/// to there. The caller has checked that the issuers have not expired. The certificate stores the result, as in [`verify`].
pub fn find_issuer(
    issuers: &[Bytes],
    peer: &PeerCertificate,
    now: UnixMs,
) -> Result<usize, String> {
    /// A certificate ends with its signature, which identifies it.
    const END_BYTES: usize = 32;
    let mut hasher = DefaultHasher::new();
    issuers.len().hash(&mut hasher);
    for issuer in issuers {
        issuer[issuer.len().saturating_sub(END_BYTES)..].hash(&mut hasher);
    }
    let index = peer.verification.outcome(hasher.finish(), now, || search(issuers, peer, now))?;
    index.parse().map_err(|_| index)
}

/// The verdict has the index of the issuer.
fn search(issuers: &[Bytes], peer: &PeerCertificate, now: UnixMs) -> Verdict {
    let authorities = issuers.iter().enumerate().map(|(index, certificate)| Authority {
        name: String::new(),
        certificate: certificate.clone(),
        subject: String::new(),
        thumbprint: index.to_string(),
        expires: UnixMs(u64::MAX),
        verified: true,
        etag: String::new(),
        created: now,
        updated: now,
    });
    let authorities: Vec<Authority> = authorities.collect();
    let mut verdict = Err(String::new());
    for length in 1..=peer.chain.len() {
        verdict = verdict.or_else(|_| verify_chain(&authorities, &peer.chain[..length], now));
    }
    verdict.map_err(|why| {
        let names = peer.chain.iter().filter_map(|der| x509::issuer(&der.as_ref().into()));
        let names = names.map(|name| name.chars().take(NAME_CHARS_MAX).collect::<String>());
        let why = if issuers.is_empty() { "no group has a valid certificate" } else { &why };
        format!("{why}; the issuers in the chain of the device are {:?}", names.collect::<Vec<_>>())
    })
}

/// Verifies at most one signature for each certificate of the chain and each authority with the same name. The chain is
/// sorted and has no repeated names (`x509::peer_certificate`), so there are no other paths to search.
fn verify_chain(authorities: &[Authority], chain: &[Bytes], now: UnixMs) -> Verdict {
    let chain: Vec<CertificateDer<'_>> =
        chain.iter().map(|certificate| certificate.as_ref().into()).collect();
    let Some((own, others)) = chain.split_first() else {
        return Err("there is no client certificate".into());
    };
    let usable: Vec<(&Authority, CertificateDer<'_>)> = authorities
        .iter()
        .filter(|authority| authority.verified && now < authority.expires)
        .map(|authority| (authority, authority.certificate.as_ref().into()))
        .collect();
    // Skip authorities that cannot be parsed. Uploads with such certificates are refused, so there should be none.
    let (usable, anchors): (Vec<&Authority>, Vec<TrustAnchor<'_>>) = usable
        .iter()
        .filter_map(|(authority, der)| Some((*authority, anchor_from_trusted_cert(der).ok()?)))
        .unzip();
    if anchors.is_empty() {
        return Err("the hub has no verified certificate authority that has not expired".into());
    }
    if let Ok((_, own)) = X509Certificate::from_der(own)
        && own.version() == X509Version::V1
    {
        return verify_version_1(&usable, own, others, now);
    }
    let own = EndEntityCert::try_from(own).map_err(refusal)?;
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now.0));
    let path = own
        .verify_for_usage(algorithms, &anchors, others, now, KeyUsage::client_auth(), None, None)
        .map_err(refusal)?;
    let certifier = anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
    let certifier = certifier.and_then(|at| usable.get(at));
    certifier
        .map(|authority| authority.thumbprint.clone())
        .ok_or_else(|| "the certificate authority is not registered".into())
}

/// Verifies the chain of a client certificate of version 1, which webpki refuses (RFC 5280 6.1). Signatures are verified
/// from the authority downwards, so that a stranger cannot make the hub verify those of its own keys.
fn verify_version_1<'a>(
    usable: &[&Authority],
    own: X509Certificate<'a>,
    others: &'a [CertificateDer<'_>],
    now: UnixMs,
) -> Verdict {
    let seconds = i64::try_from(now.0 / 1000).unwrap_or(i64::MAX);
    let mut others = others.iter().filter_map(|der| X509Certificate::from_der(der).ok());
    let usable = usable.iter().filter_map(|authority| {
        Some((&authority.thumbprint, X509Certificate::from_der(&authority.certificate).ok()?.1))
    });
    let usable: Vec<_> = usable.collect();
    let mut path = vec![own];
    while let Some(current) = path.last() {
        let validity = current.validity();
        if !(validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&seconds) {
            return Err("a certificate of the client is not valid at this time".into());
        }
        if let Some((thumbprint, _)) =
            usable.iter().find(|(_, issuer)| is_issued_by(current, issuer))
        {
            if path.windows(2).rev().all(|pair| is_issued_by(&pair[0], &pair[1])) {
                return Ok((*thumbprint).clone());
            }
            break;
        }
        match others.next() {
            Some((_, next)) if may_certify(&next, path.len() as u32 - 1) => path.push(next),
            _ => break,
        }
    }
    Err("the client certificate has X.509 version 1, and no valid chain to a registered authority"
        .into())
}

/// Whether an intermediate certificate may certify clients, with `below` other intermediate ones below it. Restrictions
/// that this function cannot check refuse the chain.
fn may_certify(certificate: &X509Certificate<'_>, below: u32) -> bool {
    x509::may_sign(certificate)
        && certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(constraints) => {
                constraints.path_len_constraint.is_none_or(|max| below <= max)
            }
            ParsedExtension::ExtendedKeyUsage(usage) => usage.client_auth,
            ParsedExtension::KeyUsage(_) => true,
            ParsedExtension::NameConstraints(_) => false,
            _ => !extension.critical,
        })
}

fn is_issued_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && is_signed_by(certificate, issuer.public_key().raw)
}

fn is_signed_by(certificate: &X509Certificate<'_>, key: &[u8]) -> bool {
    let key = SubjectPublicKeyInfoDer::from(key);
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    let algorithm = certificate.signature_algorithm.algorithm.as_bytes();
    let message = certificate.tbs_certificate.as_ref();
    let signature = certificate.signature_value.as_ref();
    let algorithms = ring::default_provider().signature_verification_algorithms.all;
    algorithms
        .iter()
        // An algorithm identifier begins with tag and length of the object identifier.
        .filter(|supported| {
            supported
                .signature_alg_id()
                .as_ref()
                .get(2..)
                .is_some_and(|id| id.starts_with(algorithm))
        })
        .any(|supported| key.verify_signature(*supported, message, signature).is_ok())
}

fn refusal(error: webpki::Error) -> String {
    format!("the registered authorities do not verify the client certificate: {error}")
}

#[cfg(test)]
mod tests;
