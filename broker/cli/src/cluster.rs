//! `ironhub cluster|node|partition`: shows and manages the nodes of a hub.

mod doubling;
pub(crate) mod rebalance;
pub mod recover;
mod removal;
mod source;
mod stopping;
mod verify;

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use indicatif::{HumanBytes, HumanDuration};
use ironhub_api::replies::cluster::{
    ClusterStatus, MoveState, MoveStatus, NodeStatus, PartitionStatus, list_problems,
};
use ironhub_client::{ClientError, retry};
use ironhub_domain::ids::{GroupId, NodeId, PartitionId};

use super::confirmation::Confirmation;
use super::duration::parse_seconds;
use super::output::{join_ids, label, print_json};
use super::{CommandError, table};
use recover::RecoverNode;
pub use source::SourceArgs;
use source::status;

const CHECK_EVERY: Duration = Duration::from_millis(100);
const MOVE_TIME: Duration = Duration::from_secs(30);

const CLUSTER_EXAMPLES: &str = "\
Show the nodes and partitions, as the hub in ./data or another node knows them:
  ironhub cluster status
  ironhub cluster status --admin 10.0.0.2:9600 --json

Check that all replicas have the same data, and that all copies of files are intact:
  ironhub cluster verify

Shrink the hub to the nodes 1 to 6. To grow it, start more nodes with `ironhub serve --join`:
  ironhub cluster resize 6 --wait

After all nodes have been upgraded, and when you no longer need a rollback:
  ironhub cluster finalize";

const NODE_EXAMPLES: &str = "\
Restart node 2 without a visible pause:
  ironhub node drain 2 --before-stop 10m && systemctl restart ironhub

Move the data of node 5 to the other nodes, and remove it:
  ironhub node remove 5";

/// Subcommands of `cluster`.
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = CLUSTER_EXAMPLES)]
pub enum ClusterCommand {
    /// Show nodes and partitions; exit with 1 if a node, leader, replica or copy of a file is missing, or data is damaged
    Status(ReportArgs),
    /// Compare the data of all replicas and repair damaged files; exit with 1 if a difference remains
    Verify(ReportArgs),
    /// Remove all nodes with an id above N, and cancel the removal of the others
    Resize(removal::ResizeArgs),
    /// End an upgrade: enable the version that all nodes have. No older program can use the data afterwards
    Finalize(FinalizeArgs),
    /// Cancel all moves of replicas except repairs, and start no new ones
    PauseMoves(SourceArgs),
    /// Let replicas move again after pause-moves
    ResumeMoves(SourceArgs),
    /// Continue with the data of this node after the other copies are lost for good
    Recover(recover::RecoverArgs),
}

/// Subcommands of `node`.
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = NODE_EXAMPLES)]
pub enum NodeCommand {
    /// Check that a node can stop now; exit with 1 if the other nodes need it. The only node of a hub can always stop
    CanStop(NodeIdArgs),
    /// Let other nodes lead instead of this one, until it has restarted
    Drain(DrainArgs),
    /// Let a drained node lead again without a restart
    Undrain(NodeIdArgs),
    /// Move the replicas and files of a node to the others, and remove it. The node then deletes its data
    Remove(removal::RemoveArgs),
}

/// Subcommands of `partition`.
#[derive(Clone, Debug, Subcommand)]
pub enum PartitionCommand {
    /// Make a node the leader of a partition. The hub leaves it there for at least 30 s, and moves others to stay balanced
    Transfer(TransferArgs),
    /// Double the number of device partitions while the hub runs. This cannot be undone
    Double(doubling::DoubleArgs),
}

/// Options of commands that report.
#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Source of the status.
    #[command(flatten)]
    pub source: SourceArgs,
}

#[derive(Clone, Debug, Args)]
pub struct FinalizeArgs {
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub report: ReportArgs,
}

