//! The place of this node in its cluster.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ironhub_cli::duration::parse_seconds;
use ironhub_domain::ids::NodeId;
use serde::Deserialize;

use super::ConfigError;
use super::listeners::{ListenAddr, parse};

/// Default port for traffic between nodes.
const PORT: u16 = 7400;
/// Maximum length of a zone name.
const ZONE_BYTES_MAX: usize = 64;
/// Maximum length of the name of a machine, as in DNS.
const HOST_BYTES_MAX: usize = 253;

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ClusterArgs {
    /// Id of this node in its cluster, from 1 to 4294967295 [default: 1]
    #[arg(long, env = "IRONHUB_NODE_ID", value_name = "N")]
    pub node_id: Option<NodeId>,

    /// Host name or IP address of this node, to which the other nodes connect. Required with --join
    #[arg(long, env = "IRONHUB_ADVERTISE", value_name = "HOST")]
    pub advertise: Option<String>,

    /// Existing or future nodes of the hub. A node without data joins their hub, or creates one together with them
    #[arg(long, env = "IRONHUB_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Option<Vec<String>>,

    /// File with the secret that all nodes of a hub share, at least 32 characters [default: DIR/join-token, generated]
    #[arg(long, env = "IRONHUB_JOIN_TOKEN_FILE", value_name = "FILE")]
    pub join_token_file: Option<PathBuf>,

    /// Failure domain of this node, such as a rack or an availability zone
    #[arg(long, env = "IRONHUB_ZONE", value_name = "NAME")]
    pub zone: Option<String>,

    /// Name of the machine on which this node runs, such as the Kubernetes node. Shows when nodes share a machine
    #[arg(long, env = "IRONHUB_HOST", value_name = "NAME")]
    pub host: Option<String>,

    /// Time after which a node that reaches no leader closes its connections, from 3 to 600 seconds [default: 10]
    #[arg(long, env = "IRONHUB_CLUSTER_ISOLATION_SECONDS", value_name = "DURATION", value_parser = parse_seconds)]
    pub cluster_isolation_seconds: Option<u64>,

    /// Let the only node of a hub finalize an upgrade when it has started. With false, the old program can return [default: true]
    #[arg(long, env = "IRONHUB_CLUSTER_AUTO_FINALIZE", value_name = "BOOL")]
    pub cluster_auto_finalize: Option<bool>,
}

/// The `[cluster]` table.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterFile {
    pub node_id: Option<NodeId>,
    pub advertise: Option<String>,
    pub join: Option<Vec<String>>,
    pub join_token_file: Option<PathBuf>,
    pub zone: Option<String>,
    pub host: Option<String>,
    #[serde(default, deserialize_with = "super::file::seconds")]
    pub isolation_seconds: Option<u64>,
    pub auto_finalize: Option<bool>,
    pub replace_after_seconds: Option<serde_json::Value>,
    pub move_bytes_per_second: Option<u64>,
}

/// The checked settings.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    pub node_id: NodeId,
    /// Host name or IP address that other nodes connect to. `None` if the node is alone.
    pub advertise: Option<String>,
    /// Addresses of other nodes.
    pub join: Vec<String>,
    /// File with the join token.
    pub join_token_file: Option<PathBuf>,
    /// Failure domain of this node; may be empty.
    pub zone: String,
    /// The machine on which this node runs; may be empty.
    pub host: String,
    /// Time for which sessions wait for a leader, and a leader for the sessions of a node.
    pub isolation: Duration,
    /// Whether a node that is alone finalizes an upgrade.
    pub auto_finalize: bool,
    /// Address of the listener for other nodes.
    pub listen: ListenAddr,
    /// Whether the operator chose this address. Otherwise a node that is alone works without it.
    pub is_listener_required: bool,
}

/// Merges and checks the settings. `listen` is the address of the cluster port.
pub(super) fn merge(
    args: ClusterArgs,
    file: ClusterFile,
    listen: Option<String>,
) -> Result<ClusterConfig, ConfigError> {
    let node_id = args.node_id.or(file.node_id).unwrap_or(NodeId(1));
    if !(NodeId(1)..=NodeId::MAX).contains(&node_id) {
        return refuse(format!("cluster.node_id: must be 1 to {}, found {node_id}", u32::MAX));
    }
    let advertise = args.advertise.or(file.advertise);
    if let Some(host) = &advertise
        && (host.is_empty() || host.contains(['/', ' ', ',']))
    {
        return refuse(format!(
            "cluster.advertise: must be a host name or IP address, found {host:?}"
        ));
    }
    let join = args.join.or(file.join).unwrap_or_default();
    if let Some(wrong) = join.iter().find(|address| !has_port(address)) {
        return refuse(format!("cluster.join: must be HOST:PORT, found {wrong:?}"));
    }
    if !join.is_empty() && advertise.is_none() {
        return refuse(
            "cluster.advertise: required with --join; set it to the address of this node".into(),
        );
    }
    let join_token_file = args.join_token_file.or(file.join_token_file);
    let zone = args.zone.or(file.zone).unwrap_or_default();
    if zone.len() > ZONE_BYTES_MAX {
        return refuse(format!("cluster.zone: must be at most {ZONE_BYTES_MAX} bytes"));
    }
    let host = args.host.or(file.host).unwrap_or_default();
    if host.len() > HOST_BYTES_MAX {
        return refuse(format!("cluster.host: must be at most {HOST_BYTES_MAX} bytes"));
    }
    let isolation = args.cluster_isolation_seconds.or(file.isolation_seconds).unwrap_or(10);
    if !(3..=600).contains(&isolation) {
        return refuse(format!("cluster.isolation_seconds: must be 3 to 600, found {isolation}"));
    }
    let is_listener_required = listen.is_some() || advertise.is_some();
    let listen = match listen {
        Some(text) => parse("listen.cluster", &text)?,
        None if advertise.is_some() => ListenAddr::At(SocketAddr::from(([0, 0, 0, 0], PORT))),
        None => ListenAddr::At(SocketAddr::from(([127, 0, 0, 1], PORT))),
    };
    if advertise.is_some() && listen == ListenAddr::Off {
        return refuse("listen.cluster: cannot be off with --advertise".into());
    }
    Ok(ClusterConfig {
        node_id,
        advertise,
        join,
        join_token_file,
        zone,
        host,
        isolation: Duration::from_secs(isolation),
        auto_finalize: args.cluster_auto_finalize.or(file.auto_finalize).unwrap_or(true),
        listen,
        is_listener_required,
    })
}

fn has_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn refuse<T>(reason: String) -> Result<T, ConfigError> {
    Err(ConfigError(reason))
}
