//! Tests of stored presence records, counters, indexes and documents.

use ironhub_api::commands::decode;
use ironhub_domain::auth::{Permissions, Policy, SymmetricKeys};
use ironhub_domain::device::{DeviceStatus, Presence};
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::partition::Command;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode};
use serde_json::Value;

use super::*;
use crate::partition::index::{self, RegistryCounts};

fn put(device: &str, status: DeviceStatus) -> Command {
    put_request(DeviceRequest { status, ..DeviceRequest::new(id(device)) })
}

fn put_below(device: &str, parent: &str) -> Command {
    let parent_scopes = vec![parent.to_owned()];
    put_request(DeviceRequest { parent_scopes, ..DeviceRequest::new(id(device)) })
}

fn put_request(request: DeviceRequest) -> Command {
    put_device(PutMode::CreateOrUpdate(IfMatch::Any), request, 1)
}

fn note(device: &str, connected: bool, sequence: u64) -> Command {
    let presence = Presence {
        connected,
        connection_updated: UnixMs(3),
        last_activity: UnixMs(4),
        sequence,
        model_id: Some("dtmi:m;1".into()),
        login_received: Some(ironhub_domain::time::HubTime::at(2)),
        trouble: None,
    };
    Command::UpdatePresence { identity: identity(device), presence }
}

