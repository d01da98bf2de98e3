use bytes::Bytes;
use hmac::{Hmac, Mac};

use super::*;
use EnrollmentKind::{Group, Individual};
use RefusalCause::{InvalidCredentials, NotEnrolled, WrongIdScope};

fn token(resource: &str, key: &str, expiry: u64) -> String {
    let key = BASE64_STANDARD.decode(key).unwrap();
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(&key).unwrap();
    mac.update(format!("{resource}\n{expiry}").as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    format!("SharedAccessSignature sr={resource}&sig={signature}&se={expiry}&skn=")
}

/// Takes each certificate of a chain for the issuer of the one before it.
fn find_issuer(issuers: &[Bytes], peer: &PeerCertificate, _: UnixMs) -> Result<usize, String> {
    let mut chain = peer.chain.iter().skip(1);
    chain
        .find_map(|der| issuers.iter().position(|issuer| issuer == der))
        .ok_or("unknown issuer".into())
}

/// Returns the name of the enrollment that accepts a device.
fn check(claim: Claim<'_>, all: &[Enrollment]) -> Result<String, RefusalCause> {
    let groups: Vec<_> =
        all.iter().filter(|enrollment| enrollment.id.kind == Group).cloned().collect();
    let individual = all
        .iter()
        .find(|enrollment| enrollment.id.kind == Individual && enrollment.id.name == *claim.id);
    let enrollments = Enrollments {
        id_scope: "0ne1",
        individual,
        groups: &groups,
        authorities: &[],
        find_issuer,
        describe: |_| None,
    };
    let attested = attest(claim, enrollments, NOW).map_err(|refusal| refusal.cause)?;
    Ok(attested.enrollment.id.name.to_string())
}

#[test]
fn keys_are_derived_as_in_the_documentation_of_azure() {
    let key =
        "8isrFI1sGsIlvvFSSFRiMfCNzv21fjbE/+ah/lSh3lF8e2YG1Te7w1KpZhJFFXJrqYKi9yegxkqIChbqOS9Egw==";
    let derived = derive_key(key, "sn-007-888-abc-mac-a1-b2-c3-d4-e5-f6");
    assert_eq!(derived.as_deref(), Some("Jsm0lyGpjaVYVP2g3FnmnmG9dI/9qU24wNoykUmermc="));
}

#[test]
fn a_token_selects_the_enrollment_of_its_id_or_the_group_of_its_key() {
    let all = [
        with_keys(Individual, "own", 1, json!({})),
        with_keys(Group, "first", 10, json!({})),
        with_keys(Group, "second", 20, json!({})),
    ];
    let now = NOW.0 / 1000;
    let derive = |byte, id| derive_key(&key(byte), id).unwrap();
    for (scope, name, resource, key, expiry, expected) in [
        ("0ne1", "own", "0ne1/registrations/own", key(1), now, Ok("own")),
        ("0NE1", "Own", "0ne1%2fregistrations%2Fown", key(2), now - 60, Ok("own")),
        ("0ne1", "d", "0ne1/registrations/d", derive(11, "d"), now, Ok("first")),
        ("0ne1", "D", "0ne1/registrations/D", derive(20, "D"), now, Ok("second")),
        ("0ne1", "D", "0ne1/registrations/D", derive(20, "d"), now, Ok("second")),
        ("0ne1", "d", "0ne1/registrations/d", derive(10, "other"), now, Err(NotEnrolled)),
        ("0ne1", "d", "0ne1/registrations/d", key(10), now, Err(NotEnrolled)),
        ("0ne1", "own", "0ne1/registrations/own", derive(10, "own"), now, Err(InvalidCredentials)),
        ("0ne1", "own", "0ne1/registrations/other", key(1), now, Err(InvalidCredentials)),
        ("0ne1", "own", "0ne1/registrations/own", key(1), now - 3600, Err(InvalidCredentials)),
        ("0ne2", "own", "0ne2/registrations/own", key(1), now, Err(WrongIdScope)),
    ] {
        let token = token(resource, &key, expiry);
        let claim =
            Claim { id_scope: scope, id: &id(name), token: Some(&token), certificate: None };
        assert_eq!(check(claim, &all), expected.map(str::to_owned), "{name} {resource}");
    }
}

#[test]
fn a_certificate_selects_the_enrollment_of_its_id_or_the_group_of_its_nearest_issuer() {
    let signing = |text| json!({"signingCertificates": {"primary": {"certificate": text}}});
    let info = json!({
        "sha256Thumbprint": thumbprint("imported"),
        "notBeforeUtc": "2020-01-01T00:00:00Z",
        "notAfterUtc": "2040-01-01T00:00:00+00:00",
    });
    let own = json!({"clientCertificates": {"secondary": {"certificate": "leaf"}}});
    let all = [
        with_x509(Individual, "own", own),
        with_x509(Group, "root", signing("root")),
        with_x509(Group, "line", signing("line")),
        with_x509(Group, "imported", json!({"signingCertificates": {"primary": {"info": info}}})),
    ];
    for (name, certificate, expected) in [
        ("own", peer("OWN", &["leaf"]), Ok("own")),
        ("own", peer("own", &["other", "root"]), Err(InvalidCredentials)),
        ("d", peer("d", &["leaf", "line", "root"]), Ok("line")),
        ("d", peer("d", &["leaf", "other", "root"]), Ok("root")),
        ("d", peer("d", &["leaf", "imported", "root"]), Ok("imported")),
        ("d", peer("d", &["leaf", "other"]), Err(NotEnrolled)),
        ("d", peer("e", &["leaf", "line"]), Err(InvalidCredentials)),
    ] {
        let certificate = Some(&certificate);
        let claim = Claim { id_scope: "0ne1", id: &id(name), token: None, certificate };
        assert_eq!(check(claim, &all), expected.map(str::to_owned), "{certificate:?}");
    }
}

#[test]
fn refusals_before_authentication_look_the_same() {
    let responses = [WrongIdScope, InvalidCredentials, NotEnrolled]
        .map(|cause| device_api::DeviceResponse::error(&cause.because(cause.label()), "t", NOW));
    assert!(responses.iter().all(|response| *response == responses[0]), "{responses:?}");
}

#[test]
fn the_issuer_and_serial_number_of_a_certificate_match_in_every_spelling() {
    let certificate = |issuer: &str, serial: &str| EnrolledCertificate {
        issuer: issuer.into(),
        serial: serial.into(),
        ..EnrolledCertificate::default()
    };
    let sent = certificate("O=Acme, CN=Root 1, Inc", "00AB");
    for (issuer, serial, expected) in [
        ("CN=\"Root 1, Inc\", O=Acme", "ab", true),
        ("CN=Root 1\\, Inc,O=Acme", "00AB", true),
        ("O=Acme, CN=Root 2, Inc", "00AB", false),
        ("O=Acme, CN=Root 1, Inc", "AB00", false),
        ("", "", false),
    ] {
        assert_eq!(certificate(issuer, serial).has_same_origin(&sent), expected, "{issuer}");
    }
}
