//! Parses routing documents.

use serde_json::Value;

use super::MASKED;
use crate::error::{HubError, check_size};
use crate::event::MessageSource;
use crate::json::{self, Fields, ValueFields, memory};
use crate::limits::ROUTING_JSON_BYTES_MAX;
use crate::routing::{
    BlobNameFormat, BodyFormat, ContainerLocation, DatabaseUrl, Encoding, Endpoint, EndpointKind,
    Enrichment, Fallback, Postgres, Route, Routing, Storage, Webhook,
};

/// Default retry settings of a webhook. Further events of the partition wait behind a failing one.
const TIMEOUT_SECONDS: u64 = 30;
const PAUSE_SECONDS: u64 = 1;
const PAUSE_SECONDS_MAX: u64 = 180;

/// Default batch settings. The time is Azure's default. The size is Azure's minimum, because a batch is in memory until
/// it is written.
const BATCH_SECONDS: u64 = 300;
const BATCH_BYTES: u64 = 10 * 1024 * 1024;

/// Members that all endpoints may have. `ironhub endpoint show` adds `health`. The last three are in documents from Azure,
/// where they only describe the resource.
const ENDPOINT_MEMBERS: &[&str] =
    &["name", "type", "health", "id", "subscriptionId", "resourceGroup"];

/// Lists of endpoints that documents from Azure have. They must be empty.
const UNSUPPORTED_LISTS: [&str; 4] =
    ["serviceBusQueues", "serviceBusTopics", "cosmosDBSqlContainers", "cosmosDBSqlCollections"];

/// The types of endpoints: the name of the list, the `type` in a list with all types, and the parser.
pub(in crate::routing) const ENDPOINT_KINDS: [(&str, &str, ReadKind); 4] = [
    ("eventHubs", "eventHub", read_event_log),
    ("storageContainers", "storageContainer", read_storage),
    ("webhooks", "webhook", read_webhook),
    ("postgresTables", "postgresTable", read_postgres),
];

