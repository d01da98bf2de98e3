//! `ironhub partition double`. The hub does the work, so the command can be interrupted and repeated.

use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use ironhub_api::replies::cluster::{ClusterStatus, DoublingStatus};
use ironhub_client::retry;
use ironhub_domain::limits::PARTITIONS_MAX;
use serde_json::json;

use super::{SourceArgs, status};
use crate::confirmation::Confirmation;
use crate::duration::parse_seconds;
use crate::output::print_json;
use crate::{CommandError, progress_bar};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Time for which the hub may not answer, for example because its only node restarts.
const PATIENCE: Duration = Duration::from_secs(120);

const EXAMPLES: &str = "\
Half of the devices of each partition move to a new one, with their twins, queues and sessions. Stored events stay where they are.
The hub first waits until the running consumers read the new partitions. Restart those that do not find them by themselves.

Double once, or continue to watch a doubling:
  ironhub partition double

Grow from 4 to 32 partitions. Scripts can repeat this form safely:
  ironhub partition double --to 32";

const CONSUMER_ADVICE: &str = "\
The hub waits until the consumers read the new partitions. Restart those that do not find them by themselves, such as Python's and Java's.
With --force it continues at once; a consumer that starts at the latest event may then skip events.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DoubleArgs {
    /// Double until the hub has this number of partitions [default: twice the present number]
    #[arg(long, value_name = "N")]
    pub to: Option<u32>,
    /// Do not wait until the consumers read the new partitions
    #[arg(long)]
    pub force: bool,
    /// Exit with 1 after this time. The running doubling continues
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub timeout: Option<u64>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub source: SourceArgs,
}

pub(super) async fn run(args: &DoubleArgs) -> Result<(), CommandError> {
    args.source.check_same_hub().await?;
    let rest = args.source.connection.rest()?;
    let hub = retry(async || rest.cluster().await).await?;
    let from = hub.doubling.as_ref().map_or(count_partitions(&hub), |doubling| doubling.to / 2);
    let to = args.to.unwrap_or(2 * from);
    let mut counts = list_counts(from, to)?;
    if counts.is_empty() {
        // After a recovery, the status can list partitions that the hub does not use.
        counts.push(to);
    }
    let effect = format!(
        "The hub will have {to} partitions instead of {from}. This cannot be undone, and all consumers must read the new ones."
    );
    args.confirmation.ask(async { Ok((to > count_partitions(&hub)).then_some(effect)) }).await?;

    let mut progress = Progress::new(from, to);
    for count in counts {
        retry(async || rest.double_partitions(count, args.force).await).await?;
        wait(args, count, &mut progress).await?;
    }
    progress.bar.finish_and_clear();
    if args.json {
        return print_json(&json!({ "partitions": to }));
    }
    eprintln!("the hub has {to} partitions");
    Ok(())
}

fn count_partitions(hub: &ClusterStatus) -> u32 {
    hub.partitions.len().saturating_sub(1) as u32
}

/// The number of partitions after each doubling.
fn list_counts(from: u32, to: u32) -> Result<Vec<u32>, CommandError> {
    if from == 0 {
        return Err(CommandError::Refused("the hub is starting; try again".into()));
    }
    let possible = Vec::from_iter(
        (1..).map(|doublings| from << doublings).take_while(|count| *count <= PARTITIONS_MAX),
    );
    if to == from || possible.contains(&to) {
        return Ok(possible.into_iter().filter(|count| *count <= to).collect());
    }
    Err(CommandError::Refused(format!(
        "the hub has {from} partitions, and cannot get {to}: the number can only be doubled, up to {PARTITIONS_MAX}"
    )))
}

async fn wait(args: &DoubleArgs, count: u32, progress: &mut Progress) -> Result<(), CommandError> {
    let mut answered = Instant::now();
    loop {
        let hub = match status(&args.source).await {
            // The node of --admin may be down for good.
            Err(_) => args.source.connection.rest()?.cluster().await,
            Ok(hub) => Ok(hub),
        };
        match hub {
            Ok(hub) => {
                answered = Instant::now();
                match &hub.doubling {
                    Some(doubling) if doubling.to <= count => progress.show(doubling),
                    _ if hub.is_ready() && count_partitions(&hub) >= count => return Ok(()),
                    _ => {}
                }
            }
            Err(error) if answered.elapsed() > PATIENCE => return Err(error.into()),
            Err(_) => {}
        }
        if args.timeout.is_some_and(|seconds| progress.bar.elapsed().as_secs() >= seconds) {
            return Err(CommandError::Refused(format!(
                "the doubling has not ended: {}. It continues; wait for it with `ironhub partition double --to {count}`",
                progress.bar.message()
            )));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

struct Progress {
    bar: ProgressBar,
    /// The number of partitions at the start.
    from: u32,
    has_advised: bool,
}

impl Progress {
    fn new(from: u32, to: u32) -> Self {
        let style =
            progress_bar::style("[{bar:20}] {pos} of {len} split; {msg}").progress_chars("=> ");
        Self {
            bar: ProgressBar::new((to - from).into()).with_style(style),
            from,
            has_advised: false,
        }
    }

    fn show(&mut self, doubling: &DoublingStatus) {
        if !doubling.unread.is_empty() && !std::mem::replace(&mut self.has_advised, true) {
            self.bar.suspend(|| eprintln!("{CONSUMER_ADVICE}"));
        }
        if self.bar.is_hidden() && self.bar.message() != doubling.step {
            eprintln!("{} to {} partitions: {}", doubling.to / 2, doubling.to, doubling.step);
        }
        self.bar.set_position((doubling.to / 2 + doubling.split).saturating_sub(self.from).into());
        self.bar.set_message(doubling.step.clone());
    }
}
