//! Rules for routing documents (service-protocols.md 4.11).

use super::endpoint::{ContainerLocation, Endpoint, EndpointKind, Storage, Webhook};
use super::json::MASKED;
use super::route::{BUILT_IN, Enrichment, Route, Routing};
use crate::error::{HubError, refuse};
use crate::limits::{
    CONTAINER_URI_BYTES_MAX, ENRICHMENT_KEY_CHARS_MAX, ENRICHMENT_VALUE_CHARS_MAX, ENRICHMENTS_MAX,
    ROUTES_MAX, ROUTING_BATCH_BYTES, ROUTING_BATCH_SECONDS, ROUTING_ENDPOINTS_MAX,
    ROUTING_NAME_CHARS_MAX, WEBHOOK_ATTEMPTS, WEBHOOK_HEADERS_BYTES_MAX, WEBHOOK_HEADERS_MAX,
    WEBHOOK_PAUSE_SECONDS, WEBHOOK_SECRET_BYTES, WEBHOOK_TIMEOUT_SECONDS, WEBHOOK_URL_BYTES_MAX,
};

/// Headers that the hub sets in requests to webhooks, or that would change how a request is transferred.
const RESERVED_HEADERS: &str = "connection content-encoding content-length content-type expect host keep-alive te \
    trailer transfer-encoding upgrade user-agent webhook-id webhook-signature webhook-timestamp";

/// Reserved endpoint names, as in Azure IoT Hub.
const RESERVED: [&str; 3] = [BUILT_IN, "fileNotifications", "$default"];

impl Routing {
    /// Checks everything except conditions and paths of enrichments, which [`RoutingTable`](super::RoutingTable)
    /// parses.
    pub(super) fn check(&self) -> Result<(), HubError> {
        check_count("", "routes", self.routes.len(), ROUTES_MAX)?;
        check_count("", "endpoints", self.endpoints.len(), ROUTING_ENDPOINTS_MAX)?;
        check_count("", "enrichments", self.enrichments.len(), ENRICHMENTS_MAX)?;
        for (at, endpoint) in self.endpoints.iter().enumerate() {
            let what = format!("endpoint {:?}", endpoint.name);
            check_name(&what, &endpoint.name)?;
            if RESERVED.into_iter().any(|name| endpoint.is_named(name)) {
                return refuse(format!("{what}: the name is reserved"));
            }
            if self.endpoints[..at].iter().any(|other| endpoint.is_named(&other.name)) {
                return refuse(format!("{what}: duplicate name"));
            }
            self.check_endpoint(&what, endpoint)?;
        }
        for (at, route) in self.routes.iter().enumerate() {
            let is_duplicate =
                self.routes[..at].iter().any(|other| other.name.eq_ignore_ascii_case(&route.name));
            self.check_route(route, is_duplicate)?;
        }
        for (at, enrichment) in self.enrichments.iter().enumerate() {
            self.check_enrichment(enrichment, &self.enrichments[..at])?;
        }
        Ok(())
    }

    /// Refuses secrets of webhooks that cannot be decoded, unless `current` has them: a stored document must stay valid.
    pub fn check_new_secrets(&self, current: &Self) -> Result<(), HubError> {
        for Endpoint { name, kind } in &self.endpoints {
            let EndpointKind::Webhook(new) = kind else { continue };
            let is_stored = current.endpoints.iter().any(
                |old| matches!(&old.kind, EndpointKind::Webhook(old) if old.secret == new.secret),
            );
            if new.key().is_none() && !is_stored {
                return refuse(format!(
                    "endpoint {name:?}: a secret that starts with whsec_ must continue in base64"
                ));
            }
        }
        Ok(())
    }

    /// The index of the endpoint; `None` for the built-in one.
    pub(super) fn find_endpoint(&self, what: &str, name: &str) -> Result<Option<usize>, HubError> {
        if name.eq_ignore_ascii_case(BUILT_IN) {
            return Ok(None);
        }
        match self.endpoints.iter().position(|endpoint| endpoint.is_named(name)) {
            Some(index) => Ok(Some(index)),
            None => refuse(format!("{what}: endpoint {name:?} not found")),
        }
    }

