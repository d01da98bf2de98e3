use super::super::attestation::thumbprints;
use super::*;
use crate::device::DeviceStatus;
use crate::registry::AuthenticationRequest::{self, CertificateAuthority, Sas};
use crate::registry::DeviceRequest;
use RefusalCause::{DeviceConflict, DeviceDisabled};

fn group(name: &str) -> Enrollment {
    with_keys(EnrollmentKind::Group, name, 50, json!({"credentialPolicyName": "default"}))
}

fn by_key(enrollment: &Enrollment, first: u8) -> Attested<'_> {
    let credential = Credential::Key(key(first));
    Attested { enrollment, credential, authentication: Sas(keys(first)) }
}

fn by_certificate<'a>(enrollment: &'a Enrollment, peer: &'a PeerCertificate) -> Attested<'a> {
    let authentication = thumbprints(&peer.sha256, &peer.sha256);
    Attested { enrollment, credential: Credential::Certificate(peer), authentication }
}

/// A registration and the identity of its device.
struct Device {
    registration: Registration,
    identity: Option<DeviceRequest>,
}

impl Device {
    fn new(imported: Option<AuthenticationRequest>) -> Self {
        let registration = Registration::new(id("d"), group("g").id, NOW);
        let mut device = Self { registration, identity: None };
        imported.into_iter().for_each(|authentication| device.set(authentication));
        device
    }

    fn set(&mut self, authentication: AuthenticationRequest) {
        let request = DeviceRequest::new(id("d").device_id().clone());
        self.identity = Some(DeviceRequest { authentication, ..request });
    }

    fn current(&self) -> Option<AuthenticationRequest> {
        self.identity.as_ref().map(|identity| identity.authentication.clone())
    }

    fn register(&mut self, attested: &Attested<'_>) -> Result<AuthenticationRequest, RefusalCause> {
        if let Some(identity) = &self.identity {
            self.registration
                .check_access(attested, identity, false)
                .map_err(|refusal| refusal.cause)?;
        }
        let next =
            self.registration.choose_authentication(attested, self.current().as_ref(), false);
        let placement = Placement { hub: HubName::Own, device: id("d").device_id().clone() };
        let substatus = Substatus::InitialAssignment;
        self.registration.assign(
            Assignment { placement, substatus, payload: None },
            &next,
            attested,
        );
        self.set(next.clone());
        Ok(next)
    }

    /// Returns the credentials with the new certificate, without storing them in the identity.
    fn issue(&mut self, name: &str, in_use: Option<&str>) -> AuthenticationRequest {
        let certificate = IssuedCertificate {
            serial: name.into(),
            sha256: name.into(),
            issued: NOW,
            expires: NOW,
            status: CertificateStatus::Active,
            der: Default::default(),
        };
        let current = self.current();
        self.registration.add_certificate(certificate, current.as_ref(), in_use)
    }
}

#[test]
fn keys_follow_the_enrollment_that_set_them() {
    let mut device = Device::new(None);
    assert_eq!(device.register(&by_key(&group("g"), 1)), Ok(Sas(keys(1))));
    assert_eq!(device.register(&by_key(&group("other"), 7)), Err(DeviceConflict));
    assert_eq!(device.register(&by_key(&group("g"), 2)), Ok(Sas(keys(2))));
    assert_eq!(device.register(&by_key(&group("g"), 7)), Ok(Sas(keys(7))));
    // An operator has replaced the keys.
    device.set(Sas(keys(20)));
    assert_eq!(device.register(&by_key(&group("g"), 7)), Err(DeviceConflict));
}

#[test]
fn an_imported_device_keeps_its_keys() {
    let mut device = Device::new(Some(Sas(keys(1))));
    assert_eq!(device.register(&by_key(&group("g"), 7)), Err(DeviceConflict));
    for _ in 0..2 {
        assert_eq!(device.register(&by_key(&group("g"), 2)), Ok(Sas(keys(1))));
    }
    assert_eq!(device.register(&by_key(&group("g"), 7)), Err(DeviceConflict));
    device.identity.as_mut().unwrap().status = DeviceStatus::Disabled;
    assert_eq!(device.register(&by_key(&group("g"), 2)), Err(DeviceDisabled));
}

