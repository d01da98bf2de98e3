use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::*;
use crate::test_certificates::{DAY_MS, TestDir};
use crate::x509;

const YEAR_2099: UnixMs = UnixMs(4_070_908_800_000);

fn now() -> UnixMs {
    UnixMs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64)
}

/// A directory after the first start of a hub named `localhost`, at the time `first`.
fn started(name: &str, first: UnixMs) -> TestDir {
    let dir = TestDir::new(name);
    ensure(&dir, "localhost", first).unwrap();
    dir
}

#[test]
fn a_second_start_keeps_ca_and_certificate() {
    let dir = started("keep", now());
    let before = (dir.read("ca.pem"), dir.read("server.pem"));
    ensure(&dir, "localhost", now()).unwrap();
    assert_eq!(before, (dir.read("ca.pem"), dir.read("server.pem")));
    for secret in ["ca.key", "server.key", "ca-rsa.key", "server-rsa.key"] {
        assert_eq!(fs::metadata(dir.join(secret)).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_new_hostname_keeps_the_ca_and_renews_the_certificate() {
    let dir = started("rename", now());
    let ca = dir.read("ca.pem");
    let server = dir.read("server.pem");
    ensure(&dir, "hub.example.net", now()).unwrap();
    assert_eq!(ca, dir.read("ca.pem"));
    assert_ne!(server, dir.read("server.pem"));
}

#[test]
fn a_certificate_that_expires_soon_is_renewed_by_the_same_authority() {
    let dir = started("renew", now());
    let [ca, server, rsa] = ["ca.pem", "server.pem", "server-rsa.pem"].map(|file| dir.read(file));
    let names = dir.read("server.names");
    let soon = (OffsetDateTime::now_utc() + SERVER_RENEWAL).unix_timestamp();
    let (names, _) = names.split_once('\n').unwrap();
    fs::write(dir.join("server.names"), format!("{names}\n{soon}\n")).unwrap();
    ensure(&dir, "localhost", now()).unwrap();
    assert_eq!((ca, rsa), (dir.read("ca.pem"), dir.read("server-rsa.pem")));
    assert_ne!(server, dir.read("server.pem"));
}

#[test]
fn a_hub_with_one_authority_gets_the_other_and_keeps_its_own() {
    let dir = started("upgrade", now());
    let both = dir.read("ca.pem");
    let (first, _) = both.split_at(both.find(CERTIFICATE_END).unwrap() + CERTIFICATE_END.len());
    fs::write(dir.join("ca.pem"), first).unwrap();
    for file in ["ca-rsa.key", "server-rsa.pem", "server-rsa.key", "server-rsa.names"] {
        fs::remove_file(dir.join(file)).unwrap();
    }
    let server = dir.read("server.pem");
    assert_eq!(ensure(&dir, "localhost", now()).unwrap().len(), 2);
    let upgraded = dir.read("ca.pem");
    assert!(upgraded.starts_with(first) && upgraded != first && upgraded != both);
    assert_eq!(server, dir.read("server.pem"));
}

/// Whether a client that trusts the certificates in `trusted` accepts both server certificates at this time.
fn is_accepted(trusted: &str, dir: &Path, now: UnixMs) -> bool {
    let at = i64::try_from(now.0 / 1000).unwrap();
    let trusted: Vec<_> =
        CertificateDer::pem_slice_iter(trusted.as_bytes()).map(Result::unwrap).collect();
    let anchors: Vec<_> =
        trusted.iter().map(|der| webpki::anchor_from_trusted_cert(der).unwrap()).collect();
    let provider = rustls::crypto::ring::default_provider();
    let time = UnixTime::since_unix_epoch(std::time::Duration::from_millis(now.0));
    trusted.iter().all(|der| x509::validity(der).unwrap().contains(&at))
        && ["server.pem", "server-rsa.pem"].into_iter().all(|file| {
            let served = CertificateDer::from_pem_file(dir.join(file)).unwrap();
            let algorithms = provider.signature_verification_algorithms.all;
            let usage = KeyUsage::server_auth();
            let served = EndEntityCert::try_from(&served).unwrap();
            served.verify_for_usage(algorithms, &anchors, &[], time, usage, None, None).is_ok()
        })
}

/// Replaces the authority's certificate by one with this validity, as earlier versions created it.
fn outdate(dir: &Path, start: OffsetDateTime) {
    let params = |file: &str| {
        let served = CertificateDer::from_pem_file(dir.join(file)).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
        params.distinguished_name.push(DnType::OrganizationName, "Ironhub");
        params.distinguished_name.push(DnType::CommonName, x509::issuer(&served).unwrap());
        (params.not_before, params.not_after) = (start, start + Duration::days(3650));
        params
    };
    let pem = |served: &str, key: &str| {
        let key = authority::read_key(&dir.join(key)).unwrap();
        params(served).self_signed(&key).unwrap().pem()
    };
    let both = pem("server.pem", "ca.key") + &pem("server-rsa.pem", "ca-rsa.key");
    fs::write(dir.join("ca.pem"), both).unwrap();
}

#[test]
fn certificates_are_valid_once_the_clock_is_right() {
    let now = now();
    for (name, first) in [
        ("1970", UnixMs(60_000)),
        ("image", UnixMs(now.0 - 425 * DAY_MS)),
        ("ahead", UnixMs(now.0 + 2 * DAY_MS)),
        ("2099", YEAR_2099),
    ] {
        let dir = started(name, first);
        let trusted = dir.read("ca.pem");
        ensure(&dir, "localhost", now).unwrap();
        assert!(is_accepted(&trusted, &dir, now), "{name}");
        let first = OffsetDateTime::from_unix_timestamp((first.0 / 1000) as i64).unwrap();
        outdate(&dir, first + Duration::days(if name == "image" { -3650 } else { 0 }));
        ensure(&dir, "localhost", now).unwrap();
        let trusted = dir.read("ca.pem");
        assert!(is_accepted(&trusted, &dir, now), "{name}, created by an earlier version");
    }
}

#[test]
fn clients_keep_trusting_a_hub_whose_clock_was_wrong_for_a_moment() {
    let now = now();
    let dir = started("moment", now);
    outdate(&dir, OffsetDateTime::now_utc() - Duration::days(1));
    let trusted = dir.read("ca.pem");
    ensure(&dir, "localhost", UnixMs(60_000)).unwrap();
    assert!(is_accepted(&trusted, &dir, now), "1970 changes nothing");
    ensure(&dir, "hub.example.net", YEAR_2099).unwrap();
    assert!(!is_accepted(&trusted, &dir, now));
    ensure(&dir, "hub.example.net", now).unwrap();
    assert!(is_accepted(&trusted, &dir, now));
}

#[test]
fn a_deleted_authority_is_issued_again_for_the_same_clients() {
    let now = now();
    let dir = started("deleted", now);
    let trusted = dir.read("ca.pem");
    ensure(&dir, "hub.example.net", now).unwrap();
    fs::remove_file(dir.join("ca.pem")).unwrap();
    ensure(&dir, "hub.example.net", now).unwrap();
    assert!(is_accepted(&trusted, &dir, now));
}

#[test]
fn clients_can_connect_during_a_renewal_of_the_authorities() {
    let now = now();
    let dir = started("renewal", now);
    let trusted = || dir.read("ca.pem");
    let check = |trusted: &str, expected: bool, step: &str| {
        ensure(&dir, "localhost", now).unwrap();
        assert_eq!(is_accepted(trusted, &dir, now), expected, "{step}");
    };
    let old = trusted();
    let served = dir.read("server.pem");
    renewal::start(&dir, "localhost", now).unwrap();
    check(&old, true, "started");
    assert_eq!(served, dir.read("server.pem"), "unchanged until the switch");
    let both = trusted();
    assert_eq!(authorities(&both).count(), 4);
    renewal::switch(&dir, true).unwrap();
    check(&both, true, "switched");
    check(&old, false, "switched");
    renewal::switch(&dir, false).unwrap();
    check(&old, true, "switched back");
    renewal::switch(&dir, true).unwrap();
    // Without `ensure` in between: the process may have stopped there.
    renewal::end(&dir).unwrap();
    check(&both, true, "ended");
    let new = trusted();
    assert!(authorities(&new).count() == 2 && authorities(&new).all(|der| !old.contains(der)));
    check(&new, true, "ended");
    // Another renewal on the same day.
    renewal::start(&dir, "localhost", UnixMs(now.0 + 60_000)).unwrap();
    renewal::switch(&dir, true).unwrap();
    check(&new, false, "renewed again");
    let trusted = trusted();
    check(&trusted, true, "renewed again");
}
