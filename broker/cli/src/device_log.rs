//! `ironhub device log`, and the lines about connections and problems in `ironhub device show`.

use std::collections::HashSet;
use std::io::IsTerminal;
use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ironhub_api::replies::diagnostics::{DeviceLogPage, LogEntry};
use ironhub_api::replies::identities::{Connection, Device};
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::time::UnixMs;
use serde_json::{Value, json};

use super::connection::ConnectionArgs;
use super::output::{
    escape, join_ids, note_missing_nodes, paint, print_fields, print_json, println,
};
use super::resource::allow_missing;
use super::sessions::{address, format_address};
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
    #[command(flatten)]
    pub options: LogOptions,
}

#[derive(Clone, Debug, Args)]
pub struct LogOptions {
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
    let rest = args.options.connection.rest()?;
    if args.options.follow {
        return follow(args, &rest).await;
    }
    let log = read(args, &rest, args.options.limit).await?;
    let entries = &log.entries;
    if args.options.json {
        print_json(&entries)?;
    } else {
        entries.iter().try_for_each(print_entry)?;
    }
    if entries.is_empty() {
        explain_empty(args, &rest).await;
    }
    log.unidentified.iter().flatten().for_each(note_unidentified);
    note_missing_nodes(&log.missing_nodes);
    Ok(())
}

async fn read(args: &LogArgs, rest: &RestClient, top: u16) -> Result<DeviceLogPage, ClientError> {
    match &args.id {
        Some(id) => rest.device_log(id, top).await,
        None => rest.client_log(args.address, top).await,
    }
}

async fn explain_empty(args: &LogArgs, rest: &RestClient) {
    let Some(id) = &args.id else { return hint("No entries.") };
    let found = match id.strip_prefix("$account:") {
        Some(name) => rest.account(name).await.map(drop),
        None => rest.device(id).await.map(drop),
    };
    if matches!(allow_missing(found), Ok(false)) {
        eprintln!("{id} is not registered, and no client has used this id recently");
    } else {
        hint(&format!("No recent entries for {id}. Show those of all clients: ironhub device log"));
    }
}

/// Prints each entry when it is new or its count has grown. Continues while the hub restarts or changes its leader.
async fn follow(args: &LogArgs, rest: &RestClient) -> Result<(), CommandError> {
    let mut log = read(args, rest, TOP_MAX).await?;
    note_missing_nodes(&log.missing_nodes);
    hint("Waiting for new entries. Press Ctrl-C to stop.");
    let older = log.entries.iter().rev().skip(args.options.limit.into());
    let mut known: HashSet<LogEntry> = older.cloned().collect();
    // While a node is missing, entries that were too old for a full response take the place of its entries.
    let mut oldest = UnixMs(0);
    let mut noted = UnixMs(0);
    loop {
        let entries = &log.entries;
        for entry in entries.iter().filter(|entry| entry.time >= oldest && !known.contains(entry)) {
            if args.options.json {
                println(&json!(entry).to_string())
            } else {
                print_entry(entry)
            }?;
        }
        if entries.len() == usize::from(TOP_MAX) {
            oldest = oldest.max(entries[0].time);
        }
        let unidentified = log.unidentified.unwrap_or_default();
        unidentified.iter().filter(|entry| entry.time > noted).for_each(note_unidentified);
        noted = unidentified.iter().map(|entry| entry.time).fold(noted, UnixMs::max);
        // The entries of a missing node may return.
        if log.missing_nodes.is_empty() || known.len() > 10 * usize::from(TOP_MAX) {
            known.clear();
        }
        known.extend(log.entries);
        log = read_again(args, rest).await?;
    }
}

