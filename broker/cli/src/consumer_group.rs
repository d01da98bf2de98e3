//! `ironhub consumer-group list|show|create|forget|delete`: manages consumer groups.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::event_logs::{GroupLag, GroupProtocol, GroupState, PartitionLag};
use ironhub_api::replies::management::ConsumerGroupResource;
use ironhub_domain::duration::describe_seconds;

use super::confirmation::{Confirmation, hub};
use super::connection::ConnectionArgs;
use super::output::{
    escape, escape_optional, format_time, join_ids, note_missing_nodes, print_fields, print_json,
    println,
};
use super::resource::{ListArgs, Listing, allow_missing, report_creation, report_deletion};
use super::{CommandError, table};

const EXAMPLES: &str = "\
Let another program read all events independently:
  ironhub consumer-group create audit
  ironhub events --consumer-group audit

Show how far the groups are behind, and the partitions and receivers of one:
  ironhub consumer-group lag
  ironhub consumer-group show audit

End the warning about a group that no longer has to read:
  ironhub consumer-group forget '$Default'

Kafka clients have their own groups: ironhub kafka-group --help";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ConsumerGroupCommand {
    /// List consumer groups
    List(ListArgs),
    /// Show the lag of all consumer groups in all event logs
    Lag(ListArgs),
    /// Show the lag and the receiver of a consumer group in each partition
    Show {
        #[command(flatten)]
        args: LogArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop tracking the lag of a consumer group, until it reads again
    Forget(LogArgs),
    /// Create a consumer group
    Create(NameArgs),
    /// Delete a consumer group and disconnect its receivers
    Delete {
        #[command(flatten)]
        args: NameArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Clone, Debug, Args)]
pub struct NameArgs {
    /// Name: up to 50 letters, digits and . - _
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct LogArgs {
    /// Event log: the built-in one, or the name of an endpoint
    #[arg(long, value_name = "NAME", default_value = "events")]
    pub log: String,
    #[command(flatten)]
    pub group: NameArgs,
}

const LISTING: Listing<ConsumerGroupResource> = Listing {
    heading: &["NAME", "CREATED"],
    row: |group| vec![group.name.clone(), group.properties.created.clone()],
    empty_hint: None,
};

/// Runs the command. It succeeds if the group already exists, or if the group to delete does not exist.
pub async fn run(command: &ConsumerGroupCommand) -> Result<(), CommandError> {
    match command {
        ConsumerGroupCommand::List(args) => {
            LISTING.print(&args.connection.rest()?.consumer_groups().await?, args.json)
        }
        ConsumerGroupCommand::Lag(args) => list_lags(args).await,
        ConsumerGroupCommand::Show { args, json } => show(args, *json).await,
        ConsumerGroupCommand::Forget(LogArgs { log, group }) => {
            group.connection.rest()?.forget_consumer_group(log, &group.name).await?;
            eprintln!("{} has no lag in {log} until it reads again", group.name);
            Ok(())
        }
        ConsumerGroupCommand::Create(args) => {
            let rest = args.connection.rest()?;
            let before = rest.consumer_groups().await?;
            rest.put_consumer_group(&args.name).await?;
            let mut names = before.iter().map(|group| &group.name);
            report_creation(&args.name, names.any(|name| name.eq_ignore_ascii_case(&args.name)));
            Ok(())
        }
        ConsumerGroupCommand::Delete { args, confirmation } => {
            let rest = args.connection.rest()?;
            confirmation.ask(hub::delete_consumer_group(&rest, &args.name)).await?;
            let result = rest.delete_consumer_group(&args.name).await;
            report_deletion(&args.name, allow_missing(result)?);
            Ok(())
        }
    }
}

async fn list_lags(args: &ListArgs) -> Result<(), CommandError> {
    let list = args.connection.rest()?.event_logs().await?;
    note_missing_nodes(&list.missing_nodes);
    if args.json {
        return print_json(&list.logs);
    }
    let mut rows = Vec::new();
    for log in &list.logs {
        if !log.missing_partitions.is_empty() {
            eprintln!(
                "the lag in {} lacks the partitions {}",
                log.name,
                join_ids(&log.missing_partitions, ", ")
            );
        }
        rows.extend(log.groups.iter().map(|group| {
            let (events, seconds) =
                (group.lag.lag_events.to_string(), format!("{:.0}", group.lag.lag_seconds));
            vec![
                log.name.clone(),
                name_group(&group.name, Some(group.protocol)),
                describe_state(group),
                events,
                seconds,
                format_time(group.expiry_time),
            ]
        }));
    }
    table::print(&["LOG", "GROUP", "STATE", "LAG", "LAG (S)", "FIRST EXPIRY"], rows)
}

async fn show(
    LogArgs { log, group: NameArgs { name, connection } }: &LogArgs,
    json: bool,
) -> Result<(), CommandError> {
    let list = connection.rest()?.event_logs().await?;
    note_missing_nodes(&list.missing_nodes);
    let found = list.logs.iter().find(|known| known.name.eq_ignore_ascii_case(log));
    let log = found.ok_or_else(|| CommandError::Refused(format!("event log {log:?} not found")))?;
    let found = log.groups.iter().find(|known| {
        known.protocol == GroupProtocol::Amqp && known.name.eq_ignore_ascii_case(name)
    });
    let group =
        found.ok_or_else(|| CommandError::Refused(format!("consumer group {name:?} not found")))?;
    if json {
        return print_json(group);
    }
    let lag = group.lag;
    print_fields(&[
        ("Consumer group", group.name.clone()),
        ("Event log", log.name.clone()),
        ("State", describe_state(group)),
        ("Lag", format!("{} events, {}", lag.lag_events, describe_seconds(lag.lag_seconds as u64))),
        ("First expiry", format_time(group.expiry_time)),
        ("Expired unread", lag.expired_events.to_string()),
        ("Lacks partitions", join_ids(&log.missing_partitions, ", ")),
    ])?;
    println("")?;
    let heading =
        ["PARTITION", "POSITION", "LAG", "LAG (S)", "RECEIVERS", "LAST READ", "LAST RECEIVER"];
    table::print(&heading, group.partitions.iter().map(partition_row))
}

fn partition_row(
    PartitionLag { partition, sequence_number, receiver, lag }: &PartitionLag,
) -> Vec<String> {
    vec![
        partition.to_string(),
        sequence_number.map_or("-".into(), |number| number.to_string()),
        lag.lag_events.to_string(),
        format!("{:.0}", lag.lag_seconds),
        lag.receivers.to_string(),
        format_time(lag.last_active_time),
        escape_optional(receiver),
    ]
}

fn describe_state(group: &GroupLag) -> String {
    let state = match group.state {
        GroupState::Unused => "unused",
        GroupState::NeverRead => "never read",
        GroupState::Reading => "reading",
        GroupState::Stopped => "stopped",
    };
    format!("{state}{}", if group.behind_since.is_some() { ", behind" } else { "" })
}

/// The name of a group in a table that has those of both protocols.
pub(crate) fn name_group(name: &str, protocol: Option<GroupProtocol>) -> String {
    escape(name) + if protocol == Some(GroupProtocol::Kafka) { " (Kafka)" } else { "" }
}