pub(in crate::routing) type ReadKind = fn(&ValueFields<'_>) -> Result<EndpointKind, HubError>;

impl Routing {
    /// Parses a document. [`RoutingTable::compile`](crate::routing::RoutingTable::compile) checks its content.
    pub fn parse(body: &[u8]) -> Result<Self, HubError> {
        Self::from_json(&parse_body(body)?)
    }

    /// Converts a document from JSON. Unlike in Azure IoT Hub, a missing `fallbackRoute` is enabled, so that no omission
    /// drops telemetry.
    pub fn from_json(document: &Value) -> Result<Self, HubError> {
        let fields = ValueFields::of("the routing document", document)?;
        fields.allow_only(&["routes", "fallbackRoute", "endpoints", "enrichments"])?;
        let routes: Vec<Route> =
            fields.list("routes")?.iter().map(read_route).collect::<Result<_, _>>()?;
        let enrichments = fields.list("enrichments")?.iter().map(read_enrichment);
        let enabled = match fields.value("fallbackRoute") {
            Some(value) => read_fallback(value)?,
            None => true,
        };
        Ok(Self {
            endpoints: read_endpoints(&fields)?,
            enrichments: enrichments.collect::<Result<_, _>>()?,
            fallback: Fallback { enabled },
            routes,
        })
    }

    /// Replaces masked secrets in this document with those of the current one, for services that read a document,
    /// change it and send it back. Endpoints are compared by name, and the rest of their URL must be equal.
    pub fn keep_secrets(&mut self, current: &Self) {
        for endpoint in &mut self.endpoints {
            let Some(known) = current.endpoints.iter().find(|known| known.is_named(&endpoint.name))
            else {
                continue;
            };
            match (&mut endpoint.kind, &known.kind) {
                (EndpointKind::Webhook(ours), EndpointKind::Webhook(known)) => {
                    if ours.url == super::write::masked_uri(&known.url) {
                        ours.url.clone_from(&known.url);
                    }
                    // Another server must not get the secrets.
                    if ours.url != known.url {
                        continue;
                    }
                    if ours.secret == MASKED {
                        ours.secret.clone_from(&known.secret);
                    }
                    for (name, value) in &mut ours.headers {
                        if let Some(stored) = known.headers.get(name).filter(|_| *value == MASKED) {
                            value.clone_from(stored);
                        }
                    }
                }
                (
                    EndpointKind::Storage(Storage {
                        container: ContainerLocation::Uri(ours), ..
                    }),
                    EndpointKind::Storage(Storage {
                        container: ContainerLocation::Uri(known), ..
                    }),
                ) if *ours == super::write::masked_uri(known) => ours.clone_from(known),
                (EndpointKind::Postgres(ours), EndpointKind::Postgres(known))
                    if ours.url == known.url && ours.password.as_deref() == Some(MASKED) =>
                {
                    ours.password.clone_from(&known.password)
                }
                _ => {}
            }
        }
    }
}

/// Parses the body of a request about routing.
pub(in crate::routing) fn parse_body(body: &[u8]) -> Result<Value, HubError> {
    check_size(body.len(), ROUTING_JSON_BYTES_MAX)?;
    memory::check_text(body, ROUTING_JSON_BYTES_MAX)?;
    json::parse(body, "JSON")
}

pub(in crate::routing) fn read_route(value: &Value) -> Result<Route, HubError> {
    let fields = ValueFields::of("a route", value)?;
    let name = fields.required_text("name")?;
    let fields = fields.named(format!("route {name:?}"));
    fields.allow_only(&["name", "source", "condition", "endpointNames", "isEnabled"])?;
    let Some(source) = MessageSource::of_route(&fields.required_text("source")?) else {
        let known = MessageSource::ALL.map(MessageSource::route_name).join(", ");
        return fields.refuse("source", &format!("must be one of: {known}"));
    };
    let enabled = fields.require("isEnabled", Fields::flag)?;
    Ok(Route {
        name,
        source,
        condition: fields.text("condition")?.unwrap_or_default(),
        endpoints: fields.texts("endpointNames")?,
        enabled,
    })
}

/// Parses the fallback route, and returns whether it is enabled.
pub(in crate::routing) fn read_fallback(value: &Value) -> Result<bool, HubError> {
    let fields = ValueFields::of("fallbackRoute", value)?;
    fields.allow_only(&["name", "source", "condition", "endpointNames", "isEnabled"])?;
    if fields.text("source")?.is_some_and(|source| !is_word(&source, "DeviceMessages")) {
        return fields.refuse("source", "must be DeviceMessages");
    }
    if fields.text("condition")?.is_some_and(|text| !is_word(&text, "") && !is_word(&text, "true"))
    {
        return fields.refuse("condition", "must be true");
    }
    if fields.texts("endpointNames")?.iter().any(|name| !is_word(name, "events")) {
        return fields.refuse("endpointNames", "must be events");
    }
    fields.require("isEnabled", Fields::flag)
}

fn is_word(text: &str, word: &str) -> bool {
    text.trim().eq_ignore_ascii_case(word)
}

pub(in crate::routing) fn read_enrichment(value: &Value) -> Result<Enrichment, HubError> {
    let fields = ValueFields::of("an enrichment", value)?;
    let key = fields.required_text("key")?;
    let fields = fields.named(format!("enrichment {key:?}"));
    fields.allow_only(&["key", "value", "endpointNames"])?;
    Ok(Enrichment {
        key,
        value: fields.required_text("value")?,
        endpoints: fields.texts("endpointNames")?,
    })
}

fn read_endpoints(fields: &ValueFields<'_>) -> Result<Vec<Endpoint>, HubError> {
    match fields.value("endpoints") {
        None => Ok(Vec::new()),
        Some(Value::Array(list)) => list.iter().map(read_typed_endpoint).collect(),
        Some(lists) => {
            let lists = ValueFields::of("endpoints", lists)?;
            let supported = ENDPOINT_KINDS.map(|(name, _, _)| name);
            lists.allow_only(&[&supported[..], &UNSUPPORTED_LISTS[..]].concat())?;
            for name in UNSUPPORTED_LISTS {
                if !lists.list(name)?.is_empty() {
                    return lists.refuse(name, "are not supported");
                }
            }
            let mut endpoints = Vec::new();
            for (name, _, kind) in ENDPOINT_KINDS {
                for value in lists.list(name)? {
                    endpoints.push(read_endpoint(ValueFields::of("an endpoint", value)?, kind)?);
                }
            }
            Ok(endpoints)
        }
    }
}

/// Parses an endpoint with a member `type`.
pub(in crate::routing) fn read_typed_endpoint(value: &Value) -> Result<Endpoint, HubError> {
    let fields = ValueFields::of("an endpoint", value)?;
    let wanted = fields.required_text("type")?;
    match ENDPOINT_KINDS.into_iter().find(|(_, kind, _)| kind.eq_ignore_ascii_case(&wanted)) {
        Some((_, _, kind)) => read_endpoint(fields, kind),
        None => fields
            .refuse("type", "must be one of: eventHub, storageContainer, webhook, postgresTable"),
    }
}

fn read_endpoint(fields: ValueFields<'_>, kind: ReadKind) -> Result<Endpoint, HubError> {
    let name = fields.required_text("name")?;
    let named = fields.named(format!("endpoint {name:?}"));
    Ok(Endpoint { kind: kind(&named)?, name })
}

/// Refuses all members of an endpoint except the common ones and `own`.
fn allow_only(fields: &ValueFields<'_>, own: &[&str]) -> Result<(), HubError> {
    fields.allow_only(&[own, ENDPOINT_MEMBERS].concat())?;
    if fields.text("authenticationType")?.is_some_and(|kind| !is_word(&kind, "keyBased")) {
        return fields.refuse("authenticationType", "must be keyBased");
    }
    Ok(())
}

fn read_event_log(fields: &ValueFields<'_>) -> Result<EndpointKind, HubError> {
    for name in ["connectionString", "endpointUri", "entityPath"] {
        if fields.has(name) {
            return fields
                .refuse(name, "is not supported, because event logs are stored in this hub");
        }
    }
    allow_only(fields, &["authenticationType"])?;
    Ok(EndpointKind::EventLog)
}

fn read_webhook(fields: &ValueFields<'_>) -> Result<EndpointKind, HubError> {
    allow_only(
        fields,
        &[
            "url",
            "secret",
            "headers",
            "timeoutInSeconds",
            "maxDeliveryCount",
            "retryDelayInSeconds",
            "maxRetryDelayInSeconds",
            "deadLetterEndpointName",
            "isPaused",
        ],
    )?;
    let pause_seconds = fields.number("retryDelayInSeconds")?.unwrap_or(PAUSE_SECONDS);
    let longest = PAUSE_SECONDS_MAX.max(pause_seconds);
    Ok(EndpointKind::Webhook(Webhook {
        url: fields.required_text("url")?,
        secret: fields.required_text("secret")?,
        headers: fields.text_map("headers")?,
        timeout_seconds: fields.number("timeoutInSeconds")?.unwrap_or(TIMEOUT_SECONDS),
        attempts: fields.number("maxDeliveryCount")?,
        pause_seconds,
        pause_seconds_max: fields.number("maxRetryDelayInSeconds")?.unwrap_or(longest),
        dead_letters: fields.text("deadLetterEndpointName")?,
        is_paused: fields.flag("isPaused")?.unwrap_or(false),
    }))
}

fn read_storage(fields: &ValueFields<'_>) -> Result<EndpointKind, HubError> {
    for name in ["connectionString", "endpointUri"] {
        if fields.has(name) {
            return fields.refuse(name, "is not supported; use containerUri with a SAS");
        }
    }
    allow_only(
        fields,
        &[
            "containerName",
            "containerUri",
            "encoding",
            "fileNameFormat",
            "batchFrequencyInSeconds",
            "maxChunkSizeInBytes",
            "isPaused",
            "authenticationType",
        ],
    )?;
    let container = match (fields.text("containerName")?, fields.text("containerUri")?) {
        (Some(name), None) => ContainerLocation::Own(name),
        (None, Some(uri)) => ContainerLocation::Uri(uri),
        (None, None) => return fields.refuse("containerName", "is required"),
        (Some(_), Some(_)) => {
            return fields.refuse("containerUri", "cannot be combined with containerName");
        }
    };
    let encoding = match fields.text("encoding")?.map(|text| text.to_ascii_lowercase()).as_deref() {
        None | Some("avro") => Encoding::Avro,
        Some("json") => Encoding::JsonLines,
        Some(_) => return fields.refuse("encoding", "must be Avro or JSON"),
    };
    let name_format = match fields.text("fileNameFormat")? {
        None => BlobNameFormat::default(),
        Some(format) => BlobNameFormat::new(&format)?,
    };
    Ok(EndpointKind::Storage(Storage {
        container,
        name_format,
        batch_seconds: fields.number("batchFrequencyInSeconds")?.unwrap_or(BATCH_SECONDS),
        batch_bytes: fields.number("maxChunkSizeInBytes")?.unwrap_or(BATCH_BYTES),
        encoding,
        is_paused: fields.flag("isPaused")?.unwrap_or(false),
    }))
}

fn read_postgres(fields: &ValueFields<'_>) -> Result<EndpointKind, HubError> {
    allow_only(
        fields,
        &[
            "url",
            "password",
            "table",
            "createTable",
            "bodyFormat",
            "deadLetterEndpointName",
            "isPaused",
        ],
    )?;
    let (url, password) = DatabaseUrl::split_password(&fields.required_text("url")?)
        .or_else(|why| fields.refuse("url", why))?;
    let formats = [("auto", BodyFormat::Auto), ("bytes", BodyFormat::Bytes)];
    let own_log = Postgres::default_dead_letters(&fields.required_text("name")?);
    Ok(EndpointKind::Postgres(Postgres {
        url,
        password: password.or(fields.nonempty_text("password")?),
        table: fields.required_text("table")?,
        create_table: fields.flag("createTable")?.unwrap_or(false),
        body_format: fields.one_of("bodyFormat", &formats)?.unwrap_or(BodyFormat::Auto),
        dead_letters: fields.text("deadLetterEndpointName")?.unwrap_or(own_log),
        is_paused: fields.flag("isPaused")?.unwrap_or(false),
    }))
}
