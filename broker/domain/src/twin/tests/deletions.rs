//! Deletions of desired properties that a device has missed.

use super::merge::merge;
use super::*;
use crate::limits::DELETED_KEYS_BYTES_MAX;

fn change(twin: &Twin, desired: &str) -> TwinChange {
    update(twin, patch(&format!(r#"{{"properties":{{"desired":{desired}}}}}"#)), 1)
}

/// A twin whose device has received these properties.
fn received(desired: &str) -> Twin {
    let mut twin = change(&Twin::new(UnixMs(1)), desired).twin;
    twin.mark_desired_seen(twin.desired.version);
    twin
}

fn missed(twin: &Twin) -> Object {
    let mut properties: Object =
        serde_json::from_slice(&twin.missed_notice().unwrap().body).unwrap();
    properties.remove("$version");
    properties
}

/// Sets and deletes this number of keys, one after the other.
fn churn(twin: Twin, count: usize) -> Twin {
    (0..count).fold(twin, |twin, at| {
        change(&twin, &format!(r#"{{"job{:040}":1,"job{at:040}":null}}"#, at + 1)).twin
    })
}

#[test]
fn missed_changes_have_null_for_each_key_that_is_gone() {
    for (patches, expected) in [
        (&[r#"{"a":null}"#][..], r#"{"a":null,"b":{"x":1,"y":2}}"#),
        (&[r#"{"b":null}"#], r#"{"a":1,"b":null}"#),
        (&[r#"{"b":{"x":null}}"#], r#"{"a":1,"b":{"x":null,"y":2}}"#),
        (&[r#"{"a":null}"#, r#"{"a":2}"#], r#"{"a":2,"b":{"x":1,"y":2}}"#),
        (&[r#"{"b":null}"#, r#"{"b":{"y":3}}"#], r#"{"a":1,"b":{"x":null,"y":3}}"#),
        (&[r#"{"b":5}"#, r#"{"b":{}}"#], r#"{"a":1,"b":{"x":null,"y":null}}"#),
        (&[r#"{"b":5,"never":null}"#], r#"{"a":1,"b":5}"#),
    ] {
        let twin = received(r#"{"a":1,"b":{"x":1,"y":2}}"#);
        let twin = patches.iter().fold(twin, |twin, patch| change(&twin, patch).twin);
        assert_eq!(missed(&twin), object(expected), "{patches:?}");
    }
}

#[test]
fn deletions_that_the_device_has_received_are_not_repeated() {
    let first = change(&received(r#"{"a":1,"b":1,"c":1}"#), r#"{"a":null}"#).twin;
    let second = change(&first, r#"{"b":null}"#).twin;
    let TwinChange { mut twin, notice } = change(&second, r#"{"d":1}"#);
    let complete = twin.complete_notice(&notice.unwrap(), first.desired.version);
    assert_eq!(shown(&complete.body), value(r#"{"b":null,"c":1,"d":1,"$version":5}"#));
    twin.mark_desired_seen(second.desired.version);
    assert_eq!(missed(&twin), object(r#"{"c":1,"d":1}"#));
}

#[test]
fn keys_that_come_and_go_fill_no_twin_and_displace_none_that_the_device_has() {
    let mut copy = object(r#"{"early":1,"late":{"x":1,"y":1}}"#);
    let twin = received(&Value::Object(copy.clone()).to_string());
    let twin = churn(change(&twin, r#"{"early":null}"#).twin, 1000);
    let twin = change(&change(&twin, r#"{"late":{"x":2}}"#).twin, r#"{"late":{"x":null}}"#).twin;
    assert!(twin.missed_notice().unwrap().body.len() < DELETED_KEYS_BYTES_MAX + 500);
    merge(&mut copy, missed(&twin));
    assert_eq!(copy, twin.desired.values);
}

#[test]
fn keys_keep_their_places_while_later_deletions_fill_the_twin() {
    let large = Object::from_iter((0..1000).map(|at| (format!("key{at}"), Value::Bool(true))));
    let full = churn(received(&serde_json::json!({"large": large, "fan": 1}).to_string()), 1000);
    let mut twin = change(&full, r#"{"large":null}"#).twin;
    twin.mark_desired_seen(full.desired.version);
    let notice = missed(&change(&twin, r#"{"fan":null}"#).twin);
    assert_eq!([notice.get("large"), notice.get("fan")], [Some(&Value::Null); 2]);
}

/// Some sessions lose their notification, and some follow more deletions than the twin notes.
#[test]
fn a_device_that_never_proves_an_arrival_keeps_no_deleted_key() {
    let (mut twin, mut copy, mut job) = (Twin::new(UnixMs(1)), Object::new(), 0);
    for session in 0..40 {
        for _ in 0..[30, 30, 400, 1, 30, 400, 400][session % 7] {
            job += 1;
            twin =
                change(&twin, &format!(r#"{{"job{:040}":1,"job{job:040}":null}}"#, job + 20)).twin;
        }
        assert!(twin.missed_notice().unwrap().body.len() < 2 * DELETED_KEYS_BYTES_MAX);
        if session % 3 != 2 {
            merge(&mut copy, missed(&twin));
            assert_eq!(copy, twin.desired.values, "{session}");
        }
        let version = twin.desired.version;
        twin.note_unconfirmed(Unconfirmed { version, sessions: 1, ended: UnixMs(1) });
    }
}
