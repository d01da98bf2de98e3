//! `ironhub enrollment status` and `ironhub enrollment log`.

use clap::{Args, value_parser};
use serde_json::Value;

use crate::output::{escape, print_fields, print_json, text};
use crate::resource::{ListArgs, Listing};
use crate::{CommandError, hint};

#[derive(Clone, Debug, Args)]
pub(super) struct LogArgs {
    /// Registration id [default: all]
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// Only the attempts of the devices of this enrollment group
    #[arg(long, value_name = "ID", conflicts_with = "id")]
    group: Option<String>,
    /// Maximum number of entries, up to 1000
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u16).range(1..=1000))]
    limit: u16,
    #[command(flatten)]
    list: ListArgs,
}

const LOG: Listing = Listing {
    heading: &["TIME", "ID", "RESULT", "ADDRESS", "PROTOCOL", "MESSAGE"],
    row: |entry| {
        let members = ["time", "registrationId", "result", "address", "protocol", "message"];
        members.map(|name| escape(&text(&entry[name]))).into()
    },
    empty_hint: Some("No device has tried to register since the start of the hub."),
};

pub(super) async fn show(args: &ListArgs) -> Result<(), CommandError> {
    let status = args.connection.rest()?.provisioning().await?;
    if args.json {
        return print_json(&status);
    }
    let linked: Vec<String> = list(&status["linkedHubs"]).iter().map(text).collect();
    print_fields(&[
        ("enabled", status["enabled"].to_string()),
        ("host name", text(&status["hostName"])),
        ("ID scope", text(&status["idScope"])),
        ("enrollments", status["enrollments"].to_string()),
        ("groups", status["enrollmentGroups"].to_string()),
        ("registrations", status["registrations"].to_string()),
        ("linked hubs", linked.join(", ")),
    ])
}

/// Prints the newest entry last, and the advice for it.
pub(super) async fn log(args: &LogArgs) -> Result<(), CommandError> {
    let rest = args.list.connection.rest()?;
    let log =
        rest.provisioning_log(args.id.as_deref(), args.group.as_deref(), args.limit.into()).await?;
    let entries: Vec<Value> = list(&log["entries"]).iter().rev().cloned().collect();
    LOG.print(&entries, args.list.json)?;
    if let Some(fix) = entries.last().and_then(|entry| entry["fix"].as_str()) {
        hint(fix);
    }
    for node in list(&log["missingNodes"]) {
        eprintln!("node {node} did not answer, so its entries are missing");
    }
    Ok(())
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