/// Options with a node id.
#[derive(Clone, Debug, Args)]
pub struct NodeIdArgs {
    /// Id of the node
    #[arg(value_name = "N")]
    pub node: NodeId,
    /// Source of the status.
    #[command(flatten)]
    pub source: SourceArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DrainArgs {
    /// Wait until the node leads no partition
    #[arg(long)]
    pub wait: bool,
    /// Wait up to this time until the hub can do without the node. If several nodes wait, they take turns
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    pub before_stop: Option<u64>,
    /// The node.
    #[command(flatten)]
    pub node: NodeIdArgs,
}

#[derive(Clone, Debug, Args)]
pub struct TransferArgs {
    /// Name of the partition, as in `ironhub cluster status`: system, 0, 1, ...
    #[arg(long, value_name = "P", required_unless_present = "id", conflicts_with = "id")]
    pub name: Option<PartitionId>,
    /// For scripts, instead of --name: the field `id` of the partition in `ironhub cluster status --json`
    #[arg(value_name = "ID")]
    pub id: Option<u32>,
    /// Id of the new leader
    #[arg(long, value_name = "N")]
    pub to: NodeId,
    /// Source of the status.
    #[command(flatten)]
    pub source: SourceArgs,
}

/// Runs `cluster`.
pub async fn run_cluster(
    command: &ClusterCommand,
    recover: RecoverNode,
) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Status(args) => {
            let status = status(&args.source).await?;
            if args.json {
                print_json(&status)?;
            } else {
                show(&status)?;
            }
            refuse(list_problems(&status))
        }
        ClusterCommand::Verify(args) => {
            args.source.check_same_hub().await?;
            refuse(verify::run(args).await?)
        }
        ClusterCommand::Finalize(args) => finalize(args).await,
        ClusterCommand::Resize(args) => removal::resize(args).await,
        ClusterCommand::PauseMoves(source) | ClusterCommand::ResumeMoves(source) => {
            source.check_same_hub().await?;
            let rest = source.connection.rest()?;
            let is_paused = matches!(command, ClusterCommand::PauseMoves(_));
            retry(async || rest.pause_moves(is_paused).await).await?;
            eprintln!(
                "{}",
                if is_paused { "paused all moves except repairs" } else { "resumed the moves" }
            );
            Ok(())
        }
        ClusterCommand::Recover(args) => recover::run(args, recover).await,
    }
}

async fn finalize(
    FinalizeArgs { confirmation, report }: &FinalizeArgs,
) -> Result<(), CommandError> {
    report.source.check_same_hub().await?;
    let rest = report.source.connection.rest()?;
    let effect = async {
        let hub = rest.cluster().await?;
        Ok(hub.find_upgrade().map(|newest| {
            format!("The hub will work as version {newest}, and cannot return to {}.", hub.version)
        }))
    };
    confirmation.ask(effect).await?;
    let result = retry(async || rest.finalize_upgrade().await).await?;
    if report.json {
        return print_json(&result);
    }
    let when = if result.version == result.previous { "already" } else { "now" };
    eprintln!("the hub {when} works as version {}", result.version);
    Ok(())
}

/// Runs `node`.
pub async fn run_node(command: &NodeCommand) -> Result<(), CommandError> {
    if let NodeCommand::Drain(DrainArgs { node, .. }) | NodeCommand::Undrain(node) = command {
        node.source.check_same_hub().await?;
    }
    match command {
        NodeCommand::Remove(args) => removal::remove(args).await,
        NodeCommand::CanStop(args) => {
            let status = status(&args.source).await?;
            refuse(status.find_obstacle(args.node).into_iter().collect())
        }
        NodeCommand::Drain(DrainArgs { before_stop: Some(seconds), node: args, .. }) => {
            stopping::wait(&args.source, args.node, Duration::from_secs(*seconds)).await
        }
        NodeCommand::Drain(DrainArgs { wait, node: args, .. }) => {
            args.source.connection.rest()?.drain(args.node, true).await?;
            if *wait {
                let node = args.node;
                wait_until(&args.source, |status| !status.is_leader(node)).await?;
            }
            Ok(())
        }
        NodeCommand::Undrain(args) => {
            Ok(args.source.connection.rest()?.drain(args.node, false).await?)
        }
    }
}

