use serde_json::{Value, json};

use super::*;
use crate::device::DeviceIdentity;
use crate::limits::TwinLimits;
use crate::registry::{DeviceRequest, PutDevice, put};
use crate::test_values::fresh;
use crate::time::UnixMs;
use crate::twin::Twin;

fn line(json: &Value) -> MergeLine {
    MergeLine::parse(json.to_string().as_bytes()).unwrap()
}

/// The device after a line, or `None` if the line is skipped.
fn merge(device: Option<&DeviceIdentity>, json: &Value, replace: bool) -> Option<DeviceIdentity> {
    let stored = device.cloned().map(StoredIdentity::Device);
    match line(json).plan(stored.as_ref(), replace).unwrap()? {
        RegistryOperation::PutDevice { mode, request, .. } => {
            Some(put(device, &PutDevice { mode, request, fresh: fresh(1) }).unwrap())
        }
        other => panic!("{other:?}"),
    }
}

fn stolen() -> DeviceIdentity {
    let json = json!({
        "id": "d", "status": "disabled", "statusReason": "stolen", "capabilities": {"iotEdge": true},
        "parentScopes": ["ms-azure-iot-edge://p-1"],
        "authentication": {"x509Thumbprint": {"primaryThumbprint": "A".repeat(40)}},
    });
    merge(None, &json, false).unwrap()
}

#[test]
fn an_existing_device_is_skipped_without_a_flag_or_a_mode() {
    let json = json!({"id": "d", "status": "enabled"});
    assert_eq!(merge(Some(&stolen()), &json, false), None);
    let enabled = merge(Some(&stolen()), &json, true).unwrap();
    assert_eq!((enabled.status.as_str(), enabled.status_reason), ("enabled", None));
    assert_eq!(enabled.authentication, stolen().authentication);
}

#[test]
fn a_line_changes_only_the_members_that_it_names() {
    let no_keys =
        json!({"type": "sas", "symmetricKey": {"primaryKey": null, "secondaryKey": null}});
    for (json, replace) in [
        (json!({"id": "d", "tags": {"site": "a"}}), true),
        (json!({"id": "d", "importMode": "update", "status": "disabled"}), false),
        (json!({"id": "d", "importMode": "createOrUpdate", "authentication": no_keys}), false),
        (
            json!({"id": "d", "importMode": "updateTwin", "properties": {"desired": {"$version": 9}}}),
            false,
        ),
    ] {
        let after = merge(Some(&stolen()), &json, replace).map(DeviceRequest::from_device);
        assert_eq!(after, Some(DeviceRequest::from_device(stolen())), "{json}");
    }
}

#[test]
fn a_planned_operation_fails_after_a_concurrent_change() {
    let changed = DeviceIdentity { etag: "other".into(), ..stolen() };
    for stored in [None, Some(StoredIdentity::Device(stolen()))] {
        let planned = line(&json!({"id": "d"})).plan(stored.as_ref(), true).unwrap();
        let Some(RegistryOperation::PutDevice { mode, request, .. }) = planned else { panic!() };
        assert!(put(Some(&changed), &PutDevice { mode, request, fresh: fresh(2) }).is_err());
    }
}

#[test]
fn unknown_members_are_refused_and_those_of_the_hub_are_ignored() {
    let fault = MergeLine::parse(br#"{"id":"d","site":"a"}"#).unwrap_err();
    assert!(fault.error.to_string().contains(r#"unknown member "site""#), "{fault:?}");
    line(&json!({"id": "d", "etag": "x", "connectionState": "Connected"}));
}

#[test]
fn the_version_of_desired_properties_never_falls() {
    for (current, imported, expected) in [(1, 57, 57), (57, 57, 58), (90, 57, 91), (1, 0, 2)] {
        let json = json!({"id": "d", "properties": {"desired": {"a": 1, "$version": imported}}});
        let RegistryOperation::PutDevice { twin, .. } = item(&json.to_string()).operation else {
            panic!()
        };
        let mut before = Twin::new(UnixMs(1));
        before.desired.version = current;
        let change = twin.unwrap().update(before, &TwinLimits::DEFAULT, UnixMs(2)).unwrap();
        let versions = (change.twin.desired.version, change.notice.unwrap().version);
        assert_eq!(versions, (expected, expected));
    }
}
