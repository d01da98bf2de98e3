//! Schemas of the device log, the connections and the log level.

use ironhub_domain::device_log::Cause;
use serde_json::{Value, json};

use super::schemas::{object, text};

fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

fn number() -> Value {
    json!({"type": "integer", "nullable": true})
}

pub(super) fn schemas() -> [(&'static str, Value); 4] {
    let causes: Vec<&str> = Cause::ALL.iter().map(|cause| cause.label()).collect();
    let causes = format!("Newer versions may add causes to these: {}", causes.join(", "));
    let entries = array(object(json!({
        "time": text(), "firstTime": text(), "count": number(), "node": number(),
        "event": text(), "cause": {"type": "string", "description": causes},
        "problem": {"type": "boolean"}, "message": text(), "fix": text(),
        "deviceId": text(), "moduleId": text(), "address": text(), "port": number(), "protocol": text(),
    })));
    let missing = array(object(json!({"node": number(), "reason": text()})));
    let connections = array(object(json!({
        "deviceId": text(), "moduleId": text(), "address": text(), "port": number(), "protocol": text(),
        "connectedTime": text(),
    })));
    let levels = json!({"node": number(), "filter": text(), "default": text(), "until": text()});
    let log = json!({"entries": entries, "unidentified": entries, "missingNodes": missing});
    let level = json!({"filter": {"type": "string"}, "seconds": {"type": "integer", "minimum": 0}});
    [
        ("DeviceLog", object(log)),
        ("Connections", object(json!({"connections": connections, "continuation": text()}))),
        ("LogLevel", json!({"type": "object", "required": ["filter"], "properties": level})),
        ("LogLevels", object(json!({"nodes": array(object(levels)), "missingNodes": missing}))),
    ]
}
