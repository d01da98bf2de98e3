//! `ironhub device log`, and the lines about connections and problems in `ironhub device show`.

use std::collections::HashSet;
use std::io::IsTerminal;
use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ironhub_client::{ClientError, RestClient};
use serde_json::Value;

use super::connection::ConnectionArgs;
use super::output::{escape, paint, print_fields, print_json, println, text};
use super::sessions::{address, identity};
use super::{CommandError, colored_stdout, hint};

/// Time between two requests of `--follow`.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of entries that the hub returns.
const TOP_MAX: u16 = 1000;
/// Number of problems in `device show`.
const PROBLEMS_SHOWN: usize = 5;

pub(crate) const EXAMPLES: &str = "\
Show why a device cannot connect, or why its messages are refused:
  ironhub device log dev1
  ironhub device log dev1 --follow

Find unknown devices and failed TLS handshakes by their address, or among the problems of all clients:
  ironhub device log --address 192.0.2.7
  ironhub device log

Print the causes for a program (docs/start/troubleshooting.md lists them):
  ironhub device log dev1 --json | jq -r '.[].cause'

In a pipe, the columns are: time, device, address, protocol, event, cause, count, message, fix.
Each node keeps its entries in memory, until it stops or needs the room.";

#[derive(Clone, Debug, Args)]
pub struct LogArgs {
    /// Device id; also shows its modules [default: the problems of all clients]
    #[arg(value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Show the entries of this IP address, also those of unknown devices
    #[arg(long, value_name = "IP", conflicts_with = "id")]
    pub address: Option<IpAddr>,
    /// Keep printing new entries until Ctrl-C
    #[arg(long, short)]
    pub follow: bool,
    /// Number of the newest entries to show, 1 to 1000
    #[arg(long, alias = "top", value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=i64::from(TOP_MAX)))]
    pub limit: u16,
    /// Print a JSON array; with --follow, one JSON object per line
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn run(args: &LogArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    if args.follow {
        return follow(args, &rest).await;
    }
    let log = read(args, &rest, args.limit).await?;
    let entries = list(&log, "entries");
    if args.json {
        print_json(&entries.into())?;
    } else {
        entries.iter().try_for_each(print_entry)?;
    }
    if entries.is_empty() {
        explain_empty(args, &rest).await;
    }
    list(&log, "unidentified").iter().for_each(note_unidentified);
    note_missing_nodes(&log);
    Ok(())
}

async fn read(args: &LogArgs, rest: &RestClient, top: u16) -> Result<Value, ClientError> {
    match &args.id {
        Some(id) => rest.device_log(id, top).await,
        None => rest.client_log(args.address, top).await,
    }
}

async fn explain_empty(args: &LogArgs, rest: &RestClient) {
    let Some(id) = &args.id else { return hint("No entries.") };
    if rest.device(id).await.is_err_and(|error| error.is_device_not_found()) {
        eprintln!("{id} is not registered, and no client has used this id recently");
    } else {
        hint(&format!("No recent entries for {id}. Show those of all clients: ironhub device log"));
    }
}

/// Prints each entry when it is new or its count has grown. Continues while the hub restarts or changes its leader.
async fn follow(args: &LogArgs, rest: &RestClient) -> Result<(), CommandError> {
    let mut log = read(args, rest, TOP_MAX).await?;
    note_missing_nodes(&log);
    hint("Waiting for new entries. Press Ctrl-C to stop.");
    let older = list(&log, "entries").iter().rev().skip(args.limit.into());
    let mut known: HashSet<String> = older.map(Value::to_string).collect();
    // While a node is missing, entries that were too old for a full response take the place of its entries.
    let mut oldest = String::new();
    let mut noted = String::new();
    loop {
        let entries = list(&log, "entries");
        let recent = entries.iter().filter(|it| text(&it["time"]) >= oldest);
        for entry in recent.filter(|it| !known.contains(&it.to_string())) {
            if args.json { println(&entry.to_string()) } else { print_entry(entry) }?;
        }
        if entries.len() == usize::from(TOP_MAX) {
            oldest = oldest.max(text(&entries[0]["time"]));
        }
        let unidentified = list(&log, "unidentified");
        unidentified.iter().filter(|it| text(&it["time"]) > noted).for_each(note_unidentified);
        noted = unidentified.iter().map(|it| text(&it["time"])).fold(noted, String::max);
        // The entries of a missing node may return.
        if list(&log, "missingNodes").is_empty() || known.len() > 10 * usize::from(TOP_MAX) {
            known.clear();
        }
        known.extend(entries.iter().map(Value::to_string));
        log = read_again(args, rest).await?;
    }
}

async fn read_again(args: &LogArgs, rest: &RestClient) -> Result<Value, ClientError> {
    let mut has_failed = false;
    loop {
        tokio::time::sleep(FOLLOW_EVERY).await;
        match read(args, rest, TOP_MAX).await {
            Err(error @ ClientError::Refused { status: 401 | 403, .. }) => return Err(error),
            Err(_) if has_failed => {}
            Err(error) => eprintln!("retrying after an error: {error}"),
            Ok(log) => return Ok(log),
        }
        has_failed = true;
    }
}

/// A list in a response.
pub(crate) fn list<'a>(response: &'a Value, name: &str) -> &'a [Value] {
    response[name].as_array().map_or(&[], Vec::as_slice)
}

