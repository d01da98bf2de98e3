//! `ironhub events`: shows device messages. It reads them from the Event Hubs-compatible endpoint, like any other
//! consumer.

mod consumer;
mod position;
mod show;

use std::collections::{HashMap, HashSet};
use std::io::Write;
use std::time::Duration;

use clap::Args;
use ironhub_client::{ClientError, RestClient};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::loss::LossKind;

use super::connection::{ConnectionArgs, HubConnection};
use super::{CommandError, colored_stdout, hint};
pub(crate) use consumer::Consumer;
pub(crate) use position::StartAt;

const DEFAULT_GROUP: &str = "$Default";
const LOSSES_EVERY: Duration = Duration::from_secs(3);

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
    let mut losses =
        Losses { hub: (args.from != StartAt::Latest).then(|| hub.rest()), shown: HashSet::new() };
    tokio::select! {
        printed = print(args, &mut consumer) => printed?,
        () = losses.watch() => {}
    }
    consumer.close().await;
    losses.print_new().await;
    Ok(())
}

/// The acknowledged data that the hub has lost. The sequence numbers show no gap at the start or the end of a partition.
struct Losses {
    /// `None` if they are of no interest.
    hub: Option<RestClient>,
    shown: HashSet<String>,
}

impl Losses {
    /// Never returns. The hub may find damage only when this command reads it.
    async fn watch(&mut self) {
        loop {
            self.print_new().await;
            tokio::time::sleep(LOSSES_EVERY).await;
        }
    }

    async fn print_new(&mut self) {
        let Some(hub) = &self.hub else { return };
        let status = hub.status().await;
        // A policy that may only read events gets no status.
        self.hub.take_if(|_| matches!(status, Err(ClientError::Refused { status: 401 | 403, .. })));
        for problem in status.into_iter().flat_map(|status| status.monitoring.problems) {
            if problem.name == LossKind::Writes.problem_name()
                && self.shown.insert(problem.summary.clone())
            {
                eprintln!("the hub has lost data: {}", problem.summary);
            }
        }
    }
}

async fn print(args: &EventsArgs, consumer: &mut Consumer) -> Result<(), CommandError> {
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
    Ok(())
}
