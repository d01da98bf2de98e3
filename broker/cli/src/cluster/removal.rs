//! `ironhub node remove` and `ironhub cluster resize`. The hub does the work, so both can be interrupted and repeated.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{HumanBytes, HumanDuration, ProgressBar};
use ironhub_api::replies::cluster::{ClusterStatus, MoveState, MoveStatus, Removal};
use ironhub_client::retry;
use ironhub_domain::ids::NodeId;
use ironhub_domain::version::ClusterVersion;

use super::{NodeIdArgs, SourceArgs, status};
use crate::duration::parse_seconds;
use crate::output::join_ids;
use crate::{CommandError, progress_bar};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Interval between lines of progress if standard error is no terminal.
const PRINT_EVERY: Duration = Duration::from_secs(5);
/// Time for which the status may be missing, or may not show the removal.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Args)]
pub struct RemoveArgs {
    /// Remove a node that is lost for good at once, also from a hub of three. If it returns, it deletes its data
    #[arg(long)]
    pub force: bool,
    /// Cancel the removal. The node gets its share of the replicas again
    #[arg(long, conflicts_with_all = ["force", "timeout"])]
    pub cancel: bool,
    /// Exit with 1 after this time. The removal continues
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub timeout: Option<u64>,
    #[command(flatten)]
    pub node: NodeIdArgs,
}

#[derive(Clone, Debug, Args)]
pub struct ResizeArgs {
    /// Highest id of the nodes that stay
    #[arg(value_name = "N")]
    pub last: NodeId,
    /// Show progress, and wait until the other nodes are removed
    #[arg(long)]
    pub wait: bool,
    /// Exit with 1 after this time. The removal continues
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, requires = "wait")]
    pub timeout: Option<u64>,
    /// Accept that the nodes that stay are in fewer zones than the hub needs to survive the loss of one
    #[arg(long)]
    pub force: bool,
    /// Host names of nodes above N. If none resolves, a hub that does not answer is no error, because nothing is to be removed
    #[arg(long, value_name = "HOST", value_delimiter = ',', requires = "known_host")]
    pub next_hosts: Vec<String>,
    /// A host name that always resolves, so that a failure of DNS does not look like missing nodes
    #[arg(long, value_name = "HOST", requires = "next_hosts")]
    pub known_host: Option<String>,
    /// Fail if this program is too old to be a node of the hub, as in a rollback after `cluster finalize`
    #[arg(long)]
    pub check_version: bool,
    #[command(flatten)]
    pub source: SourceArgs,
}

pub(super) async fn remove(args: &RemoveArgs) -> Result<(), CommandError> {
    let NodeIdArgs { node, source } = &args.node;
    source.check_same_hub().await?;
    let rest = source.connection.rest()?;
    if args.cancel {
        retry(async || rest.keep_node(*node).await).await?;
        eprintln!("node {node} stays in the hub");
        return Ok(());
    }
    let removal = retry(async || rest.remove_node(*node, args.force).await).await?;
    if let Ok(hub) = status(source).await {
        warn_of_lost_zone(&hub, *node);
    }
    wait(source, &removal.leaving, args.timeout).await
}

fn warn_of_lost_zone(hub: &ClusterStatus, node: NodeId) {
    let staying = hub.nodes.iter().filter(|other| other.id != node && other.removal.is_none());
    let zones = BTreeSet::from_iter(staying.map(|other| &other.zone));
    if zones.len() == 2 && hub.node(node).is_some_and(|own| !zones.contains(&own.zone)) {
        eprintln!(
            "warning: without node {node}, the hub has two zones, and survives the loss of neither. \
             `ironhub node remove {node} --cancel` keeps the node"
        );
    }
}

pub(super) async fn resize(args: &ResizeArgs) -> Result<(), CommandError> {
    let begin = async {
        args.source.check_same_hub().await?;
        let rest = args.source.connection.rest()?;
        if args.check_version
            && let Err(reason) =
                retry(async || rest.cluster_version().await).await?.admit(ClusterVersion::OWN)
        {
            return Ok(Err(reason));
        }
        Ok::<_, CommandError>(Ok(retry(async || rest.resize(args.last, args.force).await).await?))
    };
    let Removal { leaving, returning } = match begin.await {
        Err(error) if !is_refusal(&error) && has_no_further_hosts(args).await => {
            eprintln!("the hub does not answer ({error}), but no node above {} exists", args.last);
            return Ok(());
        }
        removal => removal?.map_err(CommandError::Refused)?,
    };
    if !returning.is_empty() {
        eprintln!("the removed node {} may join again", join_ids(&returning, ", "));
    }
    if leaving.is_empty() {
        eprintln!("the hub has no node above {}", args.last);
    } else if args.wait {
        wait(&args.source, &leaving, args.timeout).await?;
    } else {
        eprintln!(
            "removing node {}; `ironhub cluster status` shows the progress",
            join_ids(&leaving, ", ")
        );
    }
    Ok(())
}