fn tags(device: &str, json: &str) -> Command {
    patch_twin(device, &format!(r#"{{"tags":{json}}}"#))
}

fn index_tags(paths: &[&str]) -> Command {
    let paths = paths.iter().map(|path| (*path).to_owned()).collect();
    Command::SetIndexedTags(paths)
}

fn found(rig: &Rig, name: &str, value: impl Into<Value>) -> Vec<String> {
    let value = index::index_value(&value.into()).unwrap();
    let found = records::list_indexed(&*rig.store, PARTITION, (name, &value), None, 100).unwrap();
    found.iter().map(ToString::to_string).collect()
}

#[test]
fn counters_and_indexes_follow_identities_and_presence() {
    use DeviceStatus::{Disabled, Enabled};
    let mut rig = Rig::new();
    let mut check = |command: Command, counts: (u64, u64, u64), disabled: &[&str], up: &[&str]| {
        rig.run_one(command);
        let (devices, disabled_count, connected) = counts;
        let expected = RegistryCounts { devices, disabled: disabled_count, connected };
        assert_eq!(records::counts(&*rig.store, PARTITION).unwrap(), expected);
        assert_eq!(found(&rig, index::STATUS, "disabled"), disabled);
        assert_eq!(found(&rig, index::CONNECTION_STATE, "Connected"), up);
    };
    check(put("a", Enabled), (1, 0, 0), &[], &[]);
    check(put("b", Disabled), (2, 1, 0), &["b"], &[]);
    check(note("a", true, 1), (2, 1, 1), &["b"], &["a"]);
    check(note("a", true, 2), (2, 1, 1), &["b"], &["a"]);
    check(note("x", true, 1), (2, 1, 1), &["b"], &["a"]);
    check(put("a", Disabled), (2, 2, 1), &["a", "b"], &["a"]);
    check(note("b", true, 5), (2, 2, 2), &["a", "b"], &["a", "b"]);
    check(note("b", false, 4), (2, 2, 2), &["a", "b"], &["a", "b"]);
    check(note("b", false, 6), (2, 2, 1), &["a", "b"], &["a"]);
    check(delete_device("a", "*"), (1, 1, 0), &["b"], &[]);
    check(delete_device("a", "*"), (1, 1, 0), &["b"], &[]);
    check(put("b", Enabled), (1, 0, 0), &[], &[]);
}

#[test]
fn an_index_is_read_page_by_page_in_the_order_of_ids() {
    let mut rig = Rig::new();
    for device in ["c", "a", "b", "a-1"] {
        rig.run_one(put(device, DeviceStatus::Disabled));
    }
    let value = index::index_value(&"disabled".into()).unwrap();
    let mut after = None;
    let mut all = Vec::new();
    loop {
        let place = (index::STATUS, value.as_slice());
        let page = records::list_indexed(&*rig.store, PARTITION, place, after.as_ref(), 2).unwrap();
        assert!(page.len() <= 2);
        let Some(last) = page.last() else { break };
        after = Some(last.clone());
        all.extend(page.iter().map(ToString::to_string));
    }
    assert_eq!(all, ["a", "a-1", "b", "c"]);
}

#[test]
fn the_parent_index_follows_each_change() {
    let mut rig = Rig::new();
    let [first, second] = ["ms-azure-iot-edge://gw1-1", "ms-azure-iot-edge://gw2-1"];
    let children = |rig: &Rig| [first, second].map(|parent| found(rig, index::PARENT, parent));
    for device in ["a", "b"] {
        rig.run_one(put_below(device, first));
    }
    assert_eq!(children(&rig), [vec!["a", "b"], vec![]]);
    rig.run_one(put_below("a", second));
    assert_eq!(children(&rig), [["b"], ["a"]]);
    rig.run_one(delete_device("b", "*"));
    assert_eq!(children(&rig), [vec![], vec!["a"]]);
}

#[test]
fn the_tag_index_follows_twins_and_the_indexed_paths() {
    let mut rig = Rig::new();
    for device in ["a", "b"] {
        rig.run_one(put(device, DeviceStatus::Enabled));
    }
    rig.run_one(tags("a", r#"{"floor":1,"at":{"city":"Ulm"}}"#));
    assert!(found(&rig, "tags.floor", 1).is_empty(), "the path is not indexed yet");
    rig.run_one(index_tags(&["at.city", "floor"]));
    assert_eq!(found(&rig, "tags.floor", 1.0), ["a"]);
    assert_eq!(found(&rig, "tags.at.city", "Ulm"), ["a"]);
    rig.run_one(tags("b", r#"{"floor":1}"#));
    assert_eq!(found(&rig, "tags.floor", 1), ["a", "b"]);
    rig.run_one(tags("a", r#"{"floor":2,"at":null}"#));
    assert_eq!(found(&rig, "tags.floor", 1), ["b"]);
    assert_eq!(found(&rig, "tags.floor", 2), ["a"]);
    assert!(found(&rig, "tags.at.city", "Ulm").is_empty());
    rig.run_one(delete_device("b", "*"));
    assert!(found(&rig, "tags.floor", 1).is_empty());
    rig.run_one(index_tags(&["other"]));
    assert!(found(&rig, "tags.floor", 2).is_empty(), "the entries of a removed path are deleted");
    assert_eq!(records::indexed_tags(&*rig.store, PARTITION).unwrap(), ["other"]);
}

#[test]
fn presence_records_can_be_read_and_commands_decoded() {
    let mut rig = Rig::new();
    rig.run_one(put("a", DeviceStatus::Enabled));
    rig.run_one(note("a", true, 9));
    let presence = records::presence(&*rig.store, PARTITION, &identity("a")).unwrap().unwrap();
    assert_eq!((presence.sequence, presence.last_activity), (9, UnixMs(4)));
    assert_eq!(presence.model_id.as_deref(), Some("dtmi:m;1"));
    let document =
        Document { id: "c".into(), etag: "e".into(), body: "{}".into(), label: String::new() };
    let policy = Policy {
        name: "p".into(),
        keys: SymmetricKeys { primary: "a".into(), secondary: "b".into() },
        permissions: Permissions::SERVICE_CONNECT,
    };
    let kind = DocumentKind::Job;
    for command in [
        Command::PutDocument { kind, document, mode: PutMode::Update(IfMatch::parse("e")) },
        Command::DeleteDocument { kind, id: "c".into(), precondition: IfMatch::Any },
        Command::PutPolicy { policy: policy.clone(), before: None },
        Command::PutPolicy { policy: policy.clone(), before: Some(policy) },
        Command::DeletePolicy("p".into()),
        Command::SetIndexedTags(vec!["a.b".into()]),
        Command::UpdatePresence { identity: identity("a"), presence },
    ] {
        let bytes = commands::encode(&command);
        assert_eq!(decode(&bytes), Ok(command));
    }
}
