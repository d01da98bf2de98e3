//! The effects of commands on policies, routes, settings and the storage of the hub.

use std::mem::discriminant;

use ironhub_api::replies::event_logs::GroupProtocol;
use ironhub_api::replies::kafka::OffsetChange;
use ironhub_client::blobs::BlobContainer;
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::routing::{EndpointKind, Routing, RoutingView};
use serde_json::{Value, json};

use super::devices::count_registered;
use super::{Effect, PAGES_MAX, count, count_rows, join};

const DROPPED: &str = "Messages that match no other route are then acknowledged and dropped.";

/// `key` completes the sentence "This disconnects all clients that use ... the policy".
pub(crate) async fn end_policy(rest: &RestClient, name: &str, key: &str) -> Effect {
    let rights = rest.policy(name).await?.rights;
    let devices = describe_devices(rest, &rights).await?.unwrap_or_default();
    Ok(Some(format!("This disconnects all clients that use {key} of the policy {name}.{devices}")))
}

pub(crate) async fn change_rights(rest: &RestClient, name: &str, rights: &str) -> Effect {
    let before = rest.policy(name).await?.rights;
    let kept = rights.to_lowercase();
    let lost: Vec<&str> =
        before.split(", ").filter(|right| !kept.contains(&right.to_lowercase())).collect();
    let lost = lost.join(", ");
    let devices = describe_devices(rest, &lost).await?.unwrap_or_default();
    Ok((!lost.is_empty())
        .then(|| format!("All clients of the policy {name} lose {lost}.{devices}")))
}

/// The hub does not list connections by their policy. The sentence starts with a space.
async fn describe_devices(rest: &RestClient, rights: &str) -> Effect {
    if !rights.contains("DeviceConnect") && !rights.contains("GatewayConnect") {
        return Ok(None);
    }
    let connected = count_rows(rest, "devices", "connectionState = 'Connected'").await?;
    Ok(Some(format!(" Devices can be among them: up to {}.", count(connected, "connected device"))))
}

pub(crate) async fn delete_consumer_group(rest: &RestClient, name: &str) -> Effect {
    let status = rest.status().await?;
    let own = status.destinations.iter().flatten().filter(|destination| {
        destination.protocol != Some(GroupProtocol::Kafka)
            && destination
                .consumer_group
                .as_ref()
                .is_some_and(|group| group.eq_ignore_ascii_case(name))
    });
    let receivers: u64 = own.map(|destination| u64::from(destination.readers)).sum();
    Ok((receivers > 0).then(|| {
        format!("This disconnects {}. No message is deleted.", count(receivers, "receiver"))
    }))
}

/// The hub refuses to delete a group with members.
pub(crate) async fn delete_kafka_group(rest: &RestClient, name: &str) -> Effect {
    let group = rest.kafka_group(name).await?;
    Ok((group.members.is_empty() && !group.logs.is_empty()).then(|| {
        format!("This deletes the offsets of {name}. Its clients then start where their setting auto.offset.reset says.")
    }))
}

pub(crate) fn reset_kafka_group(name: &str, changes: &[OffsetChange]) -> Option<String> {
    let skipped = changes.iter().map(|change| change.skipped_events).sum();
    let repeated = changes.iter().map(|change| change.repeated_events).sum();
    (skipped > 0 || repeated > 0).then(|| {
        format!(
            "The group {name} skips {}, and reads {} again.",
            count(skipped, "event"),
            count(repeated, "event")
        )
    })
}

pub(crate) async fn delete_endpoint(rest: &RestClient, name: &str) -> Effect {
    let messages = describe_messages(rest, name).await?;
    Ok(Some(format!("This deletes the endpoint {name} with {messages}.")))
}

pub(crate) async fn change_endpoint_type(rest: &RestClient, name: &str) -> Effect {
    let messages = describe_messages(rest, name).await?;
    Ok(Some(format!(
        "This changes the type of the endpoint {name}, with {messages}. Its present receivers get nothing more."
    )))
}