    fn check_names(&self, what: &str, names: &[String]) -> Result<(), HubError> {
        if names.is_empty() {
            return refuse(format!("{what}: endpointNames must not be empty"));
        }
        check_count(&format!("{what}: "), "endpointNames", names.len(), ROUTING_ENDPOINTS_MAX + 1)?;
        names.iter().try_for_each(|name| self.find_endpoint(what, name).map(|_| ()))
    }

    fn check_route(&self, route: &Route, is_duplicate: bool) -> Result<(), HubError> {
        let what = format!("route {:?}", route.name);
        check_name(&what, &route.name)?;
        if is_duplicate {
            return refuse(format!("{what}: duplicate name"));
        }
        self.check_names(&what, &route.endpoints)
    }

    fn check_enrichment(
        &self,
        enrichment: &Enrichment,
        others: &[Enrichment],
    ) -> Result<(), HubError> {
        let Enrichment { key, value, endpoints } = enrichment;
        let what = format!("enrichment {key:?}");
        if key.is_empty() || !key.chars().all(is_name_char) {
            return refuse(format!(
                "{what}: the key must contain only letters, digits, '-', '_' and '.'"
            ));
        }
        let context = format!("{what}: ");
        check_count(&context, "characters in the key", key.len(), ENRICHMENT_KEY_CHARS_MAX)?;
        let chars = value.chars().count();
        check_count(&context, "characters in the value", chars, ENRICHMENT_VALUE_CHARS_MAX)?;
        self.check_names(&what, endpoints)?;
        let same_key = others.iter().filter(|other| other.key.eq_ignore_ascii_case(key));
        for name in same_key.flat_map(|other| &other.endpoints) {
            if endpoints.iter().any(|own| own.eq_ignore_ascii_case(name)) {
                return refuse(format!("{what}: duplicate key for an endpoint"));
            }
        }
        Ok(())
    }

    fn check_endpoint(&self, what: &str, endpoint: &Endpoint) -> Result<(), HubError> {
        match &endpoint.kind {
            EndpointKind::EventLog => {}
            EndpointKind::Webhook(webhook) => check_webhook(what, webhook)?,
            EndpointKind::Storage(storage) => check_storage(what, storage)?,
            EndpointKind::Postgres(postgres) => {
                postgres.check().or_else(|why| refuse(format!("{what}: {why}")))?
            }
        }
        let Some(name) = endpoint.kind.dead_letters() else { return Ok(()) };
        let index = self.find_endpoint(&format!("{what}: deadLetterEndpointName"), name)?;
        let kind = match index.map(|index| &self.endpoints[index].kind) {
            Some(EndpointKind::Webhook(_)) => "webhook",
            Some(EndpointKind::Postgres(_)) => "PostgreSQL table",
            None | Some(EndpointKind::EventLog | EndpointKind::Storage(_)) => return Ok(()),
        };
        refuse(format!("{what}: deadLetterEndpointName {name:?} must not be a {kind}"))
    }
}

fn check_webhook(what: &str, webhook: &Webhook) -> Result<(), HubError> {
    check_url(what, "url", &webhook.url, WEBHOOK_URL_BYTES_MAX)?;
    let secret_bytes = webhook.secret.len() as u64;
    let secret = *WEBHOOK_SECRET_BYTES.start() as u64..=*WEBHOOK_SECRET_BYTES.end() as u64;
    check_range(what, "length of secret", secret_bytes, secret)?;
    check_headers(what, webhook)?;
    check_range(what, "timeoutInSeconds", webhook.timeout_seconds, WEBHOOK_TIMEOUT_SECONDS)?;
    if let Some(attempts) = webhook.attempts {
        check_range(what, "maxDeliveryCount", attempts, WEBHOOK_ATTEMPTS)?;
    }
    check_range(what, "retryDelayInSeconds", webhook.pause_seconds, WEBHOOK_PAUSE_SECONDS)?;
    let longest = webhook.pause_seconds..=*WEBHOOK_PAUSE_SECONDS.end();
    check_range(what, "maxRetryDelayInSeconds", webhook.pause_seconds_max, longest)
}