async fn has_no_further_hosts(args: &ResizeArgs) -> bool {
    let Some(known) = &args.known_host else { return false };
    for host in [known].into_iter().chain(&args.next_hosts).chain([known]) {
        if tokio::net::lookup_host((host.as_str(), 0)).await.is_ok() != (host == known) {
            return false;
        }
    }
    true
}

/// Whether the hub has understood the request, and does not permit it.
fn is_refusal(error: &CommandError) -> bool {
    matches!(error, CommandError::Client(error) if error.is_bad_request())
}

/// Shows progress until the nodes are no longer in the status.
async fn wait(
    source: &SourceArgs,
    nodes: &[NodeId],
    timeout: Option<u64>,
) -> Result<(), CommandError> {
    let names = join_ids(nodes, ", ");
    let started = Instant::now();
    let mut progress = Progress::new();
    let mut confirmed = started;
    // The node that answers may itself be removed, and then knows no hub.
    let mut is_ending = false;
    loop {
        match status(source).await {
            Ok(hub) if hub.is_ready() && nodes.iter().all(|node| hub.node(*node).is_none()) => {
                break;
            }
            Ok(hub) if hub.is_ready() => {
                let mut present = nodes.iter().filter_map(|node| hub.node(*node));
                is_ending = present.clone().all(|node| node.replicas == 0);
                if present.all(|node| node.removal.is_some()) {
                    confirmed = Instant::now();
                    progress.show(&hub, nodes);
                } else if confirmed.elapsed() > PRINT_EVERY {
                    return Err(CommandError::Refused(format!(
                        "the removal of node {names} was cancelled"
                    )));
                }
            }
            Ok(hub)
                if hub.removed.is_some_and(|node| nodes.contains(&node))
                    && (is_ending || nodes.len() == 1) =>
            {
                break;
            }
            Err(error) if confirmed.elapsed() > PATIENCE => return Err(error),
            Ok(hub) if hub.removed.is_some() => {
                return Err(CommandError::Refused(
                    "the node that answers was removed; repeat this command on another one".into(),
                ));
            }
            Ok(_) | Err(_) => {}
        }
        if timeout.is_some_and(|seconds| started.elapsed().as_secs() >= seconds) {
            let step = progress.bar.message();
            return Err(CommandError::Refused(format!(
                "node {names} is not removed yet: {step}. The removal continues; repeat this command to wait for it"
            )));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    progress.bar.finish_and_clear();
    eprintln!("removed node {names}");
    Ok(())
}

struct Progress {
    bar: ProgressBar,
    printed: Option<Instant>,
}

impl Progress {
    fn new() -> Self {
        let style = progress_bar::style("[{bar:20}] {percent} % {wide_msg}").progress_chars("=> ");
        Self { bar: ProgressBar::new(1).with_style(style), printed: None }
    }

    fn show(&mut self, hub: &ClusterStatus, nodes: &[NodeId]) {
        let moves = Vec::from_iter(
            hub.moves.replicas.iter().filter(|planned| nodes.contains(&planned.from)),
        );
        let bytes: u64 = moves.iter().map(|planned| planned.bytes - planned.copied_bytes).sum();
        // Empty replicas take time, too.
        let work = bytes + ((moves.len() as u64) << 20);
        let length = self.bar.length().unwrap_or(0).max(work);
        self.bar.set_length(length);
        self.bar.set_position(length - work);
        let left = format!("{} replicas with {} have yet to move", moves.len(), HumanBytes(bytes));
        self.bar.set_message(
            match moves.iter().find(|planned| planned.state == MoveState::Blocked) {
                Some(MoveStatus { partition, reason, .. }) => {
                    format!("{left}; partition {partition} waits: {reason}")
                }
                None if !moves.is_empty() => format!(
                    "{left}, in about {}",
                    HumanDuration(Duration::from_secs(hub.moves.remaining_seconds))
                ),
                None => nodes
                    .iter()
                    .find_map(|node| {
                        Some(format!("node {node}: {}", hub.node(*node)?.removal.as_ref()?))
                    })
                    .unwrap_or_default(),
            },
        );
        if self.bar.is_hidden() && self.printed.is_none_or(|time| time.elapsed() >= PRINT_EVERY) {
            self.printed = Some(Instant::now());
            eprintln!("{}", self.bar.message());
        }
    }
}
