//! Schemas of bodies and parameters. Unknown members are allowed everywhere, because clients send whole responses back.

use ironhub_domain::hub_settings::{HubSettings, Rule, Setting};
use serde_json::{Map, Value, json};

use crate::frontends::http::service::device_json;

/// A reference to a schema of the document.
pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

pub(super) fn text() -> Value {
    json!({"type": "string", "nullable": true})
}

pub(super) fn object(properties: Value) -> Value {
    json!({"type": "object", "properties": properties})
}

/// An object with any members.
fn section() -> Value {
    json!({"type": "object", "additionalProperties": true})
}

/// An object with no other members than these.
fn strict_object(properties: Map<String, Value>) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

fn list(of: &str) -> Value {
    json!({"type": "array", "items": reference(of), "minItems": 1, "maxItems": 100})
}

fn keys() -> Value {
    object(json!({
        "symmetricKey": {"type": "object", "nullable": true, "properties": {"primaryKey": text(), "secondaryKey": text()}},
        "x509Thumbprint": {"type": "object", "nullable": true, "properties": {"primaryThumbprint": text(), "secondaryThumbprint": text()}},
        "type": {"type": "string", "enum": ["sas", "selfSigned", "certificateAuthority", "none"]},
    }))
}

/// An object with the members of a device and these others.
fn device(mut others: Value) -> Value {
    if let (Value::Object(all), Value::Object(members)) = (&mut others, device_json::schema()) {
        all.extend(members);
    }
    object(others)
}

pub(super) fn schemas() -> Map<String, Value> {
    let schemas = [
        (
            "Id",
            json!({"type": "string", "minLength": 1, "maxLength": 128, "pattern": "^[A-Za-z0-9\\-:.+%_#*?!(),=@$']{1,128}$"}),
        ),
        ("Name", json!({"type": "string", "minLength": 1, "maxLength": 128})),
        ("Text", json!({"type": "string"})),
        ("Top", json!({"type": "integer", "minimum": 1})),
        ("Seconds", json!({"type": "integer", "minimum": 0, "maximum": 300})),
        ("Object", section()),
        ("Anything", json!({})),
        (
            "Error",
            json!({
                "type": "object",
                "required": ["Message", "ExceptionMessage", "errorCode"],
                "properties": {
                    "Message": {"type": "string"},
                    "ExceptionMessage": {"type": "string"},
                    "errorCode": {"type": "integer"},
                },
            }),
        ),
        (
            "Device",
            device(
                json!({"deviceId": {"type": "string"}, "etag": text(), "authentication": keys()}),
            ),
        ),
        (
            "Module",
            object(json!({
                "deviceId": {"type": "string"},
                "moduleId": {"type": "string"},
                "etag": text(),
                "managedBy": text(),
                "authentication": keys(),
            })),
        ),
        (
            "ScopeRequest",
            json!({
                "type": "object",
                "required": ["authChain"],
                "properties": {
                    "authChain": {"type": "string"},
                    "pageSize": {"type": "integer", "minimum": 0, "nullable": true},
                    "continuationLink": text(),
                },
            }),
        ),
        (
            "ScopeIdentityRequest",
            json!({
                "type": "object",
                "required": ["authChain", "targetDeviceId"],
                "properties": {
                    "authChain": {"type": "string"},
                    "targetDeviceId": {"type": "string"},
                    "targetModuleId": text(),
                },
            }),
        ),
        (
            "ModuleBelowRequest",
            json!({
                "type": "object",
                "required": ["authChain"],
                "properties": {
                    "authChain": {"type": "string"},
                    "module": reference("Module"),
                    "targetModuleId": {"type": "string"},
                    "moduleId": {"type": "string"},
                },
            }),
        ),
        ("BulkItems", list("BulkItem")),
        (
            "BulkItem",
            device(json!({
                "id": {"type": "string"},
                "moduleId": text(),
                "eTag": text(),
                "importMode": {"type": "string", "enum": [
                    "create", "update", "updateIfMatchETag", "createOrUpdate", "createOrUpdateIfMatchETag", "delete",
                    "deleteIfMatchETag", "updateTwin", "updateTwinIfMatchETag",
                ]},
                "authentication": keys(),
                "twinETag": text(),
                "tags": section(),
                "properties": object(json!({"desired": section(), "reported": section()})),
            })),
        ),
        (
            "BulkResult",
            json!({
                "type": "object",
                "required": ["isSuccessful", "errors", "warnings"],
                "properties": {
                    "isSuccessful": {"type": "boolean"},
                    "errors": {"type": "array", "items": section()},
                    "warnings": {"type": "array", "items": section()},
                },
            }),
        ),
        ("BulkResultOrError", json!({"oneOf": [reference("BulkResult"), reference("Error")]})),
        (
            "RegenerateKeys",
            json!({
                "type": "object",
                "required": ["policyKey", "devices"],
                "properties": {
                    "policyKey": {"type": "string", "enum": ["primaryKey", "secondaryKey", "both", "swap"]},
                    "devices": list("RegenerateItem"),
                },
            }),
        ),
        (
            "RegenerateItem",
            json!({
                "type": "object", "required": ["id"], "properties": {"id": {"type": "string"}, "moduleId": text()},
            }),
        ),
        (
            "RegenerateKey",
            json!({
                "type": "object",
                "required": ["key"],
                "properties": {"key": {"type": "string", "enum": ["primaryKey", "secondaryKey", "both", "swap"]}},
            }),
        ),
        (
            "Job",
            json!({
                "type": "object",
                "required": ["type"],
                "properties": {
                    "jobId": text(),
                    "type": {"type": "string", "enum": ["scheduleUpdateTwin", "scheduleDeviceMethod"]},
                    "queryCondition": text(),
                    "startTime": text(),
                    "maxExecutionTimeInSeconds": {"type": "integer"},
                    "updateTwin": section(),
                    "cloudToDeviceMethod": section(),
                },
            }),
        ),
        (
            "Transfer",
            json!({
                "type": "object",
                "required": ["type", "outputBlobContainerUri"],
                "properties": {
                    "type": {"type": "string", "enum": ["export", "import", "merge"]},
                    "replace": {"type": "boolean"},
                    "dryRun": {"type": "boolean"},
                    "inputBlobContainerUri": text(),
                    "outputBlobContainerUri": text(),
                    "inputBlobName": text(),
                    "outputBlobName": text(),
                    "excludeKeysInExport": {"type": "boolean"},
                },
            }),
        ),
        (
            "Query",
            json!({
                "type": "object", "required": ["query"], "properties": {"query": {"type": "string"}},
            }),
        ),
        (
            "Twin",
            object(json!({
                "tags": section(),
                "properties": object(json!({"desired": section(), "reported": section()})),
            })),
        ),
        (
            "Method",
            json!({
                "type": "object",
                "required": ["methodName"],
                "properties": {
                    "methodName": {"type": "string"},
                    "payload": {},
                    "responseTimeoutInSeconds": {"type": "integer", "minimum": 5, "maximum": 300, "nullable": true},
                    // Short, because API fuzzers would otherwise wait for devices that do not exist.
                    "connectTimeoutInSeconds": {"type": "integer", "minimum": 0, "maximum": 300, "nullable": true},
                },
            }),
        ),
        (
            "MethodAnswer",
            json!({
                "type": "object",
                "required": ["status", "payload"],
                "properties": {"status": {"type": "integer"}, "payload": {}},
            }),
        ),
        (
            "Certificate",
            json!({
                "type": "object",
                "required": ["properties"],
                "properties": {"properties": {
                    "type": "object",
                    "required": ["certificate"],
                    "properties": {"certificate": {"type": "string"}, "isVerified": {"type": "boolean"}},
                }},
            }),
        ),
        (
            "Policy",
            json!({
                "type": "object",
                "required": ["rights"],
                "properties": {
                    "keyName": {"type": "string"},
                    "primaryKey": text(),
                    "secondaryKey": text(),
                    "rights": {"type": "string"},
                },
            }),
        ),
        ("Settings", settings()),
        (
            "JsonPatch",
            json!({
                "type": "array",
                "items": {
                    "type": "object",
                    "required": ["op", "path"],
                    "properties": {
                        "op": {"type": "string", "enum": ["add", "replace", "remove"]},
                        "path": {"type": "string"},
                        "value": {},
                    },
                },
            }),
        ),
    ];
    schemas
        .into_iter()
        .chain(super::diagnostics::schemas())
        .chain(super::fleet::schemas())
        .chain(super::provisioning::schemas())
        .map(|(name, schema)| (name.to_owned(), schema))
        .collect()
}

