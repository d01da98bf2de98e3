use super::*;
use crate::auth::{Policy, PolicySet};
use crate::time::UnixMs;

const END: UnixMs = UnixMs(1000);

fn policies() -> PolicySet {
    let mut number = 0;
    PolicySet::defaults(|| {
        number += 1;
        format!("key{number}")
    })
}

fn seal(policy: &str, role: Role, person: Option<&str>) -> String {
    let key = policies().get(policy).unwrap().keys.secondary.clone();
    let person = person.map(|name| Person { subject: "u1".into(), name: name.into() });
    ConsoleSession { policy: policy.into(), role, person, expires: END }
        .seal(&key, &OidcSettings::default())
}

fn role(cookie: &str, policies: &PolicySet, oidc: &OidcSettings, now: u64) -> Option<Role> {
    ConsoleSession::open(cookie, policies, oidc, UnixMs(now)).ok().map(|(session, _)| session.role)
}

#[test]
fn a_session_never_has_more_rights_than_its_policy() {
    for (policy, claimed, person, expected) in [
        (Policy::OWNER, Role::Owner, None, Some(Role::Owner)),
        (Policy::OWNER, Role::Viewer, Some("ada"), Some(Role::Viewer)),
        ("registryRead", Role::Owner, None, Some(Role::Viewer)),
        ("registryReadWrite", Role::Operator, None, Some(Role::Viewer)),
        ("registryRead", Role::Viewer, Some("ada"), None),
        ("service", Role::Viewer, None, None),
        ("device", Role::Viewer, None, None),
    ] {
        let found = role(&seal(policy, claimed, person), &policies(), &OidcSettings::default(), 0);
        assert_eq!(found, expected, "{policy} as {claimed:?}");
    }
}

#[test]
fn a_session_ends_with_its_time_its_key_or_the_rules_for_its_role() {
    let oidc = OidcSettings::default();
    let person = seal(Policy::OWNER, Role::Viewer, Some("ada"));
    assert!(role(&person, &policies(), &oidc, END.0 - 1).is_some());
    assert_eq!(role(&person, &policies(), &oidc, END.0), None);
    assert_eq!(role(&person, &PolicySet::defaults(|| "new".into()), &oidc, 0), None);

    let changed = OidcSettings { viewers: vec!["others".into()], ..oidc };
    assert_eq!(role(&person, &policies(), &changed, 0), None);
    assert!(role(&seal(Policy::OWNER, Role::Owner, None), &policies(), &changed, 0).is_some());
}

#[test]
fn claims_of_one_session_are_not_valid_with_the_signature_of_another() {
    let viewer = seal(Policy::OWNER, Role::Viewer, Some("ada"));
    let owner = seal(Policy::OWNER, Role::Owner, Some("ada"));
    let (claims, _) = owner.split_once('.').unwrap();
    let (_, signature) = viewer.split_once('.').unwrap();
    for forged in [format!("{claims}.{signature}"), format!("{claims}."), claims.into(), ".".into()]
    {
        assert_eq!(role(&forged, &policies(), &OidcSettings::default(), 0), None, "{forged}");
    }
}

#[test]
fn a_person_gets_the_highest_role_of_all_groups() {
    let oidc = OidcSettings {
        viewers: vec!["staff".into()],
        operators: vec!["support".into(), "night".into()],
        ..OidcSettings::default()
    };
    assert_eq!(oidc.role_of(&["staff", "night"]), Some(Role::Operator));
    assert_eq!(oidc.role_of(&["staff"]), Some(Role::Viewer));
    assert_eq!(oidc.role_of(&["Staff", ""]), None);
}