fn print_entry(entry: &Value) -> Result<(), CommandError> {
    let cells = [text(&entry["time"]), identity(entry), address(entry), text(&entry["protocol"])];
    let mut cells =
        cells.map(|cell| if cell.is_empty() { "-".into() } else { escape(&cell) }).to_vec();
    let [event, cause, message, fix] =
        ["event", "cause", "message", "fix"].map(|name| escape(&text(&entry[name])));
    if !std::io::stdout().is_terminal() {
        cells.extend([event, cause, entry["count"].to_string(), message, fix]);
        return println(&cells.join("\t"));
    }
    let color = if fix.is_empty() { "32" } else { "1;31" };
    let event = paint(colored_stdout(), color, &event.replace('_', " "));
    println(&format!("{}  {event}{}", cells.join("  "), repeats(entry)))?;
    if entry["cause"] != entry["event"] {
        println(&format!("    {message} [{cause}]"))?;
    }
    if !fix.is_empty() {
        println(&format!("    Fix: {fix}"))?;
    }
    Ok(())
}

fn repeats(entry: &Value) -> String {
    match entry["count"].as_u64() {
        Some(count @ 2..) => {
            format!(", {count} times since {}", escape(&text(&entry["firstTime"])))
        }
        _ => String::new(),
    }
}

/// One line for a problem.
fn summarize(entry: &Value) -> String {
    let [time, message, cause] = ["time", "message", "cause"].map(|name| text(&entry[name]));
    let module = entry["moduleId"].as_str().map(|id| format!(" module {id}")).unwrap_or_default();
    let from = entry["address"].as_str().map(|it| format!(" from {it}")).unwrap_or_default();
    escape(&format!("{time}{module}{from}: {message} [{cause}]{}", repeats(entry)))
}

fn note_unidentified(entry: &Value) {
    eprintln!("A client failed before it sent its id, and may be this device:");
    eprintln!("    {}", summarize(entry));
    if let Some(fix) = entry["fix"].as_str() {
        eprintln!("    Fix: {}", escape(fix));
    }
}

/// Says which nodes are not part of a response.
pub(crate) fn note_missing_nodes(response: &Value) {
    for missing in list(response, "missingNodes") {
        eprintln!("node {} did not answer: {}", missing["node"], escape(&text(&missing["reason"])));
    }
}

/// The connections and the newest problems of a device.
pub(crate) struct Diagnosis {
    connections: Vec<Value>,
    problems: Vec<Value>,
    unidentified: Option<Value>,
}

impl Diagnosis {
    /// Omits what the hub does not return, so that `device show` also works with older hubs.
    pub(crate) async fn read(rest: &RestClient, id: &str) -> Self {
        let (connections, log) =
            tokio::join!(rest.connections(Some(id)), rest.device_log(id, TOP_MAX));
        let log = log.unwrap_or_default();
        let problems = list(&log, "entries").iter().filter(|entry| entry["problem"] == true);
        let mut problems: Vec<Value> = problems.cloned().collect();
        problems.drain(..problems.len().saturating_sub(PROBLEMS_SHOWN));
        let unidentified = list(&log, "unidentified").last().cloned();
        Self { connections: connections.unwrap_or_default(), problems, unidentified }
    }

    /// Adds the lists that are not empty to the JSON of the device.
    pub(crate) fn add_to(self, mut device: Value) -> Value {
        for (name, items) in [("connections", self.connections), ("problems", self.problems)] {
            if let Some(members) = device.as_object_mut().filter(|_| !items.is_empty()) {
                members.insert(name.into(), items.into());
            }
        }
        device
    }

    /// Prints lines in the layout of `device show`.
    pub(crate) fn print(&self) -> Result<(), CommandError> {
        for connection in &self.connections {
            let [protocol, since] = ["protocol", "connectedTime"].map(|it| text(&connection[it]));
            let module = connection["moduleId"].as_str().map(|id| format!(" (module {id})"));
            let line = format!("{} over {protocol} since {since}", address(connection));
            print_row("Connected from", &(line + &module.unwrap_or_default()))?;
        }
        self.problems.iter().try_for_each(|problem| print_row("Problem", &summarize(problem)))?;
        if let Some(newest) = self.problems.last() {
            print_row("Fix", &text(&newest["fix"]))?;
        }
        // Not about this device for sure, so only for people.
        if let Some(entry) = self.unidentified.as_ref().filter(|_| std::io::stderr().is_terminal())
        {
            note_unidentified(entry);
        }
        Ok(())
    }
}

fn print_row(name: &str, value: &str) -> Result<(), CommandError> {
    print_fields(&[(name, escape(value))])
}