/// The settings of the hub, with their valid values. Null restores the default value.
fn settings() -> Value {
    table_schema("", &HubSettings::default().to_json())
}

fn table_schema(prefix: &str, table: &Value) -> Value {
    let members = table.as_object().into_iter().flatten().map(|(name, value)| {
        let key = format!("{prefix}{name}");
        let schema = Setting::find(&key).map(setting_schema);
        (name.clone(), schema.unwrap_or_else(|_| table_schema(&format!("{key}."), value)))
    });
    strict_object(members.collect())
}

fn setting_schema(setting: &Setting) -> Value {
    let mut schema = match &setting.rule {
        Rule::Number(allowed) => {
            json!({"type": "integer", "minimum": allowed.start(), "maximum": allowed.end()})
        }
        Rule::Limit(min) => {
            json!({"type": "integer", "minimum": 0, "anyOf": [{"minimum": min}, {"maximum": 0}]})
        }
        Rule::Flag => json!({"type": "boolean"}),
        Rule::OneOf(texts) => json!({"type": "string", "enum": texts}),
        Rule::IdScope => json!({"type": "string", "pattern": "^[0-9][0-9A-Za-z]{0,31}$"}),
        Rule::HostName | Rule::Url | Rule::Text => json!({"type": "string"}),
        Rule::TagPaths | Rule::Names => json!({"type": "array", "items": {"type": "string"}}),
    };
    schema["nullable"] = true.into();
    schema["description"] = setting.purpose.into();
    schema["default"] = setting.read(&HubSettings::default());
    schema["readOnly"] = setting.is_fixed.into();
    schema
}
