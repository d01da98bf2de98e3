use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::*;
use crate::x509;

const DAY_MS: u64 = 86_400_000;
const YEAR_2099: UnixMs = UnixMs(4_070_908_800_000);

fn now() -> UnixMs {
    UnixMs(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64)
}

fn dir(name: &str) -> PathBuf {
    let dir = std::env::temp_dir().join(format!("ironhub-certs-{name}-{}", std::process::id()));
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).unwrap();
    dir
}

#[test]
fn a_second_start_keeps_ca_and_certificate() {
    let dir = dir("keep");
    ensure(&dir, "localhost", now()).unwrap();
    let before = (fs::read(dir.join("ca.pem")).unwrap(), fs::read(dir.join("server.pem")).unwrap());
    ensure(&dir, "localhost", now()).unwrap();
    assert_eq!(
        before,
        (fs::read(dir.join("ca.pem")).unwrap(), fs::read(dir.join("server.pem")).unwrap())
    );
    for secret in ["ca.key", "server.key", "ca-rsa.key", "server-rsa.key"] {
        assert_eq!(fs::metadata(dir.join(secret)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_new_hostname_keeps_the_ca_and_renews_the_certificate() {
    let dir = dir("rename");
    ensure(&dir, "localhost", now()).unwrap();
    let ca = fs::read(dir.join("ca.pem")).unwrap();
    let server = fs::read(dir.join("server.pem")).unwrap();
    ensure(&dir, "hub.example.net", now()).unwrap();
    assert_eq!(ca, fs::read(dir.join("ca.pem")).unwrap());
    assert_ne!(server, fs::read(dir.join("server.pem")).unwrap());
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_certificate_that_expires_soon_is_renewed_by_the_same_authority() {
    let dir = dir("renew");
    ensure(&dir, "localhost", now()).unwrap();
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let [ca, server, rsa] = ["ca.pem", "server.pem", "server-rsa.pem"].map(read);
    let names = read("server.names");
    let soon = (OffsetDateTime::now_utc() + SERVER_RENEWAL).unix_timestamp();
    let (names, _) = names.split_once('\n').unwrap();
    fs::write(dir.join("server.names"), format!("{names}\n{soon}\n")).unwrap();
    ensure(&dir, "localhost", now()).unwrap();
    assert_eq!((ca, rsa), (read("ca.pem"), read("server-rsa.pem")));
    assert_ne!(server, read("server.pem"));
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_hub_with_one_authority_gets_the_other_and_keeps_its_own() {
    let dir = dir("upgrade");
    ensure(&dir, "localhost", now()).unwrap();
    let both = fs::read_to_string(dir.join("ca.pem")).unwrap();
    let (first, _) = both.split_at(both.find(CERTIFICATE_END).unwrap() + CERTIFICATE_END.len());
    fs::write(dir.join("ca.pem"), first).unwrap();
    for file in ["ca-rsa.key", "server-rsa.pem", "server-rsa.key", "server-rsa.names"] {
        fs::remove_file(dir.join(file)).unwrap();
    }
    let server = fs::read(dir.join("server.pem")).unwrap();
    assert_eq!(ensure(&dir, "localhost", now()).unwrap().len(), 2);
    let upgraded = fs::read_to_string(dir.join("ca.pem")).unwrap();
    assert!(upgraded.starts_with(first) && upgraded != first && upgraded != both);
    assert_eq!(server, fs::read(dir.join("server.pem")).unwrap());
    fs::remove_dir_all(dir).unwrap();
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
            EndEntityCert::try_from(&served)
                .unwrap()
                .verify_for_usage(
                    algorithms,
                    &anchors,
                    &[],
                    time,
                    KeyUsage::server_auth(),
                    None,
                    None,
                )
                .is_ok()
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
        let dir = dir(name);
        ensure(&dir, "localhost", first).unwrap();
        let trusted = fs::read_to_string(dir.join("ca.pem")).unwrap();
        ensure(&dir, "localhost", now).unwrap();
        assert!(is_accepted(&trusted, &dir, now), "{name}");
        let first = OffsetDateTime::from_unix_timestamp((first.0 / 1000) as i64).unwrap();
        outdate(&dir, first + Duration::days(if name == "image" { -3650 } else { 0 }));
        ensure(&dir, "localhost", now).unwrap();
        let trusted = fs::read_to_string(dir.join("ca.pem")).unwrap();
        assert!(is_accepted(&trusted, &dir, now), "{name}, created by an earlier version");
        fs::remove_dir_all(dir).unwrap();
    }
}

#[test]
fn clients_keep_trusting_a_hub_whose_clock_was_wrong_for_a_moment() {
    let now = now();
    let dir = dir("moment");
    ensure(&dir, "localhost", now).unwrap();
    outdate(&dir, OffsetDateTime::now_utc() - Duration::days(1));
    let trusted = fs::read_to_string(dir.join("ca.pem")).unwrap();
    ensure(&dir, "localhost", UnixMs(60_000)).unwrap();
    assert!(is_accepted(&trusted, &dir, now), "1970 changes nothing");
    ensure(&dir, "hub.example.net", YEAR_2099).unwrap();
    assert!(!is_accepted(&trusted, &dir, now));
    ensure(&dir, "hub.example.net", now).unwrap();
    assert!(is_accepted(&trusted, &dir, now));
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn a_deleted_authority_is_issued_again_for_the_same_clients() {
    let now = now();
    let dir = dir("deleted");
    ensure(&dir, "localhost", now).unwrap();
    let trusted = fs::read_to_string(dir.join("ca.pem")).unwrap();
    ensure(&dir, "hub.example.net", now).unwrap();
    fs::remove_file(dir.join("ca.pem")).unwrap();
    ensure(&dir, "hub.example.net", now).unwrap();
    assert!(is_accepted(&trusted, &dir, now));
    fs::remove_dir_all(dir).unwrap();
}

#[test]
fn clients_can_connect_during_a_renewal_of_the_authorities() {
    let now = now();
    let dir = dir("renewal");
    let trusted = || fs::read_to_string(dir.join("ca.pem")).unwrap();
    let check = |trusted: &str, expected: bool, step: &str| {
        ensure(&dir, "localhost", now).unwrap();
        assert_eq!(is_accepted(trusted, &dir, now), expected, "{step}");
    };
    ensure(&dir, "localhost", now).unwrap();
    let old = trusted();
    let served = fs::read(dir.join("server.pem")).unwrap();
    renewal::start(&dir, "localhost", now).unwrap();
    check(&old, true, "started");
    assert_eq!(served, fs::read(dir.join("server.pem")).unwrap(), "unchanged until the switch");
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
    fs::remove_dir_all(dir).unwrap();
}
