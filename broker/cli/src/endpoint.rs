//! `ironhub endpoint list|show|create|delete`: manages endpoints for message routes. [`repair`] has the other commands.

mod postgres;
mod repair;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use ironhub_api::replies::status::{HealthReport, HealthStatus};
use ironhub_client::RoutingList;
use ironhub_domain::routing::{ContainerLocation, EndpointKind};
use serde::Serialize;
use serde_json::{Value, json};

use super::configuration::parse_pair;
use super::confirmation::{Confirmation, hub};
use super::connection::ConnectionArgs;
use super::duration::parse_seconds;
use super::output::{escape, label, note_missing_nodes, print_json, println};
use super::resource::{ListArgs, Listing, check_replacement, report_deletion};
use super::{CommandError, hint};

const EXAMPLES: &str = "\
Create an event log, a webhook and a storage endpoint:
  ironhub endpoint create event-log alarms
  ironhub endpoint create webhook notify --url https://example.test/iot
  ironhub endpoint create storage archive --container archive

Write all telemetry to a new PostgreSQL table:
  ironhub endpoint create postgres db --url postgres://iot:PASSWORD@db.example.test/iot --table telemetry --create-table --route

Repair a failing webhook without losing its messages:
  ironhub endpoint status notify
  ironhub endpoint test notify --url https://example.test/iot/v2
  ironhub endpoint update notify --url https://example.test/iot/v2

Read its dead letters, and send them again:
  ironhub endpoint dead-letters notify
  ironhub endpoint redeliver notify

Or give them up:
  ironhub endpoint discard notify

Create a route to an endpoint: ironhub route create --help";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum EndpointCommand {
    /// List endpoints and their delivery status
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show an endpoint and its delivery status as JSON
    #[command(after_help = SHOW_EXAMPLES)]
    Show(NamedArgs),
    /// Create an endpoint
    #[command(subcommand, after_help = EXAMPLES)]
    Create(Kind),
    #[command(flatten)]
    Repair(repair::RepairCommand),
    /// Delete an endpoint and its undelivered messages
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        #[command(flatten)]
        args: NamedArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

const LIST_EXAMPLES: &str = "\
Print a table or JSON. In a pipe, columns are separated by tabs and there is no heading:
  ironhub endpoint list
  ironhub endpoint list --json
  ironhub endpoint list | cut -f1";

const SHOW_EXAMPLES: &str = "\
Show the last delivery error:
  ironhub endpoint show notify | jq -r .health.lastKnownError";

const DELETE_EXAMPLES: &str = "\
First delete all routes to the endpoint:
  ironhub route delete alarms
  ironhub endpoint delete alarms

The command succeeds if the endpoint does not exist, so scripts can repeat it.";

const LOG_EXAMPLES: &str = "\
Read it like the built-in endpoint, with its name as EntityPath in the connection string:
  ironhub endpoint create event-log alarms";

