//! Schemas of the bodies that create rollouts, jobs on the registry, endpoints, accounts and their rules, or reset Kafka groups.

use serde_json::{Value, json};

use super::schemas::object;

fn member(kind: &str, description: &str) -> Value {
    json!({"type": kind, "description": description})
}

pub(super) fn schemas() -> [(&'static str, Value); 6] {
    [
        ("Rollout", rollout()),
        ("RegistryJob", registry_job()),
        ("EndpointPatch", endpoint_patch()),
        ("OffsetReset", offset_reset()),
        ("Account", account()),
        ("TopicRules", topic_rules()),
    ]
}

fn rollout() -> Value {
    let stages = "Increasing shares of the targets in percent, such as [1, 10, 100]";
    let plan = object(json!({
        "stages": {"type": "array", "items": {"type": "number"}, "description": stages},
        "doneWhen": member("string", "The condition for a device that is done. By default, it reports the values that it got"),
        "failedWhen": member("string", "The condition for a device that has failed"),
        "maxFailedPercent": member("number", "The rollout halts above this share of failed devices"),
        "minDonePercent": member("number", "A stage ends when this share of its devices is done"),
        "waitSeconds": member("integer", "The time between two stages"),
    }));
    let content = object(json!({
        "deviceContent": member("object", "Values by their path, such as properties.desired.firmware"),
        "moduleContent": member("object", "The same for the twins of modules"),
        "modulesContent": member("object", "A deployment for IoT Edge"),
    }));
    object(json!({
        "targetCondition": member("string", "The WHERE clause of a query, or * for all devices"),
        "priority": member("integer", "Of two rollouts that set a property, the higher priority wins"),
        "content": content,
        "plan": plan,
        "labels": member("object", "Texts by name"),
        "metrics": object(json!({"queries": member("object", "Queries that count devices, by name")})),
    }))
}

fn registry_job() -> Value {
    object(json!({
        "type": {"type": "string", "enum": ["disableDevices", "enableDevices", "deleteDevices"]},
        "queryCondition": member("string", "The WHERE clause of a query, or * for all devices"),
        "startTime": member("string", "In ISO 8601. By default, the job starts now"),
        "maxExecutionTimeInSeconds": {"type": "integer"},
    }))
}

fn endpoint_patch() -> Value {
    let mut patch = object(json!({
        "isPaused": {"type": "boolean"},
        "url": {"type": "string"},
        "secret": member("string", "The key with which the requests to a webhook are signed"),
        "headers": member("object", "Additional headers for a webhook, by name"),
        "timeoutInSeconds": {"type": "integer"},
        "maxDeliveryCount": member("integer", "By default, the hub retries without a limit"),
        "retryDelayInSeconds": {"type": "integer"},
        "maxRetryDelayInSeconds": {"type": "integer"},
        "deadLetterEndpointName": {"type": "string"},
        "password": member("string", "The password for PostgreSQL, unless the URL has it"),
        "table": member("string", "NAME or SCHEMA.NAME of a PostgreSQL table"),
        "createTable": member("boolean", "Whether the hub creates a missing table"),
        "bodyFormat": {"type": "string", "enum": ["auto", "bytes"]},
    }));
    patch["description"] =
        "A JSON merge patch of the endpoint. Null restores a default value".into();
    patch
}

fn offset_reset() -> Value {
    object(json!({
        "to": member("string", "earliest, latest, time:RFC3339, or with a partition also sequence:N"),
        "log": member("string", "An event log, such as events. With it, the group may be new. By default, all logs of the group"),
        "partition": member("integer", "By default, all partitions"),
        "dryRun": member("boolean", "Only return the changes"),
    }))
}

fn texts(description: &str) -> Value {
    json!({"type": "array", "items": {"type": "string"}, "description": description})
}

fn account() -> Value {
    object(json!({
        "password": member("string", "A new account needs this or passwordHash"),
        "passwordHash": member("string", "From a password file of mosquitto: $6$, $7$ or $argon2id$"),
        "groups": texts("Names by which rules refer to several accounts"),
        "wideFilters": member("boolean", "Grant every filter that is not shared, and deliver only the topics that the rules allow"),
    }))
}

fn topic_rules() -> Value {
    let rule = object(json!({
        "who": member("string", "devices, device:ID, accounts, account:NAME or group:NAME"),
        "allow": texts("publish, subscribe or both"),
        "topics": texts("Topic filters. A level can be {deviceId}, {moduleId}, {clientId} or {userName}"),
    }));
    object(json!({"rules": {"type": "array", "items": rule}}))
}
