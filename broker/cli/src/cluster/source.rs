//! The source of the status of a cluster: an admin listener, or the hub.

use std::collections::BTreeSet;

use clap::Args;
use ironhub_api::replies::cluster::ClusterStatus;
use ironhub_client::cluster::admin_status;

use crate::CommandError;
use crate::connection::ConnectionArgs;

/// Where the status comes from.
#[derive(Clone, Debug, Args)]
pub struct SourceArgs {
    /// Admin listener of any node [env: IRONHUB_ADMIN] [default: the one in DIR/listeners.json]
    #[arg(long, value_name = "HOST:PORT")]
    pub admin: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl SourceArgs {
    /// The admin listener only reports. Changes go to the hub of the credentials, which a variable may have selected, so this
    /// function refuses an `--admin` of another hub.
    pub(super) async fn check_same_hub(&self) -> Result<(), CommandError> {
        let Some(admin) = &self.admin else { return Ok(()) };
        let rest = self.connection.rest()?;
        // The command itself reports a hub that does not answer, or waits for it.
        let Ok(of_hub) = rest.cluster().await else { return Ok(()) };
        if is_other_hub(&admin_status(admin).await?, &of_hub) {
            return Err(CommandError::Usage(format!(
                "--admin {admin} is not a node of {}, whose credentials this command would use. Select the hub of \
                 this node with --data-dir, --connection-string or --profile",
                rest.account.host
            )));
        }
        Ok(())
    }
}

/// Asks the admin listener, if its address is known, and otherwise the hub.
pub(super) async fn status(source: &SourceArgs) -> Result<ClusterStatus, CommandError> {
    match source.connection.admin(source.admin.as_deref())? {
        Some(address) => Ok(admin_status(&address).await?),
        None => Ok(source.connection.rest()?.cluster().await?),
    }
}

/// One common node is enough, because a node can have an old list. A node that is joining has none.
fn is_other_hub(of_node: &ClusterStatus, of_hub: &ClusterStatus) -> bool {
    let known = addresses(of_node);
    !known.is_empty() && known.is_disjoint(&addresses(of_hub))
}

fn addresses(status: &ClusterStatus) -> BTreeSet<&str> {
    status.nodes.iter().map(|node| node.address.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use ironhub_api::replies::cluster::NodeStatus;

    use super::*;

    #[test]
    fn a_node_is_of_another_hub_if_it_knows_only_other_nodes() {
        let hub = |addresses: &[&str]| {
            let nodes = addresses
                .iter()
                .map(|&address| NodeStatus { address: address.into(), ..NodeStatus::default() });
            ClusterStatus { nodes: nodes.collect(), ..ClusterStatus::default() }
        };
        for (nodes, expected) in [(&["b1"][..], true), (&["a1", "a3"], false), (&[], false)] {
            assert_eq!(is_other_hub(&hub(nodes), &hub(&["a1", "a2"])), expected, "{nodes:?}");
        }
    }
}
