//! Tests for the verification of credentials (device-protocols.md 1.5).

use std::sync::Arc;

use ironhub_domain::HubError;
use ironhub_domain::auth::{Authority, PeerCertificate};
use ironhub_domain::device::Thumbprints;
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::registry::{AuthenticationRequest, IfMatch, PutMode};
use ironhub_domain::time::UnixMs;

use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::hub::test_hub::*;
use crate::leader::tests::{device_named, run_with_hub};
use ironhub_api::session::CloseReason;
use ironhub_api::views::Credentials;

pub const SHA1: &str = "A94A8FE5CCB19BA61C4C0873D391E987982FBBD3";
pub const SHA256: &str = "9F86D081884C7D659A2FEAA0C55AD015A3BF4F1B2B0B822CD15D6C15B0F00A08";
pub const THIRD_KEY: &str = "dGhpcmR0aGlyZHRoaXJkdGhpcmR0aGlyZHRoaXJkdGg=";
pub const OTHER: &str = "0000000000000000000000000000000000000000";

pub fn certificate(name: &str) -> Credentials {
    let certificate = PeerCertificate {
        sha1: SHA1.into(),
        sha256: SHA256.into(),
        common_name: Some(name.into()),
        chain: vec!["ca".into()],
        verification: Default::default(),
    };
    Credentials {
        token: None,
        certificate: Some(Arc::new(certificate)),
        client: None,
        ..Credentials::default()
    }
}

pub fn policy_token(policy: &str) -> Credentials {
    Credentials::token(
        token(HOST, policy, POLICY_KEY, KeyForm::Decoded, expiry_from_now()).unwrap(),
    )
}

fn both(identity: &IdentityId) -> Credentials {
    Credentials { token: key_token(identity, KEY).token, ..certificate("d") }
}

pub fn thumbprints(primary: Option<&str>, secondary: Option<&str>) -> AuthenticationRequest {
    let [primary, secondary] = [primary, secondary].map(|text| text.map(str::to_owned));
    AuthenticationRequest::SelfSigned(Thumbprints { primary, secondary })
}

pub async fn put_authority(hub: &TestHub, verified: bool) {
    put_certificate(hub, "ca", verified).await;
}

pub async fn put_certificate(hub: &TestHub, certificate: &'static str, verified: bool) {
    let authority = Authority {
        name: "ca".into(),
        certificate: certificate.into(),
        subject: "CN=ca".into(),
        thumbprint: format!("thumbprint of {certificate}"),
        expires: UnixMs(u64::MAX),
        verified,
        etag: String::new(),
        created: UnixMs(0),
        updated: UnixMs(0),
    };
    hub.leader.system_records().put_authority(authority, None).await.unwrap();
}

#[test]
fn the_registration_decides_which_credentials_are_valid() {
    run_with_hub(async |hub| {
        put_authority(&hub, true).await;
        let sas = || AuthenticationRequest::Sas(keys(KEY));
        let ca = AuthenticationRequest::CertificateAuthority;
        let none = AuthenticationRequest::None;
        let method = |scope, kind| Some(AuthMethod { scope, kind });
        let by_key = method(AuthScope::Device, AuthType::SymmetricKey);
        let by_policy = method(AuthScope::Hub, AuthType::Sas);
        let by_certificate = method(AuthScope::Device, AuthType::X509);
        let nothing = Credentials::default();
        for (registered, credentials, expected) in [
            (sas(), key_token(device(), KEY), by_key),
            (sas(), key_token(device(), OTHER_KEY), None),
            (sas(), key_token(module(), KEY), None),
            (sas(), policy_token("device"), by_policy),
            (sas(), policy_token("service"), None),
            (sas(), certificate("d"), None),
            (sas(), both(device()), by_key),
            (sas(), nothing.clone(), None),
            (none.clone(), policy_token("device"), by_policy),
            (none.clone(), certificate("d"), None),
            (none, key_token(device(), KEY), None),
            (thumbprints(Some(SHA1), None), certificate("other name"), by_certificate),
            (thumbprints(None, Some(&SHA256.to_lowercase())), certificate("d"), by_certificate),
            (thumbprints(Some(OTHER), Some(OTHER)), certificate("d"), None),
            (thumbprints(Some(SHA1), None), key_token(device(), KEY), None),
            (thumbprints(Some(SHA1), None), policy_token("device"), None),
            (thumbprints(Some(SHA1), None), both(device()), by_certificate),
            (thumbprints(Some(SHA1), None), nothing.clone(), None),
            (ca.clone(), certificate("d"), by_certificate),
            (ca.clone(), certificate("D"), None),
            (ca.clone(), certificate("d/m"), None),
            (ca.clone(), key_token(device(), KEY), None),
            (ca, nothing, None),
        ] {
            hub.set_authentication(registered.clone()).await;
            let result = hub.log_in(device(), &credentials).await;
            let what =
                format!("{registered:?} {:?} {:?}", credentials.token, credentials.certificate);
            match result {
                Ok(connected) => assert_eq!(Some(connected.auth), expected, "{what}"),
                Err(HubError::Unauthorized(_)) => assert_eq!(None, expected, "{what}"),
                Err(other) => panic!("{what}: {other}"),
            }
        }
    });
}