async fn describe_messages(rest: &RestClient, endpoint: &str) -> Result<String, ClientError> {
    let logs = rest.event_logs().await?.logs;
    if let Some(log) = logs.iter().find(|log| log.name.eq_ignore_ascii_case(endpoint)) {
        let at_least = if log.missing_partitions.is_empty() { "" } else { "at least " };
        return Ok(format!("all its events ({at_least}{})", log.events));
    }
    let health = rest.endpoint_health(endpoint).await?;
    let letters = health.waiting_dead_letters.filter(|letters| *letters > 0);
    let letters = letters.map(|letters| format!(" and {}", count(letters, "unsent dead letter")));
    Ok(count(health.backlog, "waiting message") + &letters.unwrap_or_default())
}

pub(crate) async fn discard_dead_letters(rest: &RestClient, name: &str) -> Effect {
    let letters = match rest.endpoint_health(name).await?.waiting_dead_letters {
        Some(0) => return Ok(None),
        Some(letters) => count(letters, "dead letter"),
        None => "its dead letters".into(),
    };
    Ok(Some(format!("The endpoint {name} will never get {letters}.")))
}

/// `headers` are the names of those that the new endpoint has.
pub(crate) async fn replace_webhook(
    rest: &RestClient,
    name: &str,
    keeps_secret: bool,
    headers: &[&str],
    has_dead_letters: bool,
) -> Effect {
    let EndpointKind::Webhook(before) = rest.endpoint(name).await?.kind else { return Ok(None) };
    let mut lost: Vec<String> = before
        .headers
        .keys()
        .filter(|old| !headers.iter().any(|new| new.eq_ignore_ascii_case(old)))
        .map(|header| format!("header {header}"))
        .collect();
    lost.extend((!keeps_secret).then(|| "secret".to_owned()));
    let waiting = rest.endpoint_health(name).await?.backlog;
    let credentials = (!lost.is_empty()).then(|| {
        format!(
            "The endpoint {name} loses its {}. A server that checks this refuses {} and all new ones. See --secret and --header.",
            lost.join(" and its "),
            count(waiting, "waiting message")
        )
    });
    let dead_letters = (before.dead_letters.is_some() && !has_dead_letters)
        .then(|| format!("{} See --dead-letters.", end_dead_letters(name)));
    Ok(join(credentials.into_iter().chain(dead_letters)))
}

fn end_dead_letters(name: &str) -> String {
    format!(
        "The endpoint {name} loses its dead-letter endpoint, whose readers then get no further dead letters."
    )
}

/// For a route that is deleted, disabled or replaced. The fallback route catches only telemetry.
pub(crate) async fn end_route(rest: &RestClient, name: &str) -> Effect {
    let RoutingView { routes, fallback_route: fallback, .. } = &rest.routing().await?;
    let mut routes = routes.iter().chain([fallback]);
    let route = routes.find(|route| route.name.eq_ignore_ascii_case(name) && route.is_enabled);
    Ok(route.map(|route| {
        let is_caught = route != fallback && fallback.is_enabled && route.source == fallback.source;
        let rest = if is_caught {
            "Messages that match no other route then go to the event log events."
        } else {
            DROPPED
        };
        format!(
            "The route {name} now sends messages to {}. {rest}",
            route.endpoint_names.join(" and ")
        )
    }))
}

pub(crate) async fn replace_routing(rest: &RestClient, document: &Value) -> Effect {
    let before = rest.routing_json().await?;
    // The hub explains invalid documents.
    let (Ok(before), Ok(after)) = (Routing::from_json(&before), Routing::from_json(document))
    else {
        return Ok(None);
    };
    let mut sentences = Vec::new();
    for old in &before.endpoints {
        match after.endpoints.iter().find(|new| new.name.eq_ignore_ascii_case(&old.name)) {
            None => sentences.extend(delete_endpoint(rest, &old.name).await?),
            Some(new) if discriminant(&new.kind) != discriminant(&old.kind) => {
                sentences.extend(change_endpoint_type(rest, &old.name).await?);
            }
            Some(new) if old.kind.dead_letters().is_some() && new.kind.dead_letters().is_none() => {
                sentences.push(end_dead_letters(&old.name));
            }
            Some(_) => {}
        }
    }
    let ended = before.routes.iter().filter(|old| old.enabled && !after.routes.contains(old));
    let ended = ended.count() as u64;
    if ended > 0 {
        sentences.push(format!("This deletes, disables or changes {}.", count(ended, "route")));
    }
    if before.fallback.enabled && !after.fallback.enabled {
        sentences.push(format!("This disables the fallback route. {DROPPED}"));
    }
    Ok(join(sentences))
}

