//! `ironhub events`: shows device messages. It reads them from the Event Hubs-compatible endpoint, like any other
//! consumer.

mod consumer;
mod position;
mod show;

use std::collections::HashMap;
use std::io::Write;

use clap::Args;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::loss::LossKind;

use super::connection::{ConnectionArgs, HubConnection};
use super::{CommandError, colored_stdout, hint};
pub(crate) use consumer::Consumer;
pub(crate) use position::StartAt;

const DEFAULT_GROUP: &str = "$Default";

const EXAMPLES: &str = "\
Show new events until Ctrl-C:
  ironhub events

Show the events of one device, or those that contain some words:
  ironhub events --device dev1
  ironhub events --from earliest --contains alarm --contains boiler

Read the event log of a route (ironhub endpoint create event-log alarms):
  ironhub events --endpoint alarms

Show all stored events, or all events since a given time:
  ironhub events --from earliest
  ironhub events --from time:2026-01-31T08:00:00Z

Print the first ten events as JSON for a program:
  ironhub events --json --from earliest --count 10 | jq .body";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct EventsArgs {
    /// Show only events of this device and its modules, or of DEVICE/MODULE; repeat it for several
    #[arg(long, value_name = "ID")]
    pub device: Vec<String>,
    /// Show only events with this text in their body or properties, in any letter case; repeat it to require several
    #[arg(long, value_name = "WORD")]
    pub contains: Vec<String>,
    /// Event log to read, from `ironhub endpoint list` [default: the built-in endpoint, events]
    #[arg(long, value_name = "NAME")]
    pub endpoint: Option<String>,
    /// Partition to read: 0, 1, ... [default: all]
    #[arg(long, value_name = "N")]
    pub partition: Option<PartitionId>,
    /// Consumer group for which the events count as read [default: change no lag]
    #[arg(long, value_name = "NAME")]
    pub consumer_group: Option<String>,
    /// Start position: earliest, latest or time:RFC3339; with --partition also offset:N or sequence:N
    #[arg(long, value_name = "POSITION", default_value = "latest")]
    pub from: StartAt,
    /// Print each event as a JSON object on one line
    #[arg(long)]
    pub json: bool,
    /// Stop after this number of shown events
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Prints events until `--count` is reached, or until the command is interrupted.
pub async fn run(args: &EventsArgs) -> Result<(), CommandError> {
    if args.partition.is_none() && args.from.is_of_one_partition() {
        return Err(CommandError::Usage(
            "offsets and sequence numbers are specific to a partition: set --partition N".into(),
        ));
    }
    let hub = HubConnection::find(&args.connection)?;
    let endpoint = args.endpoint.as_deref();
    let mut consumer =
        Consumer::open(&hub, endpoint, args.partition, args.consumer_group.as_deref(), args.from)
            .await?;
    hint(&format!(
        "Reading {} of {} as {}. Press Ctrl-C to stop.",
        match args.partition {
            Some(partition) => format!("partition {partition}"),
            None => format!("{} partitions", consumer.receiver_count()),
        },
        hub.amqps.host,
        args.consumer_group.as_deref().unwrap_or("an observer, which changes no lag")
    ));
    if args.from != StartAt::Latest {
        // The numbers show no gap at the start or the end of a partition. A policy that may only read events gets no losses.
        let losses = hub.rest().losses().await.unwrap_or_default();
        for loss in losses.iter().filter(|loss| loss.kind == LossKind::Writes) {
            eprintln!("the hub has lost data: {}", loss.summary);
        }
    }
    let colored = colored_stdout();
    let mut left = args.count;
    let mut expected = HashMap::new();
    while left != Some(0) {
        let event = consumer.next().await?;
        if let Some(sequence) = event.sequence()
            && let Some(first) = expected.insert(event.partition, sequence.saturating_add(1))
            && first < sequence
        {
            eprintln!(
                "partition {} has no events {first} to {}; `ironhub loss list` says whether they were lost",
                event.partition,
                sequence - 1
            );
        }
        if !event.is_from(&args.device) || !event.contains(&args.contains) {
            continue;
        }
        let line = if args.json { event.json().to_string() } else { event.line(colored) };
        writeln!(std::io::stdout(), "{line}")?;
        left = left.map(|left| left - 1);
    }
    consumer.close().await;
    Ok(())
}
