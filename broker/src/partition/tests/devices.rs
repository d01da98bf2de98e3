use ironhub_domain::HubError;
use ironhub_domain::auth::{PolicySet, SymmetricKeys};
use ironhub_domain::device::{Authentication, DeviceIdentity, DeviceStatus, Thumbprints};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Command, ConsumerGroup, HubInfo};
use ironhub_domain::registry::{AuthenticationRequest, DeviceRequest, IfMatch, PutMode};

use super::*;

fn stored(rig: &Rig, device: &str) -> Option<DeviceIdentity> {
    records::device(&*rig.store, PARTITION, &id(device)).unwrap()
}

#[track_caller]
fn made(outcome: Outcome) -> DeviceIdentity {
    match outcome {
        Outcome::Device(device) => *device,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_device_gets_a_new_generation_when_it_is_created_again() {
    let mut rig = Rig::new();
    let device = made(rig.run_one(create_device("d", 1)));
    assert_eq!(stored(&rig, "d"), Some(device.clone()));
    assert_eq!(
        rig.run_one(create_device("d", 2)),
        Outcome::Refused(HubError::DeviceAlreadyExists("d".into()))
    );
    assert_eq!(stored(&rig, "d"), Some(device));
    assert_eq!(rig.run_one(delete_device("d", "\"*\"")), Outcome::Deleted);
    assert_eq!(stored(&rig, "d"), None);
    assert_eq!(
        rig.run_one(delete_device("d", "*")),
        Outcome::Refused(HubError::DeviceNotFound("d".into()))
    );
    assert_eq!(made(rig.run_one(create_device("d", 3))).generation, "generation3");
}

#[test]
fn commands_see_earlier_changes_of_the_same_log_entry() {
    let mut rig = Rig::new();
    let outcomes = rig.run(&[
        create_device("d", 1),
        create_device("d", 2),
        delete_device("d", "etag1"),
        delete_device("d", "*"),
        create_device("d", 3),
    ]);
    let missing = |text: &str| Outcome::Refused(HubError::DeviceNotFound(text.into()));
    assert_eq!(outcomes[1], Outcome::Refused(HubError::DeviceAlreadyExists("d".into())));
    assert_eq!(outcomes[2..4], [Outcome::Deleted, missing("d")]);
    assert_eq!(stored(&rig, "d").unwrap().etag, "etag3");
}

#[test]
fn updates_and_deletes_check_the_etag() {
    let stale = Outcome::Refused(HubError::PreconditionFailed { current: "etag1".into() });
    let missing = Outcome::Refused(HubError::DeviceNotFound("d".into()));
    for (if_match, exists, refused) in [
        ("*", true, None),
        ("\"*\"", true, None),
        ("etag1", true, None),
        ("\"etag1\"", true, None),
        ("W/\"etag1\"", true, None),
        ("\"etag2\"", true, Some(&stale)),
        ("", true, Some(&stale)),
        ("*", false, Some(&missing)),
        ("\"etag1\"", false, Some(&missing)),
    ] {
        let rig = || {
            let mut rig = Rig::new();
            if exists {
                rig.run_one(create_device("d", 1));
            }
            rig
        };
        let mode = PutMode::Update(IfMatch::parse(if_match));
        let request =
            DeviceRequest { status: DeviceStatus::Disabled, ..DeviceRequest::new(id("d")) };
        let mut updated = rig();
        let outcome = updated.run_one(put_device(mode, request, 5));
        match refused {
            Some(refused) => assert_eq!(&outcome, refused, "{if_match}"),
            None => {
                let device = made(outcome);
                assert_eq!(
                    (device.etag.as_str(), device.status_updated),
                    ("etag5", Some(UnixMs(5)))
                );
                assert_eq!(stored(&updated, "d"), Some(device));
            }
        }
        let outcome = rig().run_one(delete_device("d", if_match));
        assert_eq!(&outcome, refused.unwrap_or(&Outcome::Deleted), "{if_match}");
    }
    let mut rig = Rig::new();
    let upsert = |n| {
        let mode = PutMode::CreateOrUpdate(IfMatch::Any);
        put_device(mode, DeviceRequest::new(id("d")), n)
    };
    assert_eq!(made(rig.run_one(upsert(1))).generation, "generation1");
    let updated = made(rig.run_one(upsert(2)));
    assert_eq!((updated.generation.as_str(), updated.etag.as_str()), ("generation1", "etag2"));
}

#[test]
fn all_fields_of_a_device_are_stored() {
    let thumbprints =
        Thumbprints { primary: Some("0a".repeat(20)), secondary: Some("0B".repeat(32)) };
    let key = "MDEyMzQ1Njc4OWFiY2RlZg==".to_owned();
    let keys = SymmetricKeys { primary: key.clone(), secondary: key };
    for (request, expected) in [
        (AuthenticationRequest::Sas(keys.clone()), Authentication::Sas(keys)),
        (
            AuthenticationRequest::SelfSigned(thumbprints.clone()),
            Authentication::SelfSigned(thumbprints),
        ),
        (AuthenticationRequest::CertificateAuthority, Authentication::CertificateAuthority),
        (AuthenticationRequest::None, Authentication::None),
    ] {
        let mut rig = Rig::new();
        let request = DeviceRequest {
            status: DeviceStatus::Disabled,
            status_reason: Some("reason".into()),
            authentication: request,
            iot_edge: true,
            device_scope: Some("ms-azure-iot-edge://d-1".into()),
            parent_scopes: vec!["one".into()],
            ..DeviceRequest::new(id("d"))
        };
        rig.run_one(put_device(PutMode::Create, request, 7));
        let expected = DeviceIdentity {
            generation: "generation7".into(),
            etag: "etag7".into(),
            status: DeviceStatus::Disabled,
            status_reason: Some("reason".into()),
            authentication: expected,
            iot_edge: true,
            device_scope: Some("ms-azure-iot-edge://d-1".into()),
            parent_scopes: vec!["one".into()],
            created: UnixMs(7),
            group: None,
            ..DeviceIdentity::new(id("d"))
        };
        assert_eq!(stored(&rig, "d"), Some(expected));
    }
}

#[test]
fn devices_are_counted_and_listed_in_the_order_of_their_ids() {
    let mut rig = Rig::new();
    for (n, device) in (0..).zip(["b", "a", "a-1", "c", "B"]) {
        rig.run_one(create_device(device, n));
    }
    let disabled = DeviceRequest { status: DeviceStatus::Disabled, ..DeviceRequest::new(id("c")) };
    rig.run_one(put_device(PutMode::Update(IfMatch::Any), disabled, 9));
    let list = |after: Option<&str>, max| -> Vec<String> {
        let devices = records::list_devices(&*rig.store, PARTITION, after.map(id).as_ref(), max);
        devices.unwrap().into_iter().map(|device| device.id.to_string()).collect()
    };
    assert_eq!(list(None, 100), ["B", "a", "a-1", "b", "c"]);
    assert_eq!(list(None, 2), ["B", "a"]);
    assert_eq!(list(Some("a"), 2), ["a-1", "b"]);
    assert_eq!(list(Some("aa"), 2), ["b", "c"]);
    assert!(list(Some("c"), 2).is_empty());
    assert!(list(None, 0).is_empty());
    let count = records::counts(&*rig.store, PARTITION).unwrap();
    assert_eq!((count.devices, count.disabled), (5, 1));
    let other = records::counts(&*rig.store, PartitionId::Device(1)).unwrap();
    assert_eq!(other.devices, 0, "devices of other partitions are not counted");
}

#[test]
fn data_of_the_hub_is_in_the_system_partition() {
    let store = MemoryStore::new();
    assert_eq!(records::hub(&store).unwrap(), None);
    assert_eq!(records::policies(&store).unwrap(), None);
    assert!(records::consumer_groups(&store).unwrap().is_empty());
    let hub =
        HubInfo { name: "hub".into(), entity: "events".into(), partitions: 4, created: UnixMs(1) };
    let mut n = 0;
    let policies = PolicySet::defaults(|| {
        n += 1;
        format!("key{n}")
    });
    let group = |name: &str| ConsumerGroup { name: name.into(), created: UnixMs(2) };
    let commands = [
        Command::PutHub(hub.clone()),
        Command::PutPolicies(policies.clone()),
        Command::PutConsumerGroup(group("one")),
        Command::PutConsumerGroup(group("two")),
        Command::DeleteConsumerGroup("one".into()),
    ];
    assert_eq!(run_in_system(&store, &commands), vec![Outcome::Done; 5]);
    assert_eq!(records::hub(&store).unwrap(), Some(hub));
    assert_eq!(records::policies(&store).unwrap(), Some(policies));
    assert_eq!(records::consumer_groups(&store).unwrap(), [group("two")]);
}

#[test]
fn an_unknown_command_stops_the_replica_and_changes_nothing() {
    let mut rig = Rig::new();
    let digest = rig.digest();
    // Other replicas may run a newer version that applies it.
    for command in
        [&b""[..], b"\x00", b"\xff\x01", b"\x01 short", b"\x08", b"\x08\xff", b"\x10\x08"]
    {
        let result = rig.try_apply(&[Bytes::copy_from_slice(command)]);
        assert!(matches!(result, Err(ApplyError::UnknownCommand(_))), "{command:?} {result:?}");
    }
    assert_eq!(rig.digest(), digest);
}
