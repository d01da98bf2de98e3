//! `ironhub message list|trace|watch|chart`: finds the messages of devices, and explains where they went.

mod chart;

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use ironhub_api::replies::inspection::{
    ActivityEvent, DeliveryState, MessagePreview, TracedDestination,
};
use ironhub_api::replies::status::HealthStatus;
use ironhub_client::{MessageFilter, RestClient};
use ironhub_domain::event::MessageKey;
use ironhub_domain::routing::{ExplainedPart, ExplainedRoute};
use ironhub_domain::time::UnixMs;
use serde_json::json;

use super::connection::ConnectionArgs;
use super::output::{escape, escape_optional, join_ids, print_fields, print_json, println, text};
use super::{CommandError, hint, table};

/// Pause between two requests for the activity of a device.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
List the last messages of a device, and ask where one of them went, by its key or its message id:
  ironhub message list --device dev1
  ironhub message trace dev1 m-17

Search an event log, and draw the numbers that a device has sent:
  ironhub message list --log events --contains overheat
  ironhub message chart dev1

Show everything between a device and the hub: telemetry, twin changes, methods and cloud-to-device messages:
  ironhub message watch dev1

The hub forgets a message that no endpoint stores any longer, unless its device was watched in the last ten minutes.
`ironhub events` reads all messages of an event log without gaps.";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum MessageCommand {
    /// List and search the stored messages, the newest first
    #[command(after_help = EXAMPLES)]
    List(ListArgs),
    /// Show why a message was delivered, or not
    #[command(after_help = EXAMPLES)]
    Trace(TraceArgs),
    /// Show everything between a device and the hub as it happens
    #[command(after_help = EXAMPLES)]
    Watch(WatchArgs),
    /// Draw the numbers in the newest messages of a device
    #[command(after_help = EXAMPLES)]
    Chart(chart::ChartArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Only the messages of this device and its modules
    #[arg(long, value_name = "ID")]
    pub device: Option<String>,
    /// Only messages with this message id
    #[arg(long, value_name = "ID")]
    pub message_id: Option<String>,
    /// Only messages in this event log, or waiting for this endpoint [default: all endpoints]
    #[arg(long, value_name = "NAME")]
    pub log: Option<String>,
    /// Only messages with this text in their body, their device id or a property
    #[arg(long, value_name = "TEXT")]
    pub contains: Option<String>,
    /// Only messages before this time, in ISO 8601 format
    #[arg(long, value_name = "TIME")]
    pub before: Option<String>,
    /// Maximum number of messages
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub limit: usize,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct TraceArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub device: String,
    /// Key from `ironhub message list`, or message id
    #[arg(value_name = "MESSAGE")]
    pub message: String,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct WatchArgs {
    /// Device id
    #[arg(value_name = "ID")]
    pub device: String,
    /// Print one line of JSON for each entry
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub async fn run(command: &MessageCommand) -> Result<(), CommandError> {
    match command {
        MessageCommand::List(args) => print_list(args).await,
        MessageCommand::Trace(args) => trace(args).await,
        MessageCommand::Watch(args) => watch(args).await,
        MessageCommand::Chart(args) => chart::run(args).await,
    }
}

pub(crate) async fn find(
    rest: &RestClient,
    filter: MessageFilter<'_>,
    mut before: Option<String>,
    limit: usize,
) -> Result<Vec<MessagePreview>, CommandError> {
    let progress = ProgressBar::new_spinner().with_finish(indicatif::ProgressFinish::AndClear);
    let mut messages = Vec::new();
    loop {
        let page = rest.find_messages(filter, before.as_deref()).await?;
        messages.extend(page.messages);
        before = page.before.map(UnixMs::iso8601);
        match &before {
            Some(time) if messages.len() < limit => {
                progress.set_message(format!("searching before {time}"))
            }
            _ => break,
        }
    }
    messages.truncate(limit);
    Ok(messages)
}

async fn print_list(args: &ListArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let filter = MessageFilter {
        device: args.device.as_deref(),
        message_id: args.message_id.as_deref(),
        log: args.log.as_deref(),
        text: args.contains.as_deref(),
        dead_letters_of: None,
    };
    let messages = find(&rest, filter, args.before.clone(), args.limit).await?;
    if args.json {
        return print_json(&messages);
    }
    let rows = messages.iter().map(|message| {
        let MessagePreview { time, device_id, key, message_id, .. } = message;
        vec![
            time.iso8601(),
            device_id.clone(),
            key.clone(),
            escape_optional(message_id),
            escape(message.body()),
        ]
    });
    table::print(&["TIME", "DEVICE", "KEY", "MESSAGE ID", "BODY"], rows)
}

async fn trace(args: &TraceArgs) -> Result<(), CommandError> {
    let TraceArgs { device, message, .. } = args;
    let rest = args.connection.rest()?;
    // A message id such as 12-3 is no key.
    let is_key = MessageKey::parse(message).is_some_and(|key| key.to_string() == *message);
    let key = if is_key {
        message.clone()
    } else {
        let filter = MessageFilter {
            device: Some(device),
            message_id: Some(message),
            ..MessageFilter::default()
        };
        let found = find(&rest, filter, None, 1).await?;
        let why = format!(
            "no endpoint has a message {message:?} of {device}: it was refused, matched no route, was delivered long ago, or has \
             expired. `ironhub device log {device}` shows refused messages and those without a route"
        );
        found.first().ok_or(CommandError::Refused(why))?.key.clone()
    };
    let trace = rest.trace_message(device, &key).await?;
    if args.json {
        return print_json(&trace);
    }
    let message = trace.message.unwrap_or_default();
    print_fields(&[
        ("Received", trace.time.iso8601()),
        ("Refused", escape_optional(&trace.error)),
        ("Message id", escape_optional(&message.message_id)),
        ("Body", escape(message.body())),
    ])?;
    let routes = trace.routes.iter().map(|ExplainedRoute { route, matches, parts }| {
        let result = match (matches, route.is_enabled) {
            (true, _) => "matches",
            (false, true) => "does not match",
            (false, false) => "disabled",
        };
        vec![route.name.clone(), result.into(), escape(&route.condition), describe_values(parts)]
    });
    println("")?;
    table::print(&["ROUTE", "RESULT", "CONDITION", "VALUES"], routes)?;
    let destinations =
        trace.destinations.into_iter().map(|TracedDestination { name, state, .. }| {
            vec![name, text(&json!(state)["state"]), escape(&describe_state(state))]
        });
    println("")?;
    table::print(&["DESTINATION", "STATE", "DETAILS"], destinations)
}

fn describe_state(state: DeliveryState) -> String {
    match state {
        DeliveryState::Stored { consumer_groups } => {
            join_ids(consumer_groups.iter().map(|(group, state)| format!("{group}: {state}")), ", ")
        }
        DeliveryState::Waiting { health, .. }
            if health.health_status == HealthStatus::Unhealthy =>
        {
            health.last_known_error.unwrap_or_default()
        }
        DeliveryState::Delivered { detail, .. }
        | DeliveryState::DeadLettered { detail, .. }
        | DeliveryState::Dropped { detail, .. } => detail,
        DeliveryState::Waiting { .. } | DeliveryState::Missing | DeliveryState::Ended => {
            String::new()
        }
    }
}

/// The values that a condition has read.
fn describe_values(parts: &[ExplainedPart]) -> String {
    let values = parts.iter().flat_map(|part| &part.outcome).flat_map(|outcome| &outcome.values);
    let values = values
        .map(|(path, value)| format!("{path} is {}", value.as_deref().unwrap_or("undefined")));
    escape(&join_ids(values, ", "))
}

async fn watch(args: &WatchArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut after = None;
    loop {
        let activity = rest.device_activity(&args.device, after.as_deref()).await?;
        if after.is_none() {
            hint("Watching; end with Ctrl-C.");
        } else if activity.has_gap {
            eprintln!("another node has taken over the device; entries may be missing");
        } else if activity.omitted != 0 {
            eprintln!("{} entries are omitted", activity.omitted);
        }
        for entry in &activity.entries {
            let (time, kind, text, body) = match &entry.event {
                ActivityEvent::Telemetry { message, .. } => {
                    (message.time, &message.kind, "", message.body())
                }
                ActivityEvent::Note { time, kind, text, body, .. } => {
                    (*time, kind, &**text, &*body.text)
                }
            };
            let line = [&time.iso8601(), kind, text, body].map(escape).join("\t");
            println(&if args.json { json!(entry).to_string() } else { line })?;
        }
        after = Some(activity.next);
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}
