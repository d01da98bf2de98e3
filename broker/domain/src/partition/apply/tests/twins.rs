use super::*;
use crate::limits::TwinLimits;
use crate::partition::payloads::{PatchReported, UpdateTwin};
use crate::twin::{Object, Twin, TwinChange, TwinUpdate};

fn object(json: &str) -> Object {
    crate::twin::parse::parse_reported(json.as_bytes()).unwrap()
}

pub(super) fn report(identity: IdentityId, patch: &str) -> Command {
    report_if(identity, patch, None)
}

fn report_if(identity: IdentityId, patch: &str, if_version: Option<u64>) -> Command {
    let patch = object(patch);
    let limits = TwinLimits::DEFAULT;
    let now = UnixMs(9);
    Command::PatchReported(Box::new(PatchReported {
        number: None,
        identity,
        patch,
        if_version,
        limits,
        now,
    }))
}

fn update(identity: IdentityId, body: &str, if_match: &str) -> Command {
    let update = TwinUpdate::parse_patch(body.as_bytes()).unwrap();
    let precondition = IfMatch::parse(if_match);
    let limits = TwinLimits::DEFAULT;
    let now = UnixMs(9);
    Command::UpdateTwin(Box::new(UpdateTwin {
        identity,
        update,
        assigned: None,
        precondition,
        limits,
        now,
    }))
}

fn see(identity: IdentityId, version: u64) -> Command {
    Command::MarkDesiredSeen { identity, version }
}

#[track_caller]
fn changed(outcome: Outcome) -> TwinChange {
    match outcome {
        Outcome::Twin(change) => *change,
        other => panic!("{other:?}"),
    }
}

const DESIRED: &str = r#"{"properties":{"desired":{"a":1}}}"#;

#[test]
fn first_change_creates_the_twin_with_the_age_of_its_identity() {
    for (identity, created) in [(identity("d"), UnixMs(1)), (identity("d/m"), UnixMs(4))] {
        let mut records = with_module(4);
        let change = changed(run(update(identity.clone(), DESIRED, "*"), &mut records));
        assert_eq!(change.twin.desired.version, 2);
        assert_eq!(change.notice.map(|notice| notice.version), Some(2));
        assert_eq!(change.twin.reported, Twin::new(created).reported);
        assert_eq!(records.twins, [(identity, change.twin)].into());
    }
}

#[test]
fn devices_and_modules_have_separate_twins() {
    let mut records = with_module(4);
    changed(run(report(identity("d"), r#"{"a":1}"#), &mut records));
    changed(run(report(identity("d"), r#"{"b":1}"#), &mut records));
    let change = changed(run(report(identity("d/m"), r#"{"c":1}"#), &mut records));
    assert_eq!((change.twin.reported.version, change.notice), (2, None));
    assert_eq!(change.twin.reported.values, object(r#"{"c":1}"#));
    assert_eq!(records.twins[&identity("d")].reported.values, object(r#"{"a":1,"b":1}"#));
}

#[test]
fn twins_of_unknown_identities_cannot_be_changed() {
    let no_device = HubError::DeviceNotFound("x".into());
    for (identity, missing) in [
        (identity("x"), no_device.clone()),
        (identity("x/m"), no_device),
        (identity("d/x"), HubError::ModuleNotFound("d/x".into())),
    ] {
        let mut records = with_module(4);
        let refused = Outcome::Refused(missing);
        assert_eq!(run(update(identity.clone(), DESIRED, "*"), &mut records), refused);
        assert_eq!(run(report(identity.clone(), "{}"), &mut records), refused);
        assert_eq!(run(see(identity, 7), &mut records), Outcome::Done);
        assert!(records.twins.is_empty());
    }
}

#[test]
fn only_services_change_the_twin_of_a_disabled_device() {
    let mut records = with_module(4);
    run(put_device("d", Disabled, 5), &mut records);
    for identity in [identity("d"), identity("d/m")] {
        let refused = Outcome::Refused(HubError::DeviceDisabled("d".into()));
        assert_eq!(run(report(identity.clone(), "{}"), &mut records), refused);
        changed(run(update(identity, DESIRED, "*"), &mut records));
    }
}

#[test]
fn refused_and_empty_changes_are_not_stored() {
    let mut records = with_module(4);
    changed(run(report(identity("d"), "{}"), &mut records));
    let before = records.twins.clone();
    let stale = |current: &str| HubError::PreconditionFailed { current: current.into() };
    for (command, refused) in [
        (update(identity("d"), DESIRED, "\"AAAAAAAAAAI=\""), Some(stale("AAAAAAAAAAE="))),
        (report_if(identity("d"), r#"{"a":1}"#, Some(1)), Some(stale("2"))),
        (update(identity("d"), "{}", "*"), None),
        (see(identity("d"), 1), None),
    ] {
        let outcome = run(command, &mut records);
        assert_eq!(matches!(outcome, Outcome::Refused(_)), refused.is_some());
        if let Some(refused) = refused {
            assert_eq!(outcome, Outcome::Refused(refused));
        }
        assert_eq!(records.twins, before);
    }
    changed(run(report_if(identity("d"), r#"{"a":1}"#, Some(2)), &mut records));
    changed(run(update(identity("d"), DESIRED, "\"AAAAAAAAAAE=\""), &mut records));
}

#[test]
fn seen_version_only_increases() {
    let mut records = with_module(4);
    for _ in 0..3 {
        changed(run(update(identity("d"), DESIRED, "*"), &mut records));
    }
    for (version, seen) in [(2, 2), (1, 2), (0, 2), (3, 3), (2, 3), (100, 4), (4, 4)] {
        assert_eq!(run(see(identity("d"), version), &mut records), Outcome::Done);
        assert_eq!(records.twins[&identity("d")].desired_seen, seen, "{version}");
    }
    let after = changed(run(update(identity("d"), DESIRED, "*"), &mut records));
    assert_eq!(after.twin.missed_notice().map(|notice| notice.version), Some(5));
}

#[test]
fn numbers_jump_once_however_often_it_is_requested() {
    let (mut records, time) = (with_module(2), UnixMs(1_800_000_000_000));
    let stream = crate::partition::Stream::BUILT_IN;
    let jump = |records: &mut Memory| {
        run(Command::SkipEventNumbers { stream, time }, records);
        let versions = [None, Some("m"), Some("deleted")].map(|module| {
            let identity = IdentityId { device: device_id("d"), module: module.map(module_id) };
            let command = Command::SkipIdentityNumbers { identity: identity.clone(), time };
            assert!(matches!(run(command, records), Outcome::Done));
            records.twin(&identity).unwrap().map(|twin| twin.desired.version)
        });
        let queue = records.c2d_queue(&identity("d")).unwrap().unwrap();
        (records.event_log(stream).generation(), queue.next_sequence, versions)
    };
    let sequence = 32_774_400_000_000;
    let expected = (sequence, sequence, [Some(65_548_800), Some(65_548_800), None]);
    assert_eq!([jump(&mut records), jump(&mut records)], [expected; 2]);
}
