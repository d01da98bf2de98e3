//! `ironhub health`: checks whether a node accepts clients. It needs no credentials, so that health checks of containers can run it.

use std::time::{Duration, Instant};

use clap::Args;
use ironhub_api::replies::status::Readiness;
use ironhub_client::{ClientError, admin};

use super::CommandError;
use super::connection::{LocalArgs, Selection};
use super::duration::parse_duration;
use super::output::{print_json, println};

/// Time between two checks with `--wait`.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub const EXAMPLES: &str = "\
Check the node on this machine:
  ironhub health

Start a hub in a script, and wait until it accepts clients:
  ironhub serve &
  ironhub health --wait 30s

Exits with 0 if the node is ready, and otherwise with 1. `ironhub cluster status` checks all nodes.";

#[derive(Clone, Debug, Args)]
pub struct HealthArgs {
    /// Repeat the check until the node is ready, at most for this time, such as 30s or 5m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub wait: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub local: LocalArgs,
    /// Admin listener of a node [env: IRONHUB_ADMIN] [default: the one in DIR/listeners.json]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
}

pub async fn run(args: &HealthArgs) -> Result<(), CommandError> {
    let selection = args.local.select()?;
    let start = Instant::now();
    let mut outcome = check(args, &selection).await;
    while outcome.is_err() && args.wait.is_some_and(|limit| start.elapsed() < limit) {
        tokio::time::sleep(RETRY_INTERVAL).await;
        outcome = check(args, &selection).await;
    }
    match outcome {
        Ok(report) if args.json => print_json(&report),
        Ok(_) => println("ready"),
        Err(reasons) => {
            if args.json {
                print_json(&Readiness::NotReady { reasons: reasons.clone() })?;
            }
            Err(CommandError::Refused(format!("the node is not ready: {}", reasons.join("; "))))
        }
    }
}

/// Returns the report of a node that is ready, or the reasons for which it is not.
async fn check(args: &HealthArgs, selection: &Selection) -> Result<Readiness, Vec<String>> {
    let Some(address) = args.admin.clone().or_else(|| selection.admin()) else {
        return Err(vec![format!(
            "no admin listener found in {}. Start the node, run this command as its user or with sudo, or set \
             --data-dir DIR or --admin HOST:PORT",
            selection.dir().display()
        )]);
    };
    let body = admin::get(&address, "/health/ready").await.map_err(|error| reasons(&error))?;
    serde_json::from_slice(&body)
        .map_err(|_| vec![format!("{address} is not the admin listener of a node")])
}

/// Returns the reasons in the response of a node, or else the error itself.
fn reasons(error: &ClientError) -> Vec<String> {
    if let ClientError::Refused { message, .. } = error
        && let Ok(Readiness::NotReady { reasons }) = serde_json::from_str(message)
    {
        return reasons;
    }
    vec![error.to_string()]
}
