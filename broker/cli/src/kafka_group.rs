//! `ironhub kafka-group list|show|reset|delete`: manages the consumer groups of Kafka clients.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use ironhub_api::replies::event_logs::Lag;
use ironhub_api::replies::kafka::{KafkaGroup, OffsetChange};
use ironhub_domain::duration::describe_seconds;
use serde_json::json;

use super::confirmation::{Confirmation, count, hub};
use super::connection::ConnectionArgs;
use super::output::{
    escape, escape_optional, format_time, join_ids, print_fields, print_json, println,
};
use super::resource::{ListArgs, Listing, allow_missing, report_deletion};
use super::{CommandError, table};

const EXAMPLES: &str = "\
Kafka clients connect to port 9093 with SASL_SSL, the mechanism PLAIN, the user $ConnectionString
and a connection string as the password. They create their group by using it.

Show the members of a group, its lag, and why it has rebalanced:
  ironhub kafka-group show billing

Stop its members, and let it read all events again, or those after a time:
  ironhub kafka-group reset billing --to earliest
  ironhub kafka-group reset billing --to time:2027-01-02T08:00:00Z

Let a new group continue after the sequence number 41 of an AMQP receiver:
  ironhub kafka-group reset audit --log events --partition 0 --to sequence:42";

#[derive(Clone, Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum KafkaGroupCommand {
    /// List the groups with their state and lag
    List(ListArgs),
    /// Show the members, the offsets and the last rebalances of a group
    Show {
        /// Print JSON
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        group: GroupArgs,
    },
    /// Set the offsets of a group without members
    #[command(after_help = EXAMPLES)]
    Reset(ResetArgs),
    /// Delete a group without members, and its offsets
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        group: GroupArgs,
    },
}

#[derive(Clone, Debug, Args)]
pub struct GroupArgs {
    /// Name of the group: the group.id of its clients
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ResetArgs {
    /// Next event to read: earliest, latest or time:RFC3339; with --partition also sequence:N
    #[arg(long, value_name = "POSITION")]
    pub to: String,
    /// Event log: events for the built-in topic, or the name of an endpoint. With it, the group may be new [default: all logs of the group]
    #[arg(long, value_name = "NAME")]
    pub log: Option<String>,
    /// Partition to change [default: all]
    #[arg(long, value_name = "N")]
    pub partition: Option<u32>,
    /// Only show the changes
    #[arg(long)]
    pub dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub group: GroupArgs,
}

const GROUPS: Listing<KafkaGroup> = Listing {
    heading: &["NAME", "STATE", "MEMBERS", "LOGS", "LAG", "LAG (S)", "LAST REBALANCE"],
    row: |group| {
        let lag = total_lag(group);
        vec![
            escape(&group.name),
            group.state.name().into(),
            group.members.len().to_string(),
            join_ids(group.logs.keys(), ","),
            lag.lag_events.to_string(),
            format!("{:.0}", lag.lag_seconds),
            format_time(group.rebalances.first().map(|rebalance| rebalance.time)),
        ]
    },
    empty_hint: Some("No Kafka client has used a group. See ironhub kafka-group --help"),
};

const CHANGES: Listing<OffsetChange> = Listing {
    heading: &["LOG", "PARTITION", "FROM", "TO", "SKIPPED", "REPEATED"],
    row: |change| {
        let mut row =
            vec![change.log.clone(), change.partition.to_string(), format_offset(change.from)];
        row.extend(
            [change.to, change.skipped_events, change.repeated_events]
                .map(|number| number.to_string()),
        );
        row
    },
    empty_hint: None,
};

pub async fn run(command: &KafkaGroupCommand) -> Result<(), CommandError> {
    match command {
        KafkaGroupCommand::List(args) => {
            GROUPS.print(&args.connection.rest()?.kafka_groups().await?, args.json)
        }
        KafkaGroupCommand::Show { group, json } => {
            let group = group.connection.rest()?.kafka_group(&group.name).await?;
            if *json { print_json(&group) } else { show(&group) }
        }
        KafkaGroupCommand::Reset(args) => reset(args).await,
        KafkaGroupCommand::Delete { group: GroupArgs { name, connection }, confirmation } => {
            let rest = connection.rest()?;
            confirmation.ask(hub::delete_kafka_group(&rest, name)).await?;
            report_deletion(name, allow_missing(rest.delete_kafka_group(name).await)?);
            Ok(())
        }
    }
}

fn show(group: &KafkaGroup) -> Result<(), CommandError> {
    let lag = total_lag(group);
    print_fields(&[
        ("Kafka group", escape(&group.name)),
        ("State", group.state.name().into()),
        ("Generation", group.generation.to_string()),
        ("Strategy", escape(&group.strategy)),
        (
            "Lag",
            format!(
                "{}, {}",
                count(lag.lag_events, "event"),
                describe_seconds(lag.lag_seconds as u64)
            ),
        ),
        ("Expired unread", lag.expired_events.to_string()),
        ("Offsets expire", format_time(group.expiry_time)),
        ("Lacks partitions", join_ids(&group.missing_partitions, ", ")),
    ])?;
    let members = group.members.iter().map(|member| {
        let partitions = member
            .partitions
            .iter()
            .map(|(log, numbers)| format!("{log}: {}", join_ids(numbers, ",")));
        vec![
            escape(&member.id),
            escape_optional(&member.instance_id),
            member.address.clone(),
            join_ids(partitions, "; "),
        ]
    });
    print_section(&["MEMBER", "INSTANCE", "ADDRESS", "PARTITIONS"], members.collect())?;
    let offsets = group.logs.iter().flat_map(|(log, lag)| {
        lag.partitions.iter().map(|partition| {
            vec![
                log.clone(),
                partition.partition.to_string(),
                format_offset(partition.sequence_number),
                partition.lag.lag_events.to_string(),
                format!("{:.0}", partition.lag.lag_seconds),
                escape_optional(&partition.receiver),
            ]
        })
    });
    print_section(&["LOG", "PARTITION", "OFFSET", "LAG", "LAG (S)", "CLIENT"], offsets.collect())?;
    let rebalances = group.rebalances.iter().map(|rebalance| {
        vec![
            format_time(Some(rebalance.time)),
            rebalance.generation.to_string(),
            rebalance.description.clone(),
            escape_optional(&rebalance.member),
        ]
    });
    print_section(&["REBALANCE", "GENERATION", "CAUSE", "MEMBER"], rebalances.collect())
}

fn print_section(heading: &[&str], rows: Vec<Vec<String>>) -> Result<(), CommandError> {
    if rows.is_empty() {
        return Ok(());
    }
    println("")?;
    table::print(heading, rows)
}

async fn reset(args: &ResetArgs) -> Result<(), CommandError> {
    let (rest, name) = (args.group.connection.rest()?, &args.group.name);
    let mut body =
        json!({ "to": args.to, "log": args.log, "partition": args.partition, "dryRun": true });
    let mut changes = rest.reset_kafka_group(name, &body).await?;
    if !args.dry_run {
        args.confirmation.ask(async { Ok(hub::reset_kafka_group(name, &changes)) }).await?;
        body["dryRun"] = false.into();
        changes = rest.reset_kafka_group(name, &body).await?;
    }
    CHANGES.print(&changes, args.json)
}

fn total_lag(group: &KafkaGroup) -> Lag {
    group.logs.values().map(|log| log.lag).fold(Lag::default(), Lag::plus)
}

fn format_offset(offset: Option<u64>) -> String {
    offset.map_or("-".into(), |offset| offset.to_string())
}
