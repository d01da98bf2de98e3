use ironhub_domain::auth::{Authority, PeerCertificate};
use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa};

use rustls::pki_types::pem::PemObject as _;

use super::*;
use crate::test_certificates::{
    DAY_MS, NOW, TestCertificate, VERSION_1, at, authority, device, self_signed, sign,
    sign_version_1,
};
use crate::x509::{UploadedAuthority, peer_certificate};

fn registered(made: &TestCertificate) -> Authority {
    registered_pem(&made.pem())
}

fn registered_pem(pem: &str) -> Authority {
    let uploaded = UploadedAuthority::parse(pem, NOW).unwrap();
    Authority {
        name: "ca".into(),
        certificate: uploaded.certificate,
        subject: uploaded.subject,
        thumbprint: uploaded.thumbprint,
        expires: uploaded.expires,
        verified: true,
        etag: "e".into(),
        created: NOW,
        updated: NOW,
    }
}

fn shown(chain: &[&TestCertificate]) -> PeerCertificate {
    let chain: Vec<_> = chain.iter().map(|made| made.der.clone()).collect();
    peer_certificate(&chain).unwrap()
}

/// `why` is a part of the expected error text, or empty if the chain is valid.
fn check(authorities: &[Authority], chain: &[&TestCertificate], now: UnixMs, why: &str) {
    let found = verify(authorities, &shown(chain), now);
    match (&found, why) {
        (Ok(thumbprint), "") => {
            assert!(authorities.iter().any(|authority| authority.thumbprint == *thumbprint));
        }
        (Err(text), why) if !why.is_empty() && text.contains(why) => {}
        _ => panic!("{found:?}, expected {why:?}"),
    }
}

#[test]
fn a_device_is_certified_by_an_authority_or_by_one_that_it_certified() {
    let root = self_signed(authority("root"));
    let other = self_signed(authority("other"));
    let all = [registered(&other), registered(&root)];
    check(&all, &[&sign(device("dev1"), &root)], NOW, "");
    let mut plain = device("dev1");
    plain.extended_key_usages.clear();
    check(&all, &[&sign(plain, &root)], NOW, "");

    let middle = sign(authority("middle"), &root);
    let leaf = sign(device("dev1"), &middle);
    check(&all, &[&leaf, &middle], NOW, "");
    check(&all, &[&leaf, &other, &middle, &root], NOW, "");
    check(&all, &[&leaf], NOW, "UnknownIssuer");
    check(&[registered(&middle)], &[&leaf], NOW, "");
}

#[test]
fn what_nobody_registered_certified_is_refused() {
    let root = self_signed(authority("root"));
    let other = self_signed(authority("root"));
    let leaf = sign(device("dev1"), &root);
    // An authority with the same name, but another key.
    check(&[registered(&other)], &[&leaf, &root], NOW, "Signature");
    let stranger = self_signed(authority("stranger"));
    check(&[registered(&stranger)], &[&leaf, &root], NOW, "UnknownIssuer");
    let alone = self_signed(device("dev1"));
    check(&[registered(&root)], &[&alone], NOW, "UnknownIssuer");
    check(&[], &[&leaf], NOW, "no verified certificate authority");
    let unverified = Authority { verified: false, ..registered(&root) };
    check(&[unverified], &[&leaf], NOW, "no verified certificate authority");
    let mut nothing = shown(&[&leaf]);
    nothing.chain.clear();
    assert!(verify(&[registered(&root)], &nothing, NOW).is_err());
}

#[test]
fn only_an_authority_certifies() {
    let root = self_signed(authority("root"));
    let all = [registered(&root)];
    let device_as_authority = sign(device("dev1"), &root);
    let leaf = sign(device("dev2"), &device_as_authority);
    check(&all, &[&leaf, &device_as_authority], NOW, "EndEntityUsedAsCa");
    let mut short = authority("short");
    short.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let short = sign(short, &root);
    let below = sign(authority("below"), &short);
    let leaf = sign(device("dev1"), &below);
    check(&all, &[&leaf, &below, &short], NOW, "PathLen");
    check(&all, &[&sign(authority("an authority"), &root)], NOW, "CaUsedAsEndEntity");
}

#[test]
fn a_servers_certificate_is_no_clients() {
    let root = self_signed(authority("root"));
    let mut server = device("dev1");
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    check(&[registered(&root)], &[&sign(server, &root)], NOW, "Eku");
}

#[test]
fn all_of_the_chain_counts_now() {
    let root = self_signed(authority("root"));
    let all = [registered(&root)];
    let mut short = device("dev1");
    short.not_before = at(UnixMs(NOW.0 - DAY_MS / 2));
    short.not_after = at(UnixMs(NOW.0 + DAY_MS / 2));
    let leaf = sign(short, &root);
    check(&all, &[&leaf], NOW, "");
    check(&all, &[&leaf], UnixMs(NOW.0 + DAY_MS / 2 + 1000), "Expired");
    check(&all, &[&leaf], UnixMs(NOW.0 - DAY_MS / 2 - 1000), "NotValidYet");
    let mut long = device("dev2");
    long.not_after = at(UnixMs(NOW.0 + 9 * DAY_MS));
    let leaf = sign(long, &root);
    check(&all, &[&leaf], UnixMs(NOW.0 + DAY_MS - 1), "");
    check(&all, &[&leaf], UnixMs(NOW.0 + DAY_MS), "no verified certificate authority");
}

