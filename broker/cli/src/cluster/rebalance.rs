//! `ironhub connection rebalance`: moves connections from the fullest nodes to the others.

use std::time::Duration;

use clap::Args;
use ironhub_api::replies::cluster::ClusterStatus;
use ironhub_client::retry;

use crate::connection::ConnectionArgs;
use crate::{CommandError, progress_bar};

/// Time for the last devices to connect again. Azure's SDKs wait up to 10 s.
const RETURN_SECONDS: u64 = 12;
/// A larger hub needs more rounds: with N nodes, a round-robin load balancer sends only 1/N of the closed connections to a new node.
const ROUNDS_PER_NODE: usize = 4;

#[derive(Clone, Debug, Args)]
pub struct RebalanceArgs {
    /// Repeat it until each node has about 75 to 110 % of the mean; exit with 1 if that is not reached
    #[arg(long)]
    pub wait: bool,
    /// Connections that each node closes per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(crate) async fn run(args: &RebalanceArgs) -> Result<(), CommandError> {
    let rest = args.connection.rest()?;
    let mut before = retry(async || rest.cluster().await).await?;
    for _ in 0..ROUNDS_PER_NODE * before.nodes.len() {
        let round = retry(async || rest.rebalance_connections(args.rate).await).await?;
        if round.closing.is_empty() {
            eprintln!("no node has surplus connections of devices");
            return Ok(());
        }
        for (node, count) in &round.closing {
            eprintln!("node {node} closes {count} connections within {} s", round.seconds);
        }
        if !args.wait {
            return Ok(());
        }
        let bar = progress_bar::percentage(round.seconds, "closing");
        let mut after = before.clone();
        for second in 0..round.seconds + RETURN_SECONDS {
            tokio::time::sleep(Duration::from_secs(1)).await;
            bar.inc(1);
            after = retry(async || rest.cluster().await).await?;
            // The numbers in the status are up to two seconds old.
            if second > round.seconds + 1 && count_connections(&after) >= count_connections(&before)
            {
                break;
            }
        }
        bar.finish_and_clear();
        let has_moved = before.nodes.iter().any(|node| {
            !round.closing.contains_key(&node.id)
                && after.node(node.id).is_some_and(|now| now.connections > node.connections + 1)
        });
        // A few may return to their node by chance.
        if !has_moved && round.closing.values().sum::<usize>() > 4 * before.nodes.len() {
            break;
        }
        before = after;
    }
    let why = "the devices do not move to the other nodes; check that the load balancer or the DNS name includes all nodes";
    Err(CommandError::Refused(why.into()))
}

fn count_connections(status: &ClusterStatus) -> usize {
    status.nodes.iter().map(|node| node.connections).sum()
}
