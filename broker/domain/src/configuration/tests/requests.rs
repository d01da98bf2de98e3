use std::collections::BTreeMap;

use serde_json::json;

use super::*;
use crate::limits::{CONFIGURATION_JSON_BYTES_MAX, QUERY_CHARS_MAX};

fn parse(body: &Value) -> Result<ConfigurationRequest, HubError> {
    ConfigurationRequest::parse(id("cfg1"), body.to_string().as_bytes())
}

fn body() -> Value {
    json!({"id": "cfg1", "content": {"deviceContent": {"properties.desired.a": {"t": 66}}}})
}

fn with(name: &str, value: Value) -> Value {
    let mut body = body();
    body[name] = value;
    body
}

#[test]
fn all_members_are_parsed() {
    let mut body = body();
    for (name, value) in [
        ("schemaVersion", json!("2.0")),
        ("labels", json!({"env": "test", "empty": null})),
        ("targetCondition", json!("tags.environment='test'")),
        ("priority", json!(10)),
        ("etag", json!("MQ==")),
        ("systemMetrics", json!({"results": {}, "queries": 7})),
        ("metrics", json!({"results": {"p": 1}, "queries": {"p": "SELECT deviceId FROM devices"}})),
    ] {
        body[name] = value;
    }
    let request = parse(&body).unwrap();
    let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    };
    assert_eq!(request.schema_version, "2.0");
    assert_eq!(request.labels, map(&[("env", "test"), ("empty", "")]));
    assert_eq!(request.target_condition, "tags.environment='test'");
    assert_eq!(request.priority, 10);
    assert_eq!(request.metrics, map(&[("p", "SELECT deviceId FROM devices")]));
}

#[test]
fn missing_and_null_members_have_defaults() {
    let mut nulls = body();
    for name in ["id", "schemaVersion", "labels", "targetCondition", "priority", "metrics"] {
        nulls[name] = Value::Null;
    }
    for body in [body(), nulls, with("metrics", json!({"queries": null}))] {
        let request = parse(&body).unwrap();
        assert_eq!(request.schema_version, "1.0");
        assert_eq!((request.target_condition.as_str(), request.priority), ("", 0));
        assert!(request.labels.is_empty() && request.metrics.is_empty());
    }
}

#[test]
fn empty_content_has_the_kind_of_the_target() {
    let modules = "FROM devices.modules WHERE tags.a = 1";
    for (target, kind) in
        [("", "deviceContent"), ("*", "deviceContent"), (modules, "moduleContent")]
    {
        for content in [json!(null), json!({}), json!({"deviceContent": {}})] {
            let request = parse(&json!({"content": content, "targetCondition": target})).unwrap();
            assert_eq!(request.content.kind(), kind, "{target} {content}");
        }
    }
}

#[test]
fn invalid_requests_are_refused() {
    let many = |n: usize| (0..n).map(|n| (format!("k{n}"), json!("x"))).collect::<Object>();
    let modules = json!({"moduleContent": {"properties.desired.a": 1}});
    let mut mismatched = with("content", modules);
    mismatched["targetCondition"] = json!("tags.a = 1");
    for (body, why) in [
        (json!([]), "must be a JSON object"),
        (with("id", json!("other")), "must match the id cfg1 in the path"),
        (with("id", json!(7)), "id must be a string"),
        (with("content", json!(7)), "content must be an object"),
        (with("priority", json!(-1)), "priority"),
        (with("priority", json!(1.5)), "priority"),
        (with("priority", json!("1")), "priority"),
        (with("priority", json!(1_u64 << 31)), "priority"),
        (with("labels", json!([])), "labels must be an object"),
        (with("labels", json!({"a": 1})), "a must be a string"),
        (with("labels", many(21).into()), "too many labels"),
        (with("labels", json!({"a": "x".repeat(257)})), "256 characters"),
        (with("schemaVersion", json!("x".repeat(257))), "256 characters"),
        (with("metrics", json!(7)), "metrics must be an object"),
        (with("metrics", json!({"queries": many(6)})), "too many metrics"),
        (with("metrics", json!({"queries": {"a": 1}})), "a must be a string"),
        (with("metrics", json!({"queries": {"a": "x".repeat(QUERY_CHARS_MAX + 1)}})), "8192"),
        (with("targetCondition", json!(7)), "targetCondition must be a string"),
        (with("targetCondition", json!("x".repeat(QUERY_CHARS_MAX + 1))), "8192"),
        (with("targetCondition", json!("from devices.modules where a = 1")), "must be for devices"),
        (mismatched, "must begin with FROM devices.modules"),
        (with("x", json!("x".repeat(CONFIGURATION_JSON_BYTES_MAX))), "bytes"),
    ] {
        let message = refused(parse(&body));
        assert!(message.contains(why), "{:.200}: {message}", body.to_string());
    }
}

