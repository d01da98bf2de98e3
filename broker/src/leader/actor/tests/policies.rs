use futures_util::future::join_all;
use ironhub_domain::HubError;
use ironhub_domain::auth::{Permissions, Policy, SymmetricKeys};
use ironhub_domain::registry::IfMatch;
use ironhub_domain::registry::PolicyKey;

use crate::leader::Leader;
use crate::leader::tests::run_with_hub;

fn policy(permissions: Permissions) -> Policy {
    Policy { name: "mine".into(), keys: SymmetricKeys::default(), permissions }
}

#[test]
fn concurrent_changes_of_a_policy_are_not_lost() {
    run_with_hub(async |hub| {
        let (made, is_new) = hub
            .leader
            .system_records()
            .set_policy(policy(Permissions::ALL), false, IfMatch::Any)
            .await
            .unwrap();
        assert!(is_new);
        // Each node has its own router. They share only the record of the policy.
        let router = || Leader::new(hub.state.clone()).as_system_leader().unwrap();
        let keys = [PolicyKey::Primary, PolicyKey::Secondary].into_iter().cycle().take(6);
        let regenerate = keys.map(|key| {
            let router = router();
            async move {
                (key, router.system_records().regenerate_policy_key("mine", key).await.unwrap())
            }
        });
        let narrow = router();
        let narrow = narrow.system_records().set_policy(
            policy(Permissions::SERVICE_CONNECT),
            false,
            IfMatch::Any,
        );
        let (regenerated, narrowed) = tokio::join!(join_all(regenerate), narrow);
        assert_eq!(narrowed.map(|(_, is_new)| is_new), Ok(false));
        let after = hub.leader.policies().get("mine").cloned().unwrap();
        assert_eq!(
            after.permissions,
            Permissions::SERVICE_CONNECT,
            "a new key does not restore permissions"
        );
        for (key, now, before) in [
            (PolicyKey::Primary, &after.keys.primary, &made.keys.primary),
            (PolicyKey::Secondary, &after.keys.secondary, &made.keys.secondary),
        ] {
            assert_ne!(now, before, "{key:?}");
            let given =
                regenerated.iter().filter(|(of, _)| *of == key).map(|(_, given)| match key {
                    PolicyKey::Secondary => &given.keys.secondary,
                    _ => &given.keys.primary,
                });
            assert_eq!(
                given.filter(|given| *given == now).count(),
                1,
                "one response contains the current key"
            );
        }
    });
}

#[test]
fn a_policy_that_is_deleted_during_a_key_change_stays_deleted() {
    run_with_hub(async |hub| {
        hub.leader
            .system_records()
            .set_policy(policy(Permissions::ALL), false, IfMatch::Any)
            .await
            .unwrap();
        let (regenerated, deleted) = tokio::join!(
            hub.leader.system_records().regenerate_policy_key("mine", PolicyKey::Primary),
            hub.leader.system_records().delete_policy("mine", IfMatch::Any)
        );
        assert_eq!(deleted, Ok(()));
        let gone = HubError::PolicyNotFound("mine".into());
        assert!(regenerated.is_ok() || regenerated == Err(gone), "both orders are possible");
        assert!(hub.leader.policies().get("mine").is_none());
    });
}
