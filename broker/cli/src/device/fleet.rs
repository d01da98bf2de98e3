//! `ironhub device troubles|senders`.

use clap::Args;
use ironhub_api::replies::fleet::{CauseCount, SenderUsage};

use crate::connection::ConnectionArgs;
use crate::output::{escape, join_ids, note_missing_nodes, print_json};
use crate::resource::{ListArgs, Listing};
use crate::{CommandError, hint, table};

/// Number of unregistered clients that the table names.
const NAMES_MAX: usize = 3;

pub(super) const TROUBLES_EXAMPLES: &str = "\
Count the devices by cause, and list those with one cause:
  ironhub device troubles
  ironhub device list --cause wrong_key

Disable them with a job:
  ironhub job create disable --where \"trouble.cause = 'wrong_key'\"";

pub(super) const SENDERS_EXAMPLES: &str = "\
List the devices that have sent most in the last minute:
  ironhub device senders
  ironhub device senders --sort bytes --limit 5

Slow down each device that sends more than a limit:
  ironhub hub set limits.device_messages_per_minute=600 limits.device_bytes_per_minute=1000000";

#[derive(Clone, Debug, Args)]
pub struct TroublesArgs {
    /// Print JSON, with the names of unregistered clients
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct SendersArgs {
    /// Order of the list
    #[arg(long, value_name = "UNIT", default_value = "messages", value_parser = ["messages", "bytes"])]
    pub sort: String,
    /// Maximum number of devices, up to 100
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub limit: u32,
    #[command(flatten)]
    pub list: ListArgs,
}

const SENDERS: Listing<SenderUsage> = Listing {
    heading: &["DEVICE", "MESSAGES/MIN", "BYTES/MIN", "LIMITED"],
    row: |sender| {
        let limited = if sender.is_limited { "yes" } else { "no" };
        vec![
            sender.device_id.clone(),
            sender.messages.to_string(),
            sender.bytes.to_string(),
            limited.into(),
        ]
    },
    empty_hint: Some("No device has sent a message in the last minute."),
};

pub(super) async fn senders(args: &SendersArgs) -> Result<(), CommandError> {
    let list = args.list.connection.rest()?.senders(&args.sort, args.limit).await?;
    SENDERS.print(&list.senders, args.list.json)?;
    if list.max_messages_per_minute.or(list.max_bytes_per_minute).is_none() {
        hint(
            "\nDevices have no limit. Set one: ironhub hub set limits.device_messages_per_minute=600",
        );
    }
    Ok(())
}

pub(super) async fn troubles(args: &TroublesArgs) -> Result<(), CommandError> {
    let summary = args.connection.rest()?.troubles().await?;
    note_missing_nodes(&summary.missing_nodes);
    if args.json {
        return print_json(&summary);
    }
    let devices =
        summary.devices.iter().map(|devices| row(&devices.cause, devices.kind.label(), ""));
    let strangers = summary.strangers.iter().map(|strangers| {
        row(
            &strangers.cause,
            "unregistered",
            &format!(" (such as {})", join_ids(strangers.names.iter().take(NAMES_MAX), ", ")),
        )
    });
    let rows = Vec::from_iter(devices.chain(strangers));
    if rows.is_empty() {
        hint("No device has trouble.");
        return Ok(());
    }
    table::print(&["DEVICES", "STATE", "CAUSE", "MEANING"], rows)?;
    for CauseCount { label, fix, .. } in summary.devices.iter().map(|devices| &devices.cause) {
        hint(&format!("\n{label}: {fix}\n  ironhub device list --cause {label}"));
    }
    Ok(())
}

fn row(cause: &CauseCount, state: &str, examples: &str) -> Vec<String> {
    vec![
        cause.count.to_string(),
        state.into(),
        cause.label.clone(),
        escape(&format!("{}{examples}", cause.summary)),
    ]
}