#[test]
fn a_module_needs_the_credentials_that_are_registered_for_it() {
    run_with_hub(async |hub| {
        put_authority(&hub, true).await;
        let auth = async |credentials| hub.log_in(module(), &credentials).await.map(|c| c.auth);
        let of_key = AuthMethod { scope: AuthScope::Module, kind: AuthType::SymmetricKey };
        assert_eq!(auth(key_token(module(), KEY)).await, Ok(of_key));
        hub.set_authentication(AuthenticationRequest::Sas(keys(OTHER_KEY))).await;
        assert_eq!(auth(key_token(module(), KEY)).await, Ok(of_key));
        assert!(auth(key_token(module(), THIRD_KEY)).await.is_err());
        let mode = PutMode::Update(IfMatch::Any);
        hub.put_module(mode, AuthenticationRequest::CertificateAuthority).await;
        let of_certificate = AuthMethod { scope: AuthScope::Module, kind: AuthType::X509 };
        assert_eq!(auth(certificate("d/m")).await, Ok(of_certificate));
        assert!(auth(certificate("d")).await.is_err());
    });
}

#[test]
fn a_certificate_authority_is_valid_while_it_is_registered_and_verified() {
    run_with_hub(async |hub| {
        hub.set_authentication(AuthenticationRequest::CertificateAuthority).await;
        let auth = async || hub.log_in(device(), &certificate("d")).await.is_ok();
        assert!(!auth().await);
        put_authority(&hub, false).await;
        assert!(!auth().await);
        put_authority(&hub, true).await;
        assert!(auth().await);
        assert_eq!(hub.frontend_router().authorities().len(), 1);
        hub.leader.system_records().delete_authority("ca", None).await.unwrap();
        assert!(!auth().await);
        let unknown = hub.leader.system_records().delete_authority("ca", None).await;
        assert_eq!(unknown, Err(HubError::CertificateNotFound("ca".into())));
    });
}

#[test]
fn a_device_key_is_valid_for_its_modules_until_it_is_replaced() {
    run(|| async {
        for authentication in
            [AuthenticationRequest::None, AuthenticationRequest::Sas(keys(OTHER_KEY))]
        {
            let hub = TestHub::new().await;
            hub.put_module(PutMode::Update(IfMatch::Any), authentication).await;
            let by_device = AuthMethod { scope: AuthScope::Device, kind: AuthType::SymmetricKey };
            for scope in [module(), device()] {
                let login = hub.log_in(module(), &key_token(scope, KEY)).await;
                assert_eq!(login.map(|connected| connected.auth), Ok(by_device));
            }
            let other = key_token(module(), THIRD_KEY);
            assert!(hub.log_in(module(), &other).await.is_err());
            let client = hub.connect(module()).await;
            let rekey = |key| hub.set_authentication(AuthenticationRequest::Sas(keys(key)));
            rekey(KEY).await;
            assert_eq!(client.sink.close_reason(), None);
            rekey(THIRD_KEY).await;
            assert_eq!(client.sink.close_reason(), Some(CloseReason::Rekeyed));
        }
    });
}

#[test]
fn a_device_key_is_not_valid_for_modules_with_certificates() {
    run_with_hub(async |hub| {
        hub.put_module(PutMode::Update(IfMatch::Any), thumbprints(Some(SHA1), None)).await;
        assert!(hub.log_in(module(), &key_token(module(), KEY)).await.is_err());
    });
}

#[test]
fn errors_do_not_reveal_whether_an_identity_exists() {
    run_with_hub(async |hub| {
        let unknown = device_named("unknown");
        for identity in [device(), &unknown] {
            let refused = hub.log_in(identity, &key_token(identity, OTHER_KEY)).await;
            let text = format!("the credentials are not valid for {identity}");
            assert_eq!(refused.unwrap_err(), HubError::Unauthorized(text));
        }
        let no_token = Credentials::token("nothing");
        let [known, unknown] = [device(), &unknown].map(|identity| hub.log_in(identity, &no_token));
        assert_eq!(known.await.unwrap_err(), unknown.await.unwrap_err());
    });
}

#[test]
fn a_policy_token_in_other_letter_case_is_accepted_only_if_the_device_is_unambiguous() {
    run_with_hub(async |hub| {
        let auth = async |scope: &str, id: &str| {
            let scope = format!("{HOST}/devices/{scope}");
            let token =
                token(&scope, "device", POLICY_KEY, KeyForm::Decoded, expiry_from_now()).unwrap();
            let identity = device_named(id);
            hub.log_in(&identity, &Credentials::token(token)).await.is_ok()
        };
        hub.create("Device-A").await;
        assert!(auth("device-a", "Device-A").await);
        // There are more ids than partitions, so some ids share a partition and some do not.
        for other in ["device-A", "DEVICE-A", "Device-a"] {
            hub.create(other).await;
            assert!(!auth("device-a", "Device-A").await, "{other}");
            assert!(auth(other, other).await, "{other}");
            assert!(!auth(other, "Device-A").await, "{other}");
            let id = DeviceId::new(other).unwrap();
            hub.leader.registry().delete_identity(&id, None).await.unwrap();
        }
        assert!(auth("device-a", "Device-A").await);
    });
}
