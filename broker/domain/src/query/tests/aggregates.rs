//! Aggregates.

use serde_json::json;

use super::*;
use crate::limits::QUERY_GROUPS_MAX;

fn rows() -> Vec<Value> {
    [
        r#"{"status": "enabled", "tags": {"a": 1, "s": "x"}}"#,
        r#"{"status": "enabled", "tags": {"a": 1.0, "s": "z", "v": 10}}"#,
        r#"{"status": "disabled", "tags": {"a": 2.5, "s": 7}}"#,
        r#"{"status": "enabled", "tags": {"s": true}}"#,
        r#"{"status": "disabled", "tags": {"a": "1", "s": {"o": 1}}}"#,
    ]
    .map(document)
    .into()
}

fn result(query: &Query, rows: &[Value]) -> Value {
    let mut aggregator = query.aggregator().unwrap();
    for row in rows.iter().filter(|row| query.is_met(*row)) {
        aggregator.add(row).unwrap();
    }
    aggregator.finish().into_iter().map(Value::Object).collect()
}

#[track_caller]
fn check(text: &str, expected: Value) {
    assert_eq!(result(&query(text), &rows()), expected, "{text}");
}

#[test]
fn without_group_by_all_rows_are_one_group() {
    check("SELECT COUNT() AS n FROM devices", json!([{"n": 5}]));
    check("SELECT COUNT() FROM devices WHERE status = 'enabled'", json!([{"$1": 3}]));
    check(
        "SELECT SUM(tags.a) AS s, AVG(tags.a) AS a, MIN(tags.a) AS low, MAX(tags.a) AS high FROM devices",
        json!([{"s": 4.5, "a": 1.5, "low": 1, "high": "1"}]),
    );
    check(
        "SELECT MIN(tags.s) AS low, MAX(tags.s) AS high FROM devices",
        json!([{"low": true, "high": "z"}]),
    );
}

#[test]
fn aggregates_without_values_are_omitted() {
    check(
        "SELECT COUNT() AS n, SUM(tags.a), AVG(tags.a), MIN(tags.a), MAX(tags.a) FROM devices WHERE false",
        json!([{"n": 0}]),
    );
    check("SELECT status, COUNT() AS n FROM devices WHERE false GROUP BY status", json!([]));
    check("SELECT COUNT() AS n, SUM(tags.none) AS s FROM devices", json!([{"n": 5}]));
}

#[test]
fn groups_have_equal_or_undefined_values() {
    check(
        "SELECT status, COUNT() AS n FROM devices GROUP BY status",
        json!([{"status": "enabled", "n": 3}, {"status": "disabled", "n": 2}]),
    );
    check(
        "SELECT tags.a AS a, COUNT() AS n FROM devices GROUP BY tags.a",
        json!([{"n": 1}, {"a": 1, "n": 2}, {"a": "1", "n": 1}, {"a": 2.5, "n": 1}]),
    );
    check(
        "SELECT status, tags.a, COUNT() AS n FROM devices WHERE IS_NUMBER(tags.a) GROUP BY tags.a, status",
        json!([{"status": "enabled", "a": 1, "n": 2}, {"status": "disabled", "a": 2.5, "n": 1}]),
    );
    check("SELECT TOP 1 COUNT() AS n FROM devices GROUP BY status", json!([{"n": 3}]));
    check(
        "SELECT status FROM devices GROUP BY status",
        json!([{"status": "enabled"}, {"status": "disabled"}]),
    );
}

#[test]
fn sums_of_integers_are_exact() {
    let query = query("SELECT SUM(tags.a) AS s FROM devices");
    let row = document(r#"{"tags": {"a": 9007199254740993}}"#);
    assert_eq!(result(&query, &[row]), json!([{"s": 9_007_199_254_740_993_u64}]));
    let rows: Vec<_> =
        (0..3).map(|_| document(&format!(r#"{{"tags": {{"a": {}}}}}"#, u64::MAX))).collect();
    assert_eq!(result(&query, &rows), json!([{"s": 3.0 * u64::MAX as f64}]));
}

#[test]
fn query_for_rows_has_no_aggregator() {
    for text in ["SELECT * FROM devices", "SELECT deviceId FROM devices"] {
        assert!(query(text).aggregator().is_none(), "{text}");
        assert!(!query(text).is_aggregate(), "{text}");
    }
}

#[test]
fn number_and_size_of_groups_are_limited() {
    let many = query("SELECT COUNT() FROM devices GROUP BY tags.a");
    let row = |a: usize| json!({"tags": {"a": a}});
    let mut aggregator = many.aggregator().unwrap();
    for a in 0..QUERY_GROUPS_MAX {
        aggregator.add(&row(a)).unwrap();
    }
    aggregator.add(&row(5)).expect("no new group");
    let expected = "at character 38: too many groups, the maximum is 10000";
    assert_eq!(aggregator.add(&row(QUERY_GROUPS_MAX)).unwrap_err().to_string(), expected);

    for text in [
        "SELECT COUNT() FROM devices GROUP BY tags.long",
        "SELECT MAX(tags.long) FROM devices GROUP BY tags.a",
    ] {
        let query = query(text);
        let mut aggregator = query.aggregator().unwrap();
        let outcome = (0..QUERY_GROUPS_MAX).try_for_each(|a| {
            aggregator.add(&json!({"tags": {"a": a, "long": format!("{a:08}").repeat(500)}}))
        });
        let cause = outcome.unwrap_err().cause;
        assert_eq!(cause, "the groups are too large, the maximum is 16777216 bytes", "{text}");
    }
}