#[test]
fn the_outcome_names_the_authority_that_certified() {
    let old = self_signed(authority("root"));
    let new = self_signed(authority("root"));
    let all = [registered(&old), registered(&new)];
    let leaf = sign(device("dev1"), &new);
    assert_eq!(verify(&all, &shown(&[&leaf]), NOW), Ok(all[1].thumbprint.clone()));
}

#[test]
fn certificates_that_issue_each_other_make_no_paths_to_search() {
    let root = self_signed(authority("root"));
    for name in ["loop", "root"] {
        let ring: Vec<_> = (0..9).map(|_| self_signed(authority(name))).collect();
        let leaf = sign(device("dev1"), &ring[0]);
        let shown = shown(&std::iter::once(&leaf).chain(&ring).collect::<Vec<_>>());
        assert_eq!(shown.chain.len(), 2, "no subject twice");
        assert!(verify(&[registered(&root)], &shown, NOW).is_err());
    }
    // A chain that is too long. All its certificates have different names.
    let mut issuers = vec![self_signed(authority("0"))];
    for n in 1..9 {
        issuers.push(sign(authority(&n.to_string()), &issuers[n - 1]));
    }
    let leaf = sign(device("dev1"), &issuers[8]);
    assert_eq!(shown(&std::iter::once(&leaf).chain(&issuers).collect::<Vec<_>>()).chain.len(), 4);
}

#[test]
fn an_authority_may_issue_certificates_of_version_1() {
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(VERSION_1.as_bytes()).map(Result::unwrap).collect();
    assert_eq!(chain.len(), 2);
    let at = VERSION_1.find("-----END CERTIFICATE-----\n").unwrap() + 26;
    let root_pem = &VERSION_1[at..];
    let issuer = registered_pem(root_pem);
    let verified = |authorities: &[Authority], now| {
        verify(authorities, &peer_certificate(&chain).unwrap(), now)
    };
    assert_eq!(verified(std::slice::from_ref(&issuer), NOW), Ok(issuer.thumbprint.clone()));
    assert!(verified(std::slice::from_ref(&issuer), UnixMs(0)).is_err(), "not valid yet");
    // An authority with the same name, but another key.
    let namesake = self_signed(authority("Root of version 1 tests"));
    assert!(verified(&[registered(&namesake)], NOW).is_err());
}

#[test]
fn intermediates_above_version_1_follow_the_same_rules_as_others() {
    const REFUSED: &str = "no valid chain";
    let root = self_signed(authority("root"));
    let all = [registered(&root)];
    type Change = fn(&mut rcgen::CertificateParams);
    let changes: [(Change, &str); 5] = [
        (|_| {}, ""),
        (|params| params.is_ca = IsCa::ExplicitNoCa, REFUSED),
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), REFUSED),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], REFUSED),
        (|params| params.not_after = at(UnixMs(NOW.0 - 1000)), "not valid at this time"),
    ];
    for (change, why) in changes {
        let mut upper = authority("upper");
        change(&mut upper);
        let upper = sign(upper, &root);
        let lower = sign(authority("lower"), &upper);
        check(&all, &[&sign_version_1("dev1", &lower), &lower, &upper], NOW, why);
    }
    let line = sign(authority("line"), &root);
    let forged = self_signed(authority("line"));
    check(&all, &[&sign_version_1("dev1", &line), &line], NOW, "");
    check(&all, &[&sign_version_1("dev1", &forged), &line], NOW, REFUSED);
    check(&all, &[&sign_version_1("dev1", &forged), &forged], NOW, REFUSED);
    let other = sign_version_1("dev2", &root);
    check(&all, &[&sign_version_1("dev1", &other), &other], NOW, REFUSED);
}

#[test]
fn an_intermediate_in_another_encoding_links_no_chain() {
    let root = self_signed(authority("root"));
    let mut line = sign(authority("line"), &root);
    let devices = [sign(device("dev1"), &line), sign_version_1("dev1", &line)];
    let der = line.der.to_vec();
    assert_eq!(der[..2], [0x30, 0x82]);
    let with_trailing_byte = [&der[..], &[0]].concat();
    let with_padded_length = [&[0x30, 0x83, 0], &der[2..]].concat();
    for (encoding, is_valid) in
        [(der, true), (with_trailing_byte, false), (with_padded_length, false)]
    {
        line.der = encoding.into();
        for device in &devices {
            assert_eq!(
                verify(&[registered(&root)], &shown(&[device, &line]), NOW).is_ok(),
                is_valid
            );
        }
    }
}

#[test]
fn a_connection_searches_the_same_issuers_only_once() {
    let root = self_signed(authority("root"));
    let peer = shown(&[&sign(device("dev1"), &root)]);
    let issuers = [Bytes::copy_from_slice(&root.der)];
    assert_eq!(find_issuer(&issuers, &peer, NOW), Ok(0));
    assert!(verify(&[], &peer, NOW).is_err());
    // A new search would find that the certificate is not valid yet.
    assert_eq!(find_issuer(&issuers, &peer, UnixMs(0)), Ok(0));
    assert!(find_issuer(&[], &peer, NOW).is_err());
}