#[test]
fn only_the_enrollment_that_registered_a_device_replaces_its_certificate() {
    let old = peer("d", &["old"]);
    let new = peer("d", &["new"]);
    let imported = thumbprints(&old.sha1.to_lowercase(), &old.sha1);
    let mut device = Device::new(Some(imported.clone()));
    assert_eq!(device.register(&by_certificate(&group("g"), &new)), Err(DeviceConflict));
    assert_eq!(device.register(&by_certificate(&group("g"), &old)), Ok(imported));
    assert_eq!(device.register(&by_certificate(&group("other"), &new)), Err(DeviceConflict));
    let renewed = device.register(&by_certificate(&group("g"), &new));
    assert_eq!(renewed, Ok(thumbprints(&new.sha256, &new.sha256)));

    let mut signed = Device::new(Some(CertificateAuthority));
    assert_eq!(signed.register(&by_certificate(&group("g"), &new)), Err(DeviceConflict));
}

#[test]
fn the_certificate_in_use_survives_lost_responses() {
    let mut device = Device::new(None);
    let first = device.issue("A", None);
    device.set(first);
    for number in 0..20 {
        let name = format!("B{number}");
        let next = device.issue(&name, Some("A"));
        assert_eq!(next, thumbprints(&name, "A"));
        // Most updates of the identity fail.
        if number == 3 {
            device.set(next);
        }
    }
    assert!(device.registration.may_renew("A", device.identity.as_ref().unwrap()));
    assert_eq!(device.register(&by_key(&group("g"), 1)), Ok(thumbprints("B3", "A")));
    assert_eq!(device.registration.certificates.len(), 8);
    assert!(device.registration.check_issue_rate(NOW).is_err());
    assert!(device.registration.check_issue_rate(UnixMs(NOW.0 + 60_000)).is_ok());
}

#[test]
fn a_revoked_certificate_never_returns() {
    let mut device = Device::new(None);
    for name in ["A", "B"] {
        let next = device.issue(name, None);
        device.set(next);
    }
    let both = device.current().unwrap();
    assert_eq!(device.registration.remove_revoked(&both), None);
    assert_eq!(device.registration.revoke(Some("b")), 1);
    assert_eq!(device.registration.remove_revoked(&both), Some(thumbprints("A", "A")));
    assert!(!device.registration.may_renew("B", device.identity.as_ref().unwrap()));

    assert_eq!(device.registration.revoke(None), 2);
    assert_eq!(device.registration.remove_revoked(&both), Some(AuthenticationRequest::None));
    assert_eq!(device.issue("C", None), thumbprints("C", "C"));
    device.set(AuthenticationRequest::None);
    assert_eq!(device.register(&by_key(&group("g"), 1)), Ok(AuthenticationRequest::None));
    assert_eq!(device.register(&by_key(&group("other"), 1)), Err(DeviceConflict));
}

#[test]
fn an_enrollment_takes_over_only_the_identities_of_its_sources() {
    let successor =
        |source| with_keys(EnrollmentKind::Group, "next", 60, json!({"takeOver": ["x", source]}));
    let imported = || {
        // With both keys of the group, the identity would count as created by it.
        let mut own = keys(1);
        own.secondary = keys(9).secondary;
        Device::new(Some(Sas(own)))
    };
    let registered = |mut device: Device| {
        device.register(&by_key(&group("g"), 1)).unwrap();
        device
    };
    let changed = || {
        let mut device = registered(Device::new(None));
        device.set(Sas(keys(20)));
        device
    };
    for (case, mut device, source, is_taken) in [
        ("imported", imported(), "imported", true),
        ("imported", imported(), "g", false),
        ("created", registered(Device::new(None)), "G", true),
        ("created", registered(Device::new(None)), "imported", false),
        ("created", registered(Device::new(None)), "other", false),
        ("adopted", registered(imported()), "g", true),
        ("adopted", registered(imported()), "imported", true),
        ("changed", changed(), "g", false),
        ("changed", changed(), "imported", false),
    ] {
        let expected = if is_taken { Ok(Sas(keys(7))) } else { Err(DeviceConflict) };
        assert_eq!(device.register(&by_key(&successor(source), 7)), expected, "{case} {source}");
        if is_taken {
            assert_eq!(device.register(&by_key(&group("g"), 1)), Err(DeviceConflict), "{case}");
        }
    }
    let mut disabled = imported();
    disabled.identity.as_mut().unwrap().status = DeviceStatus::Disabled;
    assert_eq!(disabled.register(&by_key(&successor("imported"), 7)), Err(DeviceDisabled));
}