/// Errors never contain a value, because it is a secret.
fn check_headers(what: &str, Webhook { headers, .. }: &Webhook) -> Result<(), HubError> {
    let context = format!("{what}: ");
    check_count(&context, "headers", headers.len(), WEBHOOK_HEADERS_MAX)?;
    let bytes = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    check_count(&context, "bytes in headers", bytes, WEBHOOK_HEADERS_BYTES_MAX)?;
    for (name, value) in headers {
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        let why = if name.is_empty() || !is_name {
            "must have a name of letters, digits, - _ and ."
        } else if RESERVED_HEADERS.split(' ').any(|other| other.eq_ignore_ascii_case(name)) {
            "is reserved for the hub"
        } else if !value.chars().all(|c| c == ' ' || c.is_ascii_graphic()) {
            "must have a value of printable ASCII characters"
        } else if value == MASKED {
            "is masked, but the hub has no value for this name and URL; send its value"
        } else {
            continue;
        };
        return refuse(format!("{what}: header {name:?} {why}"));
    }
    Ok(())
}

fn check_storage(what: &str, storage: &Storage) -> Result<(), HubError> {
    match &storage.container {
        ContainerLocation::Own(name) => check_container(what, name)?,
        ContainerLocation::Uri(uri) => {
            check_url(what, "containerUri", uri, CONTAINER_URI_BYTES_MAX)?
        }
    }
    check_range(what, "batchFrequencyInSeconds", storage.batch_seconds, ROUTING_BATCH_SECONDS)?;
    check_range(what, "maxChunkSizeInBytes", storage.batch_bytes, ROUTING_BATCH_BYTES)
}

/// The rules of Azure Blob Storage for container names.
fn check_container(what: &str, name: &str) -> Result<(), HubError> {
    let is_valid = (3..=63).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && !name.starts_with('-')
        && !name.ends_with('-')
        && !name.contains("--");
    if is_valid {
        Ok(())
    } else {
        refuse(format!(
            "{what}: containerName {name:?} must have 3 to 63 lower-case letters, digits and single hyphens between them"
        ))
    }
}

fn check_name(what: &str, name: &str) -> Result<(), HubError> {
    if (1..=ROUTING_NAME_CHARS_MAX).contains(&name.len()) && name.chars().all(is_name_char) {
        Ok(())
    } else {
        refuse(format!(
            "{what}: the name must have 1 to {ROUTING_NAME_CHARS_MAX} letters, digits, '-', '.' and '_'"
        ))
    }
}

fn check_url(what: &str, name: &str, url: &str, bytes_max: usize) -> Result<(), HubError> {
    check_count(&format!("{what}: "), &format!("bytes in {name}"), url.len(), bytes_max)?;
    let rest = ["https://", "http://"].into_iter().find_map(|scheme| url.strip_prefix(scheme));
    let host = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    if url.split_once('?').is_some_and(|(_, query)| query == MASKED) {
        return refuse(format!(
            "{what}: {name} is masked and differs from the stored one; send the whole URL with its query"
        ));
    }
    let is_plain = url.chars().all(|c| c.is_ascii_graphic());
    if !host.is_empty() && !host.contains('@') && is_plain {
        Ok(())
    } else {
        refuse(format!("{what}: {name} must be an HTTP or HTTPS URL"))
    }
}

fn check_count(context: &str, what: &str, count: usize, max: usize) -> Result<(), HubError> {
    if count > max {
        refuse(format!("{context}too many {what}: {count}, the maximum is {max}"))
    } else {
        Ok(())
    }
}

fn check_range(
    what: &str,
    name: &str,
    value: u64,
    range: std::ops::RangeInclusive<u64>,
) -> Result<(), HubError> {
    if range.contains(&value) {
        return Ok(());
    }
    refuse(format!(
        "{what}: {name} is {value}, but must be from {} to {}",
        range.start(),
        range.end()
    ))
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-._".contains(c)
}
