//! `ironhub enrollment status` and `ironhub enrollment log`.

use clap::{Args, value_parser};
use ironhub_api::replies::provisioning::Attempt;

use crate::output::{escape, escape_optional, note_missing_nodes, print_fields, print_json};
use crate::resource::{ListArgs, Listing};
use crate::{CommandError, hint};

#[derive(Clone, Debug, Args)]
pub struct LogArgs {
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

const LOG: Listing<Attempt> = Listing {
    heading: &["TIME", "ID", "RESULT", "ADDRESS", "PROTOCOL", "MESSAGE"],
    row: |entry| {
        let [id, address, protocol] =
            [&entry.registration_id, &entry.address, &entry.protocol].map(escape_optional);
        vec![
            entry.time.iso8601(),
            id,
            escape(&entry.result),
            address,
            protocol,
            escape(&entry.message),
        ]
    },
    empty_hint: Some("No device has tried to register since the start of the hub."),
};

pub(super) async fn show(args: &ListArgs) -> Result<(), CommandError> {
    let status = args.connection.rest()?.provisioning().await?;
    if args.json {
        return print_json(&status);
    }
    print_fields(&[
        ("enabled", status.enabled.to_string()),
        ("host name", status.host_name),
        ("ID scope", status.id_scope),
        ("enrollments", status.enrollments.to_string()),
        ("groups", status.enrollment_groups.to_string()),
        ("registrations", status.registrations.to_string()),
        ("linked hubs", status.linked_hubs.join(", ")),
    ])
}

/// Prints the newest entry last, and the advice for it.
pub(super) async fn log(args: &LogArgs) -> Result<(), CommandError> {
    let rest = args.list.connection.rest()?;
    let log =
        rest.provisioning_log(args.id.as_deref(), args.group.as_deref(), args.limit.into()).await?;
    let entries: Vec<_> = log.entries.into_iter().rev().collect();
    LOG.print(&entries, args.list.json)?;
    if let Some(fix) = entries.last().and_then(|entry| entry.fix.as_deref()) {
        hint(fix);
    }
    note_missing_nodes(&log.missing_nodes);
    Ok(())
}
