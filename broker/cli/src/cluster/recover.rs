//! `ironhub cluster recover`: continues with the copies that are left.

use std::path::PathBuf;
use std::pin::Pin;

use clap::Args;
use ironhub_api::replies::MissingNode;
use ironhub_api::replies::cluster::{PartitionCopy, Recovery};
use ironhub_domain::ids::PartitionId;

use crate::output::{format_time, join_ids, print_json, println};
use crate::{CommandError, table};

/// Does the work. The binary provides this function, because it needs the server.
pub type RecoverNode = for<'a> fn(&'a RecoverArgs) -> Pin<Box<dyn Future<Output = Outcome> + 'a>>;
/// The copies, or an error text.
pub type Outcome = Result<Recovery, String>;

pub(super) const EXAMPLES: &str = "\
The disks of two of three nodes are lost for good. Stop the remaining node, show what its copy
contains, and continue with it:
  ironhub cluster recover --data-dir data
  ironhub cluster recover --data-dir data --yes
Then start the node as usual, and the others with empty data directories and --join.

Partition 5 is damaged on two nodes, and `ironhub cluster status` shows no leader for it. Stop the
third node, and start it again afterwards. The other nodes continue meanwhile:
  ironhub cluster recover --data-dir data --partition 5 --yes

All three copies of partition 5 are lost. Start one of their nodes with an empty data directory and
--join, stop it when it is ready, and give up the devices, events and files of this partition:
  ironhub cluster recover --data-dir data --partition 5 --empty --yes

With --partition, the hub deletes all other copies. The command therefore asks the running nodes
first, and refuses if one has a better copy or does not answer. Start all nodes that still have
their data before it. If a node is gone for good, run the command without --yes, and then add --force.

Writes that only the lost copies had are lost. While two of three nodes can still start with their
data, start them instead: then nothing is lost.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// Data directory of this node, which must not run
    #[arg(long, env = "IRONHUB_DATA_DIR", value_name = "DIR", default_value = "data")]
    pub data_dir: PathBuf,
    /// Recover only this partition (system, 0, 1, ...), and keep the other nodes. Can be repeated
    #[arg(long = "partition", value_name = "P")]
    pub partitions: Vec<PartitionId>,
    /// Start these partitions without their data, because all copies are lost
    #[arg(long, requires = "partitions")]
    pub empty: bool,
    /// Do not ask the other nodes for their copies. The hub deletes them even if they are newer
    #[arg(long, requires = "partitions")]
    pub force: bool,
    /// Continue with this copy. Without this option, the command changes nothing
    #[arg(long)]
    pub yes: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

pub(super) async fn run(args: &RecoverArgs, recover: RecoverNode) -> Result<(), CommandError> {
    let outcome = recover(args).await.map_err(CommandError::Refused)?;
    if args.json {
        print_json(&outcome)?;
    } else {
        show(&outcome)?;
    }
    super::refuse(outcome.objections)?;
    let unusable = outcome.partitions.iter().filter_map(|copy| {
        let (name, failure) = (copy.name, copy.failure.as_ref()?);
        Some(format!(
            "the hub works without partition {name}, because its copy cannot be used: {failure}"
        ))
    });
    super::refuse(unusable.collect())
}

fn show(outcome: &Recovery) -> Result<(), CommandError> {
    let rows = outcome.partitions.iter().map(|copy| {
        vec![
            copy.name.to_string(),
            copy.index.to_string(),
            copy.term.to_string(),
            format_time(copy.last_event),
            join_ids(&copy.nodes, ", "),
        ]
    });
    table::print(&["PARTITION", "INDEX", "TERM", "LAST EVENT", "NODES"], rows)?;
    println("")?;
    let is_unusable =
        !outcome.recovered && outcome.partitions.iter().all(|copy| copy.failure.is_some());
    if is_unusable || !outcome.objections.is_empty() {
        return println("Nothing has been changed.");
    }
    for PartitionCopy { name, index, nodes, failure, .. } in &outcome.partitions {
        if *index == 0 && failure.is_none() {
            println(&format!("Partition {name} starts without its devices, events and files."))?;
        } else if *index > 0 && !nodes.is_empty() && !nodes.contains(&outcome.node) {
            println(&format!(
                "The copies of partition {name} on nodes {} may be much newer. Use this one only if they are lost.",
                join_ids(nodes, ", ")
            ))?;
        }
    }
    for MissingNode { node, reason } in &outcome.missing_nodes {
        println(&format!("Node {node} may have a newer copy, but does not answer ({reason})."))?;
    }
    println(&explanation(outcome))
}

fn explanation(outcome: &Recovery) -> String {
    let Recovery { node, lost_nodes, .. } = outcome;
    let missing = "Later writes that the hub acknowledged may be missing: messages, devices, twins and settings.";
    let others = match lost_nodes[..] {
        [] => "The other nodes delete their copies of these partitions, also if they return later, and get new copies.".to_owned(),
        _ => format!(
            "Node {} can return only with an empty data directory. Delete the old data, and never start it again: \
             together, the old nodes would be a second hub.",
            join_ids(lost_nodes, " and node ")
        ),
    };
    let next = if outcome.recovered {
        format!("Node {node} continues with this copy. Start it now.")
    } else {
        format!(
            "Nothing has been changed. With --yes, node {node} continues with this copy. If several copies are left, use the \
             one with the highest term, and among equals the one with the highest index."
        )
    };
    format!("{missing}\n{others}\n{next}")
}

#[cfg(test)]
mod tests {
    use ironhub_domain::ids::NodeId;

    use super::*;

    #[test]
    fn outcome_says_what_may_be_missing_and_what_to_do() {
        for (lost, recovered, expected) in [
            (vec![2, 3], false, ["may be missing", "Node 2 and node 3 can", "--yes, node 1"]),
            (vec![2, 3], true, ["may be missing", "empty data directory", "Start it now"]),
            (vec![], true, ["may be missing", "get new copies", "Start it now"]),
        ] {
            let outcome = Recovery {
                node: NodeId(1),
                lost_nodes: lost.into_iter().map(NodeId).collect(),
                recovered,
                ..Recovery::default()
            };
            let text = explanation(&outcome);
            assert!(expected.iter().all(|part| text.contains(part)), "{text}");
        }
    }
}
