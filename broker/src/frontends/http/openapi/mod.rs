//! The OpenAPI 3.0 document, generated from the routing table.

mod diagnostics;
mod fleet;
mod provisioning;
mod schemas;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use ironhub_domain::console::Role;
use serde_json::{Map, Value, json};

use super::errors::JSON;
use super::operation::{Access, Content, OBJECT, Operation};
use super::route::rows;
use super::service::request::content_reply;

/// Errors that all operations can return: invalid requests, and temporary errors of the hub.
const ERRORS: [u16; 12] = [400, 401, 403, 404, 405, 408, 412, 413, 429, 500, 501, 503];

/// The document, rendered once.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| document().to_string().into());

/// The document itself. It needs no token.
pub(super) const OPERATIONS: &[Operation] =
    &[Operation::new("GET", &["openapi.json"], "openapi", Access::Public, |_| {
        Box::pin(async { Ok(content_reply(JSON, DOCUMENT.clone())) })
    })
    .role(Role::Viewer)
    .doc("Get this document", OBJECT)];

fn document() -> Value {
    let mut paths: Map<String, Value> = Map::new();
    let mut names: HashMap<&str, usize> = HashMap::new();
    for (pattern, operation) in rows() {
        let count = names.entry(operation.name).or_default();
        *count += 1;
        let id = match *count {
            1 => operation.name.to_owned(),
            n => format!("{}_{n}", operation.name),
        };
        let (path, parameters) = template(pattern);
        let entry = paths.entry(path).or_insert_with(|| json!({}));
        entry[operation.method.to_ascii_lowercase()] = describe(&id, &parameters, operation);
    }
    json!({
        "openapi": "3.0.3",
        "info": {
            "title": "Ironhub",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The HTTPS endpoint of a hub, for services and devices. All values of api-version are accepted.",
        },
        "servers": [{"url": "/"}],
        "security": [{"sas": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"sas": {
                "type": "apiKey", "in": "header", "name": "Authorization",
                "description": "SharedAccessSignature sr=…&sig=…&se=…[&skn=…]",
            }},
            "schemas": schemas::schemas(),
        },
    })
}

/// Converts a pattern of the routing table to a path of the document, and returns the names of its ids.
fn template(pattern: &str) -> (String, Vec<&'static str>) {
    let mut path = String::new();
    let mut names = Vec::new();
    let mut before = "";
    for segment in pattern.split('/') {
        path.push('/');
        if segment == "{}" {
            let name = name_after(before);
            path.push_str(&format!("{{{name}}}"));
            names.push(name);
        } else {
            path.push_str(segment);
        }
        before = segment;
    }
    (path, names)
}

/// Name of the id that follows this path segment.
fn name_after(segment: &str) -> &'static str {
    match segment.to_ascii_lowercase().as_str() {
        "devices" | "twins" | "digitaltwins" => "deviceId",
        "modules" => "moduleId",
        "devicebound" | "feedback" => "lockToken",
        "notifications" => "correlationId",
        "jobs" | "v2" => "jobId",
        "configurations" => "configurationId",
        "certificates" => "certificateName",
        "policies" | "iothubkeys" | "keys" => "keyName",
        "{}" => "step",
        "" => "idScope",
        "enrollments" | "registrations" => "registrationId",
        "enrollmentgroups" => "enrollmentGroupId",
        "operations" => "operationId",
        "linkedhubs" => "hostName",
        "consumergroups" => "groupName",
        "backups" => "backupId",
        "parts" => "part",
        "nodes" => "node",
        "partitions" => "partition",
        "transfer" => "to",
        "commands" => "commandName",
        "components" => "componentName",
        "subscriptions" => "subscriptionId",
        "resourcegroups" => "resourceGroupName",
        "iothubs" => "hubName",
        "eventhubendpoints" => "endpointName",
        _ => "name",
    }
}

fn describe(id: &str, names: &[&str], operation: &Operation) -> Value {
    let Operation { summary, access, body, query, if_match, replies, errors, .. } = *operation;
    let mut parameters: Vec<Value> = names.iter().map(|name| path_parameter(name)).collect();
    parameters.extend(query.iter().map(|(name, schema)| {
        json!({"name": name, "in": "query", "required": false, "schema": schemas::reference(schema)})
    }));
    if if_match {
        parameters.push(json!({
            "name": "If-Match", "in": "header", "required": false, "schema": {"type": "string"},
            "description": "The current ETag, quoted, or *",
        }));
    }
    let mut responses = Map::new();
    let error = if operation.of_provisioning { "ProvisioningError" } else { "Error" };
    for status in ERRORS.iter().chain(errors) {
        let content = json!({"application/json": {"schema": schemas::reference(error)}});
        let response =
            json!({"description": "Error; the body contains the reason", "content": content});
        responses.insert(status.to_string(), response);
    }
    for (status, content) in replies {
        responses.insert(status.to_string(), response(*content));
    }
    let mut described = json!({
        "operationId": id,
        "summary": summary,
        "parameters": parameters,
        "responses": responses,
    });
    match access {
        Access::Public => described["security"] = json!([]),
        access => described["x-permission"] = access.to_string().into(),
    }
    if let Some(body) = body {
        let required = !matches!(body, Content::Any);
        described["requestBody"] = json!({"required": required, "content": content(body)});
    }
    described
}

fn path_parameter(name: &str) -> Value {
    let schema = match name {
        "deviceId" | "moduleId" => "Id",
        _ => "Name",
    };
    json!({"name": name, "in": "path", "required": true, "schema": schemas::reference(schema)})
}

fn response(body: Content) -> Value {
    match body {
        Content::Nothing => json!({"description": "Done"}),
        body => json!({"description": "Done", "content": content(body)}),
    }
}

fn content(body: Content) -> Value {
    match body {
        Content::Nothing => json!({}),
        Content::Json(schema) => {
            json!({"application/json": {"schema": schemas::reference(schema)}})
        }
        Content::List(schema) => {
            let list = json!({"type": "array", "items": schemas::reference(schema)});
            json!({"application/json": {"schema": list}})
        }
        Content::Any => {
            json!({"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}})
        }
    }
}