#[test]
fn ids_are_checked() {
    let longest = "x".repeat(128);
    for good in ["c", "a-1_b.c:d+e%f*g!h'i(j)", longest.as_str()] {
        assert_eq!(id(good).as_str(), good);
    }
    let too_long = "x".repeat(129);
    for bad in [
        "",
        "A",
        "a b",
        "a/b",
        "a&b",
        "a^",
        "[a]",
        "{a}",
        "a\\",
        "a|",
        "a\"",
        "<a>",
        "\u{e4}",
        "a\n",
        too_long.as_str(),
    ] {
        assert!(ConfigurationId::new(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn conditions_are_parsed() {
    for (text, source, query) in [
        ("", TargetSource::Devices, ""),
        ("  ", TargetSource::Devices, ""),
        ("*", TargetSource::Devices, "select deviceId from devices"),
        ("tags.a = 1", TargetSource::Devices, "select deviceId from devices where tags.a = 1"),
        (
            "FROM devices WHERE a = 1",
            TargetSource::Devices,
            "select deviceId from devices where a = 1",
        ),
        ("from.x = 1", TargetSource::Devices, "select deviceId from devices where from.x = 1"),
        (
            "FROM devices.modules",
            TargetSource::Modules,
            "select deviceId, moduleId from devices.modules",
        ),
        (
            "from  Devices.Modules\n where moduleId = 'm'",
            TargetSource::Modules,
            "select deviceId, moduleId from devices.modules where moduleId = 'm'",
        ),
        (
            "FROM elsewhere",
            TargetSource::Devices,
            "select deviceId from devices where FROM elsewhere",
        ),
    ] {
        let target = ConfigurationTarget::parse(text);
        assert_eq!((target.source, target.query().as_str()), (source, query), "{text:?}");
    }
    let module = Content::parse(object(json!({"moduleContent": {}}))).unwrap();
    for (text, condition) in [("", TargetCondition::Nothing), ("*", TargetCondition::All)] {
        let expected = ConfigurationTarget { source: TargetSource::Modules, condition };
        assert_eq!(ConfigurationTarget::of(text, &module), Ok(expected), "{text:?}");
    }
}

#[test]
fn test_queries_are_parsed_and_answered() {
    let body = json!({"targetCondition": "tags.a = 1", "customMetricQueries": {"m": "SELECT"}});
    let test = TestQueries::parse(body.to_string().as_bytes()).unwrap();
    assert_eq!(test.target.as_deref(), Some("tags.a = 1"));
    assert_eq!(test.metrics["m"], "SELECT");
    let nothing = TestQueries::parse(br#"{"targetCondition":null}"#).unwrap();
    assert_eq!(nothing, TestQueries { target: None, metrics: BTreeMap::new() });
    assert!(refused(TestQueries::parse(b"7")).contains("object"));
    let good = json!({"targetConditionError": null, "customMetricQueryErrors": {}});
    assert_eq!(nothing.run(), good);
    let errors = test.run();
    assert_eq!(errors["targetConditionError"], Value::Null, "the condition is valid");
    let wrong = errors["customMetricQueryErrors"]["m"].as_str().unwrap();
    assert!(wrong.starts_with("at character 7"), "{wrong}");
}
