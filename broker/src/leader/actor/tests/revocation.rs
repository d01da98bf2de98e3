//! Sessions and credentials end when the key, policy or certificate authority that they depend on is removed.

use ironhub_domain::auth::{Permissions, Policy, SymmetricKeys};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{AuthenticationRequest, IfMatch};

use super::credentials::*;
use crate::hub::test_hub::*;
use crate::leader::tests::run_with_hub;
use ironhub_api::session::{CloseReason, SessionStart};
use ironhub_api::views::Credentials;

async fn connect(hub: &TestHub, credentials: Credentials) -> Client {
    hub.connect_with(device(), credentials, SessionStart::None).await.unwrap()
}

#[test]
fn a_new_thumbprint_or_authentication_type_ends_the_session() {
    run_with_hub(async |hub| {
        put_authority(&hub, true).await;
        let sas = || AuthenticationRequest::Sas(keys(KEY));
        let ca = || AuthenticationRequest::CertificateAuthority;
        let sha1 = || thumbprints(Some(SHA1), None);
        let by_certificate = || certificate("d");
        let by_policy = || policy_token("device");
        let by_key = || key_token(device(), KEY);
        for (before, shown, after, stays) in [
            (sha1(), by_certificate(), thumbprints(None, Some(SHA256)), true),
            (sha1(), by_certificate(), thumbprints(Some(OTHER), None), false),
            (sha1(), by_certificate(), ca(), false),
            (ca(), by_certificate(), ca(), true),
            (ca(), by_certificate(), sas(), false),
            (sas(), by_policy(), AuthenticationRequest::Sas(keys(OTHER_KEY)), true),
            (sas(), by_policy(), ca(), false),
            (sas(), by_key(), AuthenticationRequest::None, false),
        ] {
            let what = format!("{before:?} to {after:?}");
            hub.set_authentication(before).await;
            let client = connect(&hub, shown).await;
            hub.set_authentication(after).await;
            let expected = (!stays).then_some(CloseReason::Rekeyed);
            assert_eq!(client.sink.close_reason(), expected, "{what}");
        }
    });
}

#[test]
fn a_session_ends_when_its_policy_key_is_removed() {
    run(|| async {
        for (change, stays) in [
            ("rights are added", true),
            ("the other key is new", true),
            ("the key is new", false),
            ("the right is taken away", false),
            ("the policy is deleted", false),
        ] {
            let hub = TestHub::new().await;
            let policy = |permissions, keys| Policy { name: "mine".into(), keys, permissions };
            let set = async |permissions, primary: &str, secondary: &str| {
                let keys = SymmetricKeys { primary: primary.into(), secondary: secondary.into() };
                hub.leader
                    .system_records()
                    .set_policy(policy(permissions, keys), false, IfMatch::Any)
                    .await
                    .unwrap();
            };
            let connect_only = Permissions::DEVICE_CONNECT;
            set(connect_only, POLICY_KEY, OTHER_KEY).await;
            let client = connect(&hub, policy_token("mine")).await;
            let bystander = hub.connect(module()).await;
            match change {
                "rights are added" => set(Permissions::ALL, POLICY_KEY, OTHER_KEY).await,
                "the other key is new" => set(connect_only, POLICY_KEY, THIRD_KEY).await,
                "the key is new" => set(connect_only, THIRD_KEY, OTHER_KEY).await,
                "the right is taken away" => {
                    set(Permissions::SERVICE_CONNECT, POLICY_KEY, OTHER_KEY).await;
                }
                _ => hub.leader.system_records().delete_policy("mine", IfMatch::Any).await.unwrap(),
            }
            if stays {
                hub.review_sessions().await;
                assert_eq!(client.sink.close_reason(), None, "{change}");
            } else {
                assert_eq!(client.sink.wait_for_close().await, CloseReason::Rekeyed, "{change}");
            }
            assert_eq!(bystander.sink.close_reason(), None, "{change}");
            let again = hub.log_in(device(), &policy_token("mine")).await;
            assert_eq!(again.is_ok(), stays, "{change}");
        }
    });
}

#[test]
fn a_credential_is_valid_until_it_or_the_device_is_removed() {
    run_with_hub(async |hub| {
        let permissions = Permissions::DEVICE_CONNECT;
        let policy = Policy { name: "mine".into(), keys: keys(POLICY_KEY), permissions };
        hub.leader.system_records().set_policy(policy, false, IfMatch::Any).await.unwrap();
        let mark = async |shown| hub.log_in(device(), &shown).await.unwrap().credential;
        let is_valid = |credential| hub.leader.logins().is_valid(device(), credential).unwrap();
        let by_key = mark(key_token(device(), KEY)).await;
        let by_policy = mark(policy_token("mine")).await;
        assert!(is_valid(by_key) && is_valid(by_policy) && !is_valid(Default::default()));
        hub.set_authentication(AuthenticationRequest::Sas(keys(OTHER_KEY))).await;
        assert!(!is_valid(by_key) && is_valid(by_policy));
        hub.leader.system_records().delete_policy("mine", IfMatch::Any).await.unwrap();
        assert!(!is_valid(by_policy));
        let by_key = mark(key_token(device(), OTHER_KEY)).await;
        assert!(is_valid(by_key));
        hub.leader.registry().delete_identity(&device().device, None).await.unwrap();
        assert!(!is_valid(by_key));
    });
}

#[test]
fn a_session_ends_when_its_certificate_authority_is_removed() {
    run(|| async {
        for change in ["deleted", "replaced", "unverified"] {
            let hub = TestHub::new().await;
            put_authority(&hub, true).await;
            hub.set_authentication(AuthenticationRequest::CertificateAuthority).await;
            let client = connect(&hub, certificate("d")).await;
            match change {
                "deleted" => {
                    hub.leader.system_records().delete_authority("ca", None).await.unwrap()
                }
                "replaced" => put_certificate(&hub, "other", true).await,
                _ => put_authority(&hub, false).await,
            }
            assert_eq!(client.sink.wait_for_close().await, CloseReason::Rekeyed, "{change}");
        }
    });
}

/// The change may come from another node. This node then only applies it.
#[test]
fn a_change_by_another_node_takes_effect_when_it_is_applied() {
    run_with_hub(async |hub| {
        let keys = keys(POLICY_KEY);
        let permissions = Permissions::DEVICE_CONNECT;
        let policy = Policy { name: "mine".into(), keys, permissions };
        hub.leader.system_records().set_policy(policy, false, IfMatch::Any).await.unwrap();
        let client = connect(&hub, policy_token("mine")).await;
        hub.system().change(&Command::DeletePolicy("mine".into())).await.unwrap();
        assert_eq!(client.sink.wait_for_close().await, CloseReason::Rekeyed);
        assert!(hub.leader.policies().get("mine").is_none());
    });
}
