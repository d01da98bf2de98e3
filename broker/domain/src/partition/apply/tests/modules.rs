use super::*;
use crate::device::{Authentication, ModuleIdentity};
use crate::limits::{MANAGED_BY_CHARS_MAX, MODULES_MAX};
use crate::registry::{AuthenticationRequest, ModuleRequest, PutModule};
use crate::test_values::keys;

fn request(device: &str, id: &str) -> ModuleRequest {
    ModuleRequest {
        device: device_id(device),
        id: module_id(id),
        authentication: AuthenticationRequest::default(),
        managed_by: None,
    }
}

fn put(mode: PutMode, request: ModuleRequest, n: u64) -> Command {
    Command::PutModule(Box::new(PutModule { mode, request, fresh: fresh(n) }))
}

pub(super) fn create(device: &str, id: &str, n: u64) -> Command {
    put(PutMode::Create, request(device, id), n)
}

pub(super) fn delete(device: &str, id: &str, if_match: &str) -> Command {
    let device = device_id(device);
    let module = module_id(id);
    Command::DeleteModule { device, module, precondition: IfMatch::parse(if_match) }
}

#[track_caller]
fn module_of(outcome: Outcome) -> ModuleIdentity {
    match outcome {
        Outcome::Module(module) => *module,
        other => panic!("{other:?}"),
    }
}

#[test]
fn module_without_keys_gets_generated_ones_and_keeps_them() {
    let mut records = with_module(1);
    let first = records.module(&device_id("d"), &module_id("m")).unwrap().unwrap();
    assert_eq!(
        first,
        ModuleIdentity {
            device: device_id("d"),
            id: module_id("m"),
            generation: "generation1".into(),
            etag: "etag1".into(),
            authentication: Authentication::Sas(fresh(1).keys),
            managed_by: None,
            created: UnixMs(1),
        }
    );
    let managed = ModuleRequest { managed_by: Some("edge".into()), ..request("d", "m") };
    let updated = module_of(run(put(PutMode::Update(IfMatch::Any), managed, 2), &mut records));
    let expected =
        ModuleIdentity { etag: "etag2".into(), managed_by: Some("edge".into()), ..first };
    assert_eq!(updated, expected);
    run(delete("d", "m", "*"), &mut records);
    assert_eq!(module_of(run(create("d", "m", 3), &mut records)).generation, "generation3");
}

#[test]
fn put_and_delete_check_mode_and_etag() {
    let missing_device = Outcome::Refused(HubError::DeviceNotFound("x".into()));
    let missing = Outcome::Refused(HubError::ModuleNotFound("d/n".into()));
    let conflict = Outcome::Refused(HubError::ModuleAlreadyExists("d/m".into()));
    let stale = Outcome::Refused(HubError::PreconditionFailed { current: "etag1".into() });
    let tag = IfMatch::parse;
    for (mode, device, id, refused) in [
        (PutMode::Create, "d", "n", None),
        (PutMode::Create, "d", "m", Some(&conflict)),
        (PutMode::Create, "x", "m", Some(&missing_device)),
        (PutMode::Update(tag("*")), "d", "m", None),
        (PutMode::Update(tag("\"etag1\"")), "d", "m", None),
        (PutMode::Update(tag("\"etag0\"")), "d", "m", Some(&stale)),
        (PutMode::Update(tag("*")), "d", "n", Some(&missing)),
        (PutMode::Update(tag("*")), "x", "m", Some(&missing_device)),
        (PutMode::CreateOrUpdate(tag("*")), "d", "n", None),
        (PutMode::CreateOrUpdate(tag("*")), "d", "m", None),
        (PutMode::CreateOrUpdate(tag("etag0")), "d", "m", Some(&stale)),
        (PutMode::CreateOrUpdate(tag("*")), "x", "m", Some(&missing_device)),
    ] {
        let mut records = with_module(1);
        let before = records.modules.clone();
        let outcome = run(put(mode.clone(), request(device, id), 2), &mut records);
        match refused {
            Some(refused) => {
                assert_eq!(&outcome, refused, "{mode:?} {device}/{id}");
                assert_eq!(records.modules, before);
            }
            None => assert_eq!(module_of(outcome).etag, "etag2", "{mode:?} {device}/{id}"),
        }
    }
    for (device, id, if_match, expected) in [
        ("d", "m", "*", &Outcome::Deleted),
        ("d", "m", "\"etag1\"", &Outcome::Deleted),
        ("d", "m", "\"etag0\"", &stale),
        ("d", "n", "*", &missing),
        ("x", "m", "*", &missing_device),
    ] {
        let mut records = with_module(1);
        let outcome = run(delete(device, id, if_match), &mut records);
        assert_eq!(&outcome, expected, "{device}/{id} {if_match}");
        assert_eq!(records.modules.is_empty(), outcome == Outcome::Deleted);
    }
}

#[test]
fn number_of_modules_is_limited() {
    let mut records = with_module(1);
    for n in 1..MODULES_MAX {
        module_of(run(create("d", &format!("m{n}"), 2), &mut records));
    }
    let full = Outcome::Refused(HubError::TooManyModules { max: MODULES_MAX });
    assert_eq!(run(create("d", "one-more", 2), &mut records), full);
    module_of(run(put(PutMode::Update(IfMatch::Any), request("d", "m1"), 3), &mut records));
    run(put_device("d2", Enabled, 1), &mut records);
    module_of(run(create("d2", "m", 2), &mut records));
    assert_eq!(run(delete("d", "m1", "*"), &mut records), Outcome::Deleted);
    module_of(run(create("d", "one-more", 2), &mut records));
}

#[test]
fn invalid_fields_are_refused() {
    let managed_by =
        |chars| ModuleRequest { managed_by: Some("n".repeat(chars)), ..request("d", "n") };
    let with = |authentication| ModuleRequest { authentication, ..request("d", "n") };
    for (request, allowed) in [
        (managed_by(MANAGED_BY_CHARS_MAX), true),
        (managed_by(MANAGED_BY_CHARS_MAX + 1), false),
        (with(AuthenticationRequest::Sas(keys("short", ""))), false),
        (with(AuthenticationRequest::CertificateAuthority), true),
    ] {
        let outcome = run(put(PutMode::Create, request.clone(), 2), &mut with_module(1));
        let refused = matches!(outcome, Outcome::Refused(HubError::InvalidArgument(_)));
        assert_eq!(refused, !allowed, "{request:?} {outcome:?}");
    }
}

#[test]
fn deleting_a_device_deletes_only_its_own_records() {
    let mut records = with_module(1);
    run(put_device("d2", Enabled, 1), &mut records);
    run(create("d2", "m", 1), &mut records);
    for name in ["d", "d/m", "d2", "d2/m"] {
        run(super::twins::report(identity(name), r#"{"a":1}"#), &mut records);
    }
    assert_eq!(records.twins.len(), 4);
    let precondition = IfMatch::Any;
    let outcome = run(Command::DeleteDevice { id: device_id("d"), precondition }, &mut records);
    assert_eq!(outcome, Outcome::Deleted);
    let of_d2 = |identity: &IdentityId| identity.device == device_id("d2");
    assert!(records.twins.len() == 2 && records.twins.keys().all(of_d2));
    assert!(records.modules.len() == 1 && records.modules.keys().all(of_d2));
    run(delete("d2", "m", "*"), &mut records);
    assert!(records.twins.keys().eq([&identity("d2")]));
}