pub(crate) async fn change_settings(
    rest: &RestClient,
    settings: &Value,
    changes: &Value,
) -> Effect {
    // The hub explains invalid changes.
    let Ok(old) = HubSettings::parse(settings.to_string().as_bytes()) else { return Ok(None) };
    let Ok(new) = old.with_changes(changes) else { return Ok(None) };
    const UNREAD: &str = "also unread ones";
    let limits = [
        (
            Some(old.events_retention_hours),
            Some(new.events_retention_hours),
            "events older than",
            "hour",
            if new.events_keep_unread { "except those that a reader still needs" } else { UNREAD },
        ),
        (
            old.events_retention_bytes,
            new.events_retention_bytes,
            "events of each partition beyond",
            "byte",
            "also unread ones, but none that wait for an endpoint",
        ),
        (
            old.upload_retention_hours,
            new.upload_retention_hours,
            "uploaded files older than",
            "hour",
            UNREAD,
        ),
    ];
    let lowered = limits.into_iter().filter_map(|(old, new, data, unit, scope)| {
        let new = new.filter(|new| old.is_none_or(|old| *new < old))?;
        Some(format!("This deletes all {data} {}, {scope}.", count(new, unit)))
    });
    let mut sentences: Vec<String> = lowered.collect();
    if old.events_keep_unread && !new.events_keep_unread {
        let hours = count(new.events_retention_hours, "hour");
        sentences.push(format!(
            "This deletes all events, waiting messages and dead letters older than {hours}."
        ));
    }
    let stopped = if old.provisioning.is_enabled && !new.provisioning.is_enabled {
        Some("Devices")
    } else {
        (old.provisioning.id_scope != new.provisioning.id_scope)
            .then_some("Devices with the old ID scope")
    };
    if let Some(stopped) = stopped {
        let registered = rest.provisioning().await?.registrations;
        let devices = count(registered, "registered device");
        sentences.push(format!("{stopped} can no longer register: {devices}."));
    }
    Ok(join(sentences))
}

pub(crate) async fn renew_storage_key(rest: &RestClient) -> Effect {
    let configurations = rest.configurations().await?;
    let with_url = configurations
        .iter()
        .filter(|configuration| json!(configuration.content).to_string().contains("sig="));
    Ok(Some(format!(
        "This ends the connection string of the storage and all its signed URLs. Such a URL is in {}.",
        count(with_url.count() as u64, "configuration")
    )))
}

pub(crate) async fn delete_container(container: &mut BlobContainer, name: &str) -> Effect {
    let mut blobs = 0;
    let mut marker = String::new();
    for _ in 0..PAGES_MAX {
        let (entries, next) = container.list("", &marker).await?;
        blobs += entries.len() as u64;
        marker = next;
        if marker.is_empty() {
            break;
        }
    }
    let more = if marker.is_empty() { "" } else { "at least " };
    Ok((blobs > 0)
        .then(|| format!("This deletes the container {name} with {more}{}.", count(blobs, "blob"))))
}

pub(crate) async fn delete_blob(container: &mut BlobContainer, name: &str) -> Effect {
    let (entries, _) = container.list(name, "").await?;
    let bytes = entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.bytes);
    Ok(bytes.map(|bytes| format!("This deletes the blob {name} with {}.", count(bytes, "byte"))))
}

pub(crate) async fn unlink(rest: &RestClient, host: &str) -> Effect {
    let is_linked =
        rest.linked_hubs().await?.iter().any(|linked| linked.host_name.eq_ignore_ascii_case(host));
    if !is_linked {
        return Ok(None);
    }
    let devices = count_registered(rest, None, |registration| {
        registration.assigned_hub.as_ref().is_some_and(|hub| hub.eq_ignore_ascii_case(host))
    });
    Ok(Some(format!(
        "{host} has {} from this hub. They keep their identity there. Enrollments that permit only {host} can then register no device.",
        devices.await?
    )))
}
