use std::collections::BTreeSet;

use serde_json::json;

use super::*;

const DOCUMENTATION: &str = include_str!("../../../../docs/reference/settings.md");

/// The keys in the tables of the documentation.
fn documented() -> BTreeSet<&'static str> {
    let rows = DOCUMENTATION.lines().filter(|line| line.starts_with("| `--"));
    let keys = rows.filter_map(|line| line.split('|').nth(2));
    keys.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn documentation_contains_exactly_the_settings_of_hub_and_nodes() {
    let documented = documented();
    for setting in SETTINGS {
        assert!(documented.contains(setting.key), "{} is not documented", setting.key);
    }
    for key in documented {
        let is_of_hub = Setting::find(key).is_ok() || key == "events.consumer_groups";
        assert!(is_of_hub != is_node_setting(key), "{key} must belong to the hub or the nodes");
    }
}

#[test]
fn every_setting_can_be_changed_and_restored() {
    let default = HubSettings::default();
    for setting in SETTINGS {
        let other = match &setting.rule {
            Rule::Number(allowed) if setting.read(&default) == *allowed.end() => {
                json!(allowed.start())
            }
            Rule::Number(allowed) => json!(2_000_000_u64.clamp(*allowed.start(), *allowed.end())),
            Rule::Limit(min) => json!(min),
            Rule::Flag => json!(setting.read(&default) != true),
            Rule::OneOf(texts) => json!(texts[1]),
            Rule::HostName => json!("hub.example.net"),
            Rule::IdScope => json!("0ne00AB12CD"),
            Rule::Url | Rule::Text => json!("https://id.example.net"),
            Rule::TagPaths | Rule::Names => json!(["floor", "place.building"]),
        };
        let changes = json!({ setting.key: other });
        let changed = default.with_overrides(&changes).unwrap();
        let differences = default.differences(&changed);
        assert_eq!(differences.len(), 1, "{}", setting.key);
        assert_eq!((differences[0].setting.key, &differences[0].to), (setting.key, &other));
        assert_eq!(HubSettings::parse(changed.to_json().to_string().as_bytes()).unwrap(), changed);
        // The command line sends text.
        let text = json!({ setting.key: value_text(&other) });
        assert_eq!(default.with_overrides(&text).unwrap(), changed, "{text}");
        let as_default = value_text(&setting.read(&default));
        for restored in [json!(null), json!("default"), json!(as_default)] {
            let restored = json!({ setting.key: restored });
            assert_eq!(changed.with_overrides(&restored).unwrap(), default, "{restored}");
        }
        assert_eq!(default.with_changes(&changes).is_err(), setting.is_fixed, "{}", setting.key);
    }
}

#[test]
fn changes_have_the_structure_of_the_configuration_file() {
    let default = HubSettings::default();
    let changes = json!({
        "hostname": "localhost", "hub": {"partitions": 4}, "events": {"retention_hours": 48},
        "query": {"indexed_tags": ["tags.floor", "a.b", "floor"]},
    });
    let updated = default.with_changes(&changes).unwrap();
    assert_eq!(updated.events_retention_hours, 48);
    assert_eq!(updated.indexed_tags, ["a.b", "floor"]);
    assert_eq!(
        updated.to_json()["events"],
        json!({"retention_hours": 48, "retention_bytes": null, "keep_unread": true, "max_lag_seconds": 120})
    );
    assert_eq!(updated.with_changes(&updated.to_json()).unwrap(), updated);
}

#[test]
fn errors_name_the_key_and_the_solution() {
    for (key, value, expected) in [
        (
            "events.retention_hour",
            json!(1),
            "unknown setting; did you mean events.retention_hours?",
        ),
        (
            "events-retention-hours",
            json!(1),
            "unknown setting; did you mean events.retention_hours?",
        ),
        ("colour", json!("blue"), "unknown setting"),
        ("listen.mqtt", json!("off"), "is a setting of each node; change its flag"),
        ("upload.key", json!("k"), "is a setting of each node; change its flag"),
        ("events.consumer_groups", json!([]), "applies only when a hub is created"),
        ("hostname", json!("other"), "is localhost since the hub was created"),
        ("hub.partitions", json!(8), "is 4 since the hub was created"),
        ("hub.partitions", json!(1025), "must be between 1 and 1024, found 1025"),
        ("events.retention_hours", json!(0), "must be between 1 and 8784, found 0"),
        ("events.retention_hours", json!(1.5), "must be between 1 and 8784, found 1.5"),
        ("events.retention_hours", json!("soon"), "must be a duration such as"),
        (
            "events.retention_bytes",
            json!(5),
            "must be an integer of at least 262144, or 0 for no limit, found 5",
        ),
        ("c2d.default_ttl_seconds", json!(172_801), "must be between 60 and 172800, found 172801"),
        ("upload.retention_hours", json!(0), "must be an integer of at least 1, found 0"),
        ("upload.notifications", json!("yes"), "must be true or false, found yes"),
        ("limits.profile", json!("tiny"), "must be default or classic, found tiny"),
        ("query.indexed_tags", json!("floor,a..b"), "must be at most 16 paths"),
    ] {
        let error =
            HubSettings::default().with_changes(&json!({ key: value })).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{key}: {expected}")), "{error}");
    }
    let error = HubSettings::default().with_changes(&json!([])).unwrap_err();
    assert_eq!(error, SettingError::NotAnObject);
}

#[test]
fn errors_and_suggestions_are_bounded() {
    let long = "x".repeat(100_000);
    for changes in [json!({ long.as_str(): 1 }), json!({ "limits.profile": long })] {
        assert!(HubSettings::default().with_changes(&changes).unwrap_err().to_string().len() < 300);
    }
}

#[test]
fn unknown_keys_of_the_stored_document_are_skipped() {
    let stored = br#"{"c2d": {"default_ttl_seconds": 60, "new": 1}, "newer": [{}]}"#;
    let expected = HubSettings { c2d_ttl_seconds: 60, ..HubSettings::default() };
    assert_eq!(HubSettings::parse(stored).unwrap(), expected);
}

#[test]
fn a_size_limit_of_zero_is_no_limit_and_neither_is_a_stored_one_that_holds_no_message() {
    let limited = HubSettings { events_retention_bytes: Some(1 << 30), ..HubSettings::default() };
    let changed = limited.with_changes(&json!({"events.retention_bytes": 0})).unwrap();
    assert_eq!(changed.events_retention_bytes, None);
    for (stored, limit) in [(0, None), (5, None), (1 << 20, Some(1 << 20))] {
        let document = json!({"events": {"retention_bytes": stored}}).to_string();
        assert_eq!(HubSettings::parse(document.as_bytes()).unwrap().events_retention_bytes, limit);
    }
}

#[test]
fn a_retention_of_more_than_a_week_waits_for_all_nodes() {
    let default = HubSettings::default();
    for (hours, minor) in [(168, 1), (169, 3)] {
        let changed = default.with_changes(&json!({"events.retention_hours": hours})).unwrap();
        let version = default.differences(&changed)[0].required_version();
        assert_eq!(version, crate::version::ClusterVersion::new(0, minor));
    }
}