const WEBHOOK_EXAMPLES: &str = "\
Generate a secret, with which the server verifies the requests (Standard Webhooks):
  SECRET=$(ironhub endpoint create webhook notify --url https://example.test/iot)

Authenticate with a token:
  ironhub endpoint create webhook notify --url https://example.test/iot --header \"Authorization=Bearer $TOKEN\"

Send dead letters to an event log that a back end can read:
  ironhub endpoint create event-log dead
  ironhub endpoint create webhook notify --url https://example.test/iot --dead-letters dead";

const STORAGE_EXAMPLES: &str = "\
Use a container in the hub's own storage, or an external container with a SAS URL:
  ironhub endpoint create storage archive --container archive
  ironhub endpoint create storage cloud --container-uri 'https://account.blob.example/c?sv=…&sig=…'

Write an Avro file every minute:
  ironhub endpoint create storage archive --container archive --batch-interval 1m --encoding avro";

#[derive(Clone, Debug, Args)]
pub struct NamedArgs {
    /// Endpoint name
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Types of endpoints.
#[derive(Clone, Debug, Subcommand)]
pub enum Kind {
    /// Event log of the hub
    #[command(after_help = LOG_EXAMPLES)]
    EventLog(EndpointOptions),
    /// Webhook: a server that receives messages over HTTP
    #[command(after_help = WEBHOOK_EXAMPLES)]
    Webhook(WebhookArgs),
    /// Blobs in a storage container
    #[command(after_help = STORAGE_EXAMPLES)]
    Storage(StorageArgs),
    /// Rows in a PostgreSQL table
    #[command(after_help = postgres::EXAMPLES)]
    Postgres(postgres::PostgresArgs),
}

/// Options of all new endpoints.
#[derive(Clone, Debug, Args)]
pub struct EndpointOptions {
    /// Endpoint name: letters, digits, - . _
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// Replace an endpoint with this name, also its secret
    #[arg(long)]
    pub replace: bool,
    /// Print the endpoint as JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct WebhookArgs {
    /// Options of all new endpoints.
    #[command(flatten)]
    pub new: EndpointOptions,
    /// URL of the server: https:// or http://
    #[arg(long, value_name = "URL")]
    pub url: String,
    /// Secret that signs the requests, 16 to 256 bytes [default: generated and printed]
    #[arg(long, value_name = "TEXT")]
    pub secret: Option<String>,
    #[command(flatten)]
    pub settings: WebhookSettings,
}

/// The options that new and existing webhooks share.
#[derive(Clone, Debug, Args)]
pub struct WebhookSettings {
    /// Header of each request, such as "Authorization=Bearer TOKEN"; its value is never shown; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub headers: Vec<(String, String)>,
    /// Timeout of a request [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub timeout: Option<u64>,
    /// Maximum number of delivery attempts; 0 retries without a limit [default: 0]
    #[arg(long, value_name = "N")]
    pub attempts: Option<u64>,
    /// Delay before the first retry; doubled for each further retry [default: 1s]
    #[arg(long, alias = "pause", value_name = "DURATION", value_parser = parse_seconds)]
    pub retry_delay: Option<u64>,
    /// Maximum delay between retries [default: 3m]
    #[arg(long, alias = "pause-max", value_name = "DURATION", value_parser = parse_seconds)]
    pub max_retry_delay: Option<u64>,
    /// Endpoint for undeliverable messages [default: a webhook keeps them itself, PostgreSQL uses ENDPOINT-dead-letters]
    #[arg(long, value_name = "NAME")]
    pub dead_letters: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct StorageArgs {
    /// Options of all new endpoints.
    #[command(flatten)]
    pub new: EndpointOptions,
    /// Container in the hub's own storage; created if necessary
    #[arg(long, value_name = "NAME", required_unless_present = "container_uri")]
    pub container: Option<String>,
    /// URL of a container with a SAS
    #[arg(long, value_name = "URL", conflicts_with = "container")]
    pub container_uri: Option<String>,
    /// File format of the blobs
    #[arg(long, value_enum, default_value = "json")]
    pub encoding: Encoding,
    /// Time for which messages are collected for a blob [default: 5m]
    #[arg(long, alias = "batch-seconds", value_name = "DURATION", value_parser = parse_seconds)]
    pub batch_interval: Option<u64>,
    /// Maximum size of a blob, in bytes [default: 10485760]
    #[arg(long, value_name = "BYTES")]
    pub batch_bytes: Option<u64>,
    /// Format of blob names [default: {iothub}/{partition}/{YYYY}/{MM}/{DD}/{HH}/{mm}]
    #[arg(long, value_name = "FORMAT")]
    pub name_format: Option<String>,
}

/// File format of the blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
pub enum Encoding {
    /// A JSON object on each line
    #[serde(rename = "JSON")]
    Json,
    /// An Avro container file
    Avro,
}

/// An endpoint of any type in the list.
#[derive(Serialize)]
struct ListedEndpoint {
    name: String,
    #[serde(rename = "type")]
    kind: &'static str,
    #[serde(flatten)]
    settings: Value,
    #[serde(skip)]
    destination: String,
    health: HealthReport,
}

const LISTING: Listing<ListedEndpoint> = Listing {
    heading: &[
        "NAME",
        "TYPE",
        "HEALTH",
        "WAITING",
        "DEAD LETTERS",
        "DROPPED",
        "DESTINATION",
        "LAST ERROR",
    ],
    row,
    empty_hint: Some(
        "There is only the built-in endpoint, events. Add one: ironhub endpoint create --help",
    ),
};

pub async fn run(command: &EndpointCommand) -> Result<(), CommandError> {
    match command {
        EndpointCommand::List(args) => list(args).await,
        EndpointCommand::Show(args) => show(args).await,
        EndpointCommand::Create(kind) => create(kind).await,
        EndpointCommand::Repair(command) => repair::run(command).await,
        EndpointCommand::Delete { args, confirmation } => {
            let rest = args.connection.rest()?;
            confirmation.ask(hub::delete_endpoint(&rest, &args.name)).await?;
            let existed = rest.delete_routing_part(RoutingList::Endpoints, &args.name).await?;
            report_deletion(&args.name, existed);
            Ok(())
        }
    }
}

async fn list(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let lists = rest.routing().await?.endpoints;
    let logs =
        lists.event_hubs.into_iter().map(|log| (log.name, "event-log", json!({}), String::new()));
    let webhooks = lists.webhooks.into_iter();
    let webhooks =
        webhooks.map(|hook| (hook.name, "webhook", json!(hook.settings), hook.settings.url));
    let containers = lists.storage_containers.into_iter().map(|storage| {
        let settings = json!(storage.settings);
        let (ContainerLocation::Own(place) | ContainerLocation::Uri(place)) =
            storage.settings.container;
        (storage.name, "storage", settings, place)
    });
    let tables = lists.postgres_tables.into_iter().map(|table| {
        let place = format!("{} in {}", table.settings.table, table.settings.url);
        (table.name, "postgres", json!(table.settings), place)
    });
    let mut endpoints = Vec::new();
    for (name, kind, settings, destination) in logs.chain(webhooks).chain(containers).chain(tables)
    {
        let health = rest.endpoint_health(&name).await?;
        endpoints.push(ListedEndpoint { name, kind, settings, destination, health });
    }
    let missing = endpoints.iter().map(|endpoint| &endpoint.health.missing_nodes);
    note_missing_nodes(missing.max_by_key(|nodes| nodes.len()).map_or(&[], Vec::as_slice));
    LISTING.print(&endpoints, args.json)
}

fn row(ListedEndpoint { name, kind, destination, health, .. }: &ListedEndpoint) -> Vec<String> {
    let mut row = vec![name.clone(), (*kind).into(), describe_health(health)];
    row.extend(
        [
            health.backlog,
            health.waiting_dead_letters.unwrap_or(health.dead_lettered),
            health.dropped,
        ]
        .map(|count| count.to_string()),
    );
    row.push(destination.clone());
    if health.health_status != HealthStatus::Healthy {
        row.extend(health.last_known_error.as_deref().map(escape));
    }
    row
}

fn describe_health(health: &HealthReport) -> String {
    if health.is_paused { "paused".into() } else { label(health.health_status) }
}

async fn show(args: &NamedArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut endpoint = json!(rest.endpoint(&args.name).await?);
    endpoint["health"] = json!(rest.endpoint_health(&args.name).await?);
    print_json(&endpoint)
}

async fn create(kind: &Kind) -> Result<(), CommandError> {
    let (new, body, secret) = match kind {
        Kind::EventLog(new) => (new, json!({ "type": "eventHub" }), None),
        Kind::Webhook(args) => {
            let generated = args.secret.is_none().then(new_secret);
            (&args.new, webhook(args, generated.as_deref()), generated)
        }
        Kind::Storage(args) => (&args.new, storage(args), None),
        Kind::Postgres(args) => (&args.new, args.to_json()?, None),
    };
    let rest = new.connection.rest()?;
    let before = rest.endpoint(&new.name).await;
    let changes_type = before.as_ref().is_ok_and(|before| match before.kind {
        EndpointKind::EventLog => !matches!(kind, Kind::EventLog(_)),
        EndpointKind::Webhook(_) => !matches!(kind, Kind::Webhook(_)),
        EndpointKind::Storage(_) => !matches!(kind, Kind::Storage(_)),
        EndpointKind::Postgres(_) => !matches!(kind, Kind::Postgres(_)),
    });
    let existed = check_replacement(&new.name, before, new.replace)?;
    if changes_type {
        new.confirmation.ask(hub::change_endpoint_type(&rest, &new.name)).await?;
    } else if let Kind::Webhook(args) = kind {
        let headers: Vec<&str> =
            args.settings.headers.iter().map(|(name, _)| name.as_str()).collect();
        let effect = hub::replace_webhook(
            &rest,
            &new.name,
            args.secret.is_some(),
            &headers,
            args.settings.dead_letters.is_some(),
        );
        new.confirmation.ask(effect).await?;
    }
    let mut endpoint = rest.put_endpoint(&new.name, &body).await?;
    if existed {
        let also = if secret.is_some() { " and its secret" } else { "" };
        eprintln!("replaced the existing endpoint {}{also}", new.name);
    }
    if !new.json {
        eprintln!("saved {}", new.name);
    }
    if let Kind::Postgres(args) = kind {
        args.set_up(&rest, &endpoint).await?;
    }
    if new.json {
        if let (Some(secret), EndpointKind::Webhook(webhook)) = (secret, &mut endpoint.kind) {
            webhook.secret = secret;
        }
        return print_json(&endpoint);
    }
    if let Some(secret) = secret {
        println(&secret)?;
    }
    if !existed && !matches!(kind, Kind::Postgres(args) if args.route) {
        hint(&format!("Create a route to it: ironhub route create NAME --endpoint {}", new.name));
    }
    Ok(())
}

fn new_secret() -> String {
    format!("whsec_{}", BASE64_STANDARD.encode(rand::random::<[u8; 32]>()))
}

/// Returns the request body of a webhook. The hub chooses the default for each value that is `None`.
fn webhook(args: &WebhookArgs, generated_secret: Option<&str>) -> Value {
    let mut body = args.settings.to_json();
    body["type"] = "webhook".into();
    body["url"] = args.url.as_str().into();
    body["secret"] = args.secret.as_deref().or(generated_secret).into();
    body
}

impl WebhookSettings {
    /// Options that are not given are null.
    fn to_json(&self) -> Value {
        json!({
            "headers": (!self.headers.is_empty()).then(|| Value::from_iter(self.headers.clone())),
            "timeoutInSeconds": self.timeout,
            "maxDeliveryCount": self.attempts.filter(|attempts| *attempts > 0),
            "retryDelayInSeconds": self.retry_delay,
            "maxRetryDelayInSeconds": self.max_retry_delay,
            "deadLetterEndpointName": self.dead_letters,
        })
    }
}

fn storage(args: &StorageArgs) -> Value {
    json!({
        "type": "storageContainer",
        "containerName": args.container,
        "containerUri": args.container_uri,
        "encoding": args.encoding,
        "batchFrequencyInSeconds": args.batch_interval,
        "maxChunkSizeInBytes": args.batch_bytes,
        "fileNameFormat": args.name_format,
    })
}