/// Runs `partition`.
pub async fn run_partition(command: &PartitionCommand) -> Result<(), CommandError> {
    match command {
        PartitionCommand::Transfer(args) => transfer(args).await,
        PartitionCommand::Double(args) => doubling::run(args).await,
    }
}

async fn transfer(args: &TransferArgs) -> Result<(), CommandError> {
    args.source.check_same_hub().await?;
    let partition = args.name.unwrap_or(GroupId(args.id.unwrap_or_default()).partition());
    args.source.connection.rest()?.transfer_partition(partition, args.to).await?;
    eprintln!("moving partition {partition} to node {}", args.to);
    wait_until(&args.source, |status| status.leader_of(partition) == Some(args.to)).await
}

fn refuse(reasons: Vec<String>) -> Result<(), CommandError> {
    if reasons.is_empty() { Ok(()) } else { Err(CommandError::Refused(reasons.join("\n"))) }
}

/// Waits for a change of the leaders. While they move, the hub may not answer.
async fn wait_until(
    source: &SourceArgs,
    is_done: impl Fn(&ClusterStatus) -> bool,
) -> Result<(), CommandError> {
    let end = Instant::now() + MOVE_TIME;
    loop {
        match status(source).await {
            Ok(status) if status.is_ready() && is_done(&status) => return Ok(()),
            Ok(_) | Err(CommandError::Client(ClientError::Connect { .. })) => {}
            Err(error) if Instant::now() > end => return Err(error),
            Err(_) => {}
        }
        if Instant::now() > end {
            let what = "the leaders have not moved within 30 s; see `ironhub cluster status`";
            return Err(CommandError::Refused(what.into()));
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

fn show(status: &ClusterStatus) -> Result<(), CommandError> {
    let heading = [
        "NODE",
        "ADDRESS",
        "ZONE",
        "HOST",
        "STATE",
        "VERSION",
        "CONNECTIONS",
        "LEADERS",
        "REPLICAS",
        "SIZE",
        "ROOM",
    ];
    table::print(&heading, status.nodes.iter().map(node_row))?;
    if std::io::stdout().is_terminal() {
        println!();
    }
    let heading = ["PARTITION", "LEADER", "REPLICAS", "LEARNERS", "INDEX", "SIZE", "DEVICES"];
    table::print(&heading, status.partitions.iter().map(partition_row))?;
    let moves = &status.moves;
    if !moves.replicas.is_empty() {
        if std::io::stdout().is_terminal() {
            println!();
        }
        table::print(
            &["MOVE OF", "FROM", "TO", "CAUSE", "COPIED", "STATE"],
            moves.replicas.iter().map(move_row),
        )?;
        let time = HumanDuration(Duration::from_secs(moves.remaining_seconds));
        let is_blocked = moves.replicas.iter().any(|planned| planned.state == MoveState::Blocked);
        eprintln!(
            "{} moves remain, and need about {time}{}",
            moves.replicas.len(),
            if is_blocked { " once none is blocked" } else { "" }
        );
    }
    if let Some(doubling) = &status.doubling {
        eprintln!("doubling the partitions to {}: {}", doubling.to, doubling.step);
    }
    if moves.paused {
        eprintln!("warning: moves are paused; run `ironhub cluster resume-moves`");
    }
    status.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    Ok(())
}

fn move_row(planned: &MoveStatus) -> Vec<String> {
    let state = planned.state.label();
    vec![
        planned.partition.to_string(),
        planned.from.to_string(),
        join_ids(planned.to, ","),
        label(planned.cause),
        format!("{} of {}", HumanBytes(planned.copied_bytes), HumanBytes(planned.bytes)),
        if planned.reason.is_empty() {
            state.into()
        } else {
            format!("{state}: {}", planned.reason)
        },
    ]
}

fn node_row(node: &NodeStatus) -> Vec<String> {
    vec![
        node.id.to_string(),
        node.address.clone(),
        node.zone.clone(),
        node.host.clone().unwrap_or_default(),
        node.state.label().into(),
        node.version.clone().unwrap_or_default(),
        node.connections.to_string(),
        node.leaders.to_string(),
        node.replicas.to_string(),
        HumanBytes(node.bytes).to_string(),
        HumanBytes(node.room_bytes).to_string(),
    ]
}

fn partition_row(partition: &PartitionStatus) -> Vec<String> {
    vec![
        partition.name.to_string(),
        join_ids(partition.leader, ","),
        join_ids(&partition.replicas, ","),
        join_ids(&partition.learners, ","),
        partition.applied_index.to_string(),
        HumanBytes(partition.bytes).to_string(),
        partition.devices.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use ironhub_api::replies::cluster::NodeState::{self, Down, Up};
    use ironhub_api::replies::cluster::Readiness;

    use super::*;

    /// A hub with one partition, and nodes in these states.
    pub(super) fn status(
        states: &[NodeState],
        replicas: &[u64],
        learners: &[u64],
        behind: &[u64],
    ) -> ClusterStatus {
        let nodes = (1..).map(NodeId).zip(states).map(|(id, &state)| NodeStatus {
            id,
            state,
            ..NodeStatus::default()
        });
        let [wanted, replicas, learners, behind] = [replicas, replicas, learners, behind]
            .map(|ids| ids.iter().copied().map(NodeId).collect());
        let partition = PartitionStatus {
            name: PartitionId::Device(4),
            leader: Some(NodeId(1)),
            replicas,
            wanted,
            learners,
            behind,
            ..PartitionStatus::default()
        };
        ClusterStatus {
            hub: Readiness::Ready,

            nodes: nodes.collect(),
            partitions: vec![partition],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn broken_links_are_named_unless_a_node_is_only_down() {
        let mtu =
            "the link from node 1 to node 3 loses large packets; check the MTU of the network";
        for (state, lossy, expected) in [
            (Down, [].into(), &["node 3 is down"][..]),
            (Down, [NodeId(3)].into(), &["node 3 is down", mtu]),
            (Up, [NodeId(3)].into(), &[mtu]),
            (Up, [].into(), &["node 1 cannot reach node 3"]),
        ] {
            let mut status = status(&[Up, Up, state], &[1, 2, 3], &[], &[]);
            status.nodes[0].unreachable = [NodeId(3)].into();
            status.nodes[0].loses_large_packets = lossy;
            assert_eq!(list_problems(&status), expected);
        }
    }

    #[test]
    fn a_cluster_is_complete_with_all_nodes_and_replicas() {
        let is_complete = |status: ClusterStatus| list_problems(&status).is_empty();
        assert!(is_complete(status(&[Up], &[1], &[], &[])));
        assert!(is_complete(status(&[Up, Up], &[1], &[2], &[])));
        assert!(!is_complete(status(&[Up, Up], &[1], &[], &[])));
        assert!(is_complete(status(&[Up, Up, Up], &[1, 2, 3], &[], &[])));
        assert!(!is_complete(status(&[Up, Up, Up], &[1, 2], &[3], &[])));
        assert!(!is_complete(status(&[Up, Up, Down], &[1, 2, 3], &[], &[])));
        assert!(!is_complete(ClusterStatus::default()));
        assert!(!is_complete(ClusterStatus { awaited_nodes: 2, ..status(&[Up], &[1], &[], &[]) }));
        assert!(!is_complete(ClusterStatus {
            hub: Readiness::Starting,
            ..status(&[Up], &[1], &[], &[])
        }));
        let mut changing = status(&[Up, Up, Up], &[1, 2, 3], &[], &[]);
        changing.partitions[0].changing = true;
        assert!(!is_complete(changing));
        for counts in [(1, 0), (0, 1)] {
            let mut lacking = status(&[Up, Up, Up], &[1, 2, 3], &[], &[]);
            (lacking.nodes[1].missing_files, lacking.nodes[1].lost_files) = counts;
            assert!(!is_complete(lacking));
        }
        let mut stopped = status(&[Up, Up, Up], &[1, 2, 3], &[], &[]);
        stopped.partitions[0].failed = [NodeId(2)].into();
        let problems = list_problems(&stopped);
        assert!(
            matches!(&problems[..], [problem] if problem.contains("partition 4 on node 2")),
            "{problems:?}"
        );
    }
}