async fn read_again(args: &LogArgs, rest: &RestClient) -> Result<DeviceLogPage, ClientError> {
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

fn print_entry(entry: &LogEntry) -> Result<(), CommandError> {
    let identity = join_ids(entry.device_id.iter().chain(&entry.module_id), "/");
    let address =
        entry.address.as_deref().zip(entry.port).map(|(host, port)| format_address(host, port));
    let cells = [
        entry.time.iso8601(),
        identity,
        address.unwrap_or_default(),
        entry.protocol.clone().unwrap_or_default(),
    ];
    let mut cells =
        cells.map(|cell| if cell.is_empty() { "-".into() } else { escape(&cell) }).to_vec();
    let [event, cause, message, fix] =
        [&entry.event, &entry.cause, &entry.message, entry.fix.as_deref().unwrap_or_default()]
            .map(escape);
    if !std::io::stdout().is_terminal() {
        cells.extend([event, cause, entry.count.to_string(), message, fix]);
        return println(&cells.join("\t"));
    }
    let color = if fix.is_empty() { "32" } else { "1;31" };
    let event = paint(colored_stdout(), color, &event.replace('_', " "));
    println(&format!("{}  {event}{}", cells.join("  "), repeats(entry)))?;
    if entry.cause != entry.event {
        println(&format!("    {message} [{cause}]"))?;
    }
    if !fix.is_empty() {
        println(&format!("    Fix: {fix}"))?;
    }
    Ok(())
}

fn repeats(entry: &LogEntry) -> String {
    match entry.count {
        count @ 2.. => {
            format!(", {count} times since {}", entry.first_time.iso8601())
        }
        _ => String::new(),
    }
}

/// One line for a problem.
fn summarize(entry: &LogEntry) -> String {
    let LogEntry { message, cause, .. } = entry;
    let time = entry.time.iso8601();
    let module = entry.module_id.as_ref().map(|id| format!(" module {id}")).unwrap_or_default();
    let from = entry.address.as_ref().map(|address| format!(" from {address}")).unwrap_or_default();
    escape(&format!("{time}{module}{from}: {message} [{cause}]{}", repeats(entry)))
}

fn note_unidentified(entry: &LogEntry) {
    eprintln!("A client failed before it sent its id, and may be this device:");
    eprintln!("    {}", summarize(entry));
    if let Some(fix) = &entry.fix {
        eprintln!("    Fix: {}", escape(fix));
    }
}

/// The connections and the newest problems of a device.
pub(crate) struct Diagnosis {
    connections: Vec<Connection>,
    problems: Vec<LogEntry>,
    unidentified: Option<LogEntry>,
}

impl Diagnosis {
    /// Omits what the hub does not return, because the device itself is more important.
    pub(crate) async fn read(rest: &RestClient, id: &str) -> Self {
        let (connections, log) =
            tokio::join!(rest.connections(Some(id)), rest.device_log(id, TOP_MAX));
        let log = log.unwrap_or_default();
        let problems = log.entries.iter().filter(|entry| entry.problem);
        let mut problems: Vec<LogEntry> = problems.cloned().collect();
        problems.drain(..problems.len().saturating_sub(PROBLEMS_SHOWN));
        let unidentified = log.unidentified.unwrap_or_default().pop();
        Self { connections: connections.unwrap_or_default().connections, problems, unidentified }
    }

    /// Adds the lists that are not empty to the JSON of the device.
    pub(crate) fn add_to(&self, device: &Device) -> Value {
        let mut shown = json!(device);
        if !self.connections.is_empty() {
            shown["connections"] = json!(self.connections);
        }
        if !self.problems.is_empty() {
            shown["problems"] = json!(self.problems);
        }
        shown
    }

    /// Prints lines in the layout of `device show`.
    pub(crate) fn print(&self) -> Result<(), CommandError> {
        for connection in &self.connections {
            let protocol = connection.protocol.as_deref().unwrap_or_default();
            let since = connection.connected_time.iso8601();
            let module = connection.module_id.as_ref().map(|id| format!(" (module {id})"));
            let line = format!("{} over {protocol} since {since}", address(connection));
            print_row("Connected from", &(line + &module.unwrap_or_default()))?;
        }
        self.problems.iter().try_for_each(|problem| print_row("Problem", &summarize(problem)))?;
        if let Some(newest) = self.problems.last() {
            print_row("Fix", newest.fix.as_deref().unwrap_or_default())?;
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
