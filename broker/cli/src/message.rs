//! `ironhub message list|trace|watch`: finds the messages of devices, and explains where they went.

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use ironhub_client::RestClient;
use ironhub_domain::event::MessageKey;
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::{escape, list, print_fields, print_json, println, text};
use super::{CommandError, hint, table};

/// Pause between two requests for the activity of a device.
const WATCH_PAUSE: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
List the last messages of a device, and ask where one of them went, by its key or its message id:
  ironhub message list --device dev1
  ironhub message trace dev1 m-17

Show everything between a device and the hub: telemetry, twin changes, methods and cloud-to-device messages:
  ironhub message watch dev1

The hub forgets a message that no endpoint stores any longer, unless its device was watched in the last ten minutes.
`ironhub events` reads all messages of an event log without gaps.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct MessageArgs {
    #[command(subcommand)]
    pub command: MessageCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum MessageCommand {
    /// List the newest messages in all endpoints
    #[command(after_help = EXAMPLES)]
    List(ListArgs),
    /// Show why a message was delivered, or not
    #[command(after_help = EXAMPLES)]
    Trace(TraceArgs),
    /// Show everything between a device and the hub as it happens
    #[command(after_help = EXAMPLES)]
    Watch(WatchArgs),
}

#[derive(Clone, Debug, Args)]
pub struct ListArgs {
    /// Only the messages of this device and its modules
    #[arg(long, value_name = "ID")]
    pub device: Option<String>,
    /// Only messages with this message id
    #[arg(long, value_name = "ID")]
    pub message_id: Option<String>,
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

pub async fn run(args: &MessageArgs) -> Result<(), CommandError> {
    match &args.command {
        MessageCommand::List(args) => print_list(args).await,
        MessageCommand::Trace(args) => trace(args).await,
        MessageCommand::Watch(args) => watch(args).await,
    }
}

async fn find(
    rest: &RestClient,
    device: Option<&str>,
    message_id: Option<&str>,
    limit: usize,
) -> Result<Vec<Value>, CommandError> {
    let progress = ProgressBar::new_spinner().with_finish(indicatif::ProgressFinish::AndClear);
    let mut messages = Vec::new();
    let mut before = None;
    loop {
        let page = rest.find_messages(device, message_id, before.as_deref()).await?;
        messages.extend_from_slice(list(&page, "messages"));
        before = page["before"].as_str().map(str::to_owned);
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
    let messages =
        find(&rest, args.device.as_deref(), args.message_id.as_deref(), args.limit).await?;
    if args.json {
        return print_json(&messages);
    }
    let rows = messages
        .iter()
        .map(|message| fields(message, ["time", "deviceId", "key", "messageId", "body"]).to_vec());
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
        let found = find(&rest, Some(device), Some(message), 1).await?;
        let why = format!(
            "no endpoint has a message {message:?} of {device}: it was refused, matched no route, was delivered long ago, or has \
             expired. `ironhub device log {device}` shows refused messages and those without a route"
        );
        text(&found.first().ok_or(CommandError::Refused(why))?["key"])
    };
    let trace = rest.trace_message(device, &key).await?;
    if args.json {
        return print_json(&trace);
    }
    let [time, error] = fields(&trace, ["time", "error"]);
    let [id, body] = fields(&trace["message"], ["messageId", "body"]);
    print_fields(&[("Received", time), ("Refused", error), ("Message id", id), ("Body", body)])?;
    let routes = list(&trace, "routes").iter().map(|route| {
        let [name, condition] = fields(route, ["name", "condition"]);
        let result = match (route["matches"] == true, route["isEnabled"] == true) {
            (true, _) => "matches",
            (false, true) => "does not match",
            (false, false) => "disabled",
        };
        vec![name, result.into(), condition, describe_values(route)]
    });
    println("")?;
    table::print(&["ROUTE", "RESULT", "CONDITION", "VALUES"], routes)?;
    let destinations = list(&trace, "destinations").iter().map(|destination| {
        let [name, state, detail] = fields(destination, ["name", "state", "detail"]);
        let groups = destination["consumerGroups"].as_object().into_iter().flatten();
        let groups: Vec<_> =
            groups.map(|(group, state)| format!("{group}: {}", text(state))).collect();
        let is_failing = destination["health"]["healthStatus"] == "unhealthy";
        let [error] =
            fields(&destination["health"], [if is_failing { "lastKnownError" } else { "" }]);
        vec![name, state, detail + &groups.join(", ") + &error]
    });
    println("")?;
    table::print(&["DESTINATION", "STATE", "DETAILS"], destinations)
}

/// The values that a condition has read.
fn describe_values(route: &Value) -> String {
    let values =
        list(route, "parts").iter().filter_map(|part| part["values"].as_object()).flatten();
    let values: Vec<_> = values
        .map(|(path, value)| format!("{path} is {}", value.as_str().unwrap_or("undefined")))
        .collect();
    escape(&values.join(", "))
}

async fn watch(args: &WatchArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut after = None;
    loop {
        let activity = rest.device_activity(&args.device, after.as_deref()).await?;
        if after.is_none() {
            hint("Watching; end with Ctrl-C.");
        } else if activity["hasGap"] == true {
            eprintln!("another node has taken over the device; entries may be missing");
        } else if activity["omitted"] != 0 {
            eprintln!("{} entries are omitted", activity["omitted"]);
        }
        for entry in list(&activity, "entries") {
            let line = fields(entry, ["time", "kind", "text", "body"]).join("\t");
            println(&if args.json { entry.to_string() } else { line })?;
        }
        after = Some(text(&activity["next"]));
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// Texts of a JSON object, safe for a terminal.
pub(crate) fn fields<const N: usize>(json: &Value, names: [&str; N]) -> [String; N] {
    names.map(|name| escape(&text(&json[name])))
}
