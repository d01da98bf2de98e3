//! All settings of `ironhub serve`. Each is a flag, an environment variable and a key in the TOML file.
//!
//! Flags override variables, and variables override the file. [`ServeArgs`] contains flags and variables,
//! [`FileConfig`](file::FileConfig) the file, and [`Config`] the checked result.

mod args;
mod cluster;
mod connections;
mod console;
mod file;
mod hub;
mod hub_flags;
mod listeners;
mod live_settings;
mod memory;
mod traces;
mod upload;

#[cfg(test)]
mod tests;

pub use args::ServeArgs;
pub use cluster::ClusterConfig;
pub use console::ConsoleConfig;
pub use hub::HubOptions;
pub use listeners::{ListenAddr, ListenAddresses};
pub use live_settings::LiveSettings;

use std::path::PathBuf;
use std::time::Duration;

use ironhub_cluster::partition::limits::SYNC_INTERVAL;
use ironhub_traces::Collector;
use rustls::pki_types::ServerName;

use crate::blob::{StorageSettings, UploadStorage};
use crate::net::admission::Limits;
use crate::net::proxy::TrustedProxies;
use crate::outbound::{Networks, Outbound};

/// An invalid setting. The text contains the key and the solution.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

/// All settings after validation.
#[derive(Clone, Debug)]
pub struct Config {
    /// Directory for all data of this node.
    pub data_dir: PathBuf,
    /// The place of this node in its cluster.
    pub cluster: ClusterConfig,
    /// Initial settings of the hub, if this node creates it.
    pub hub: HubOptions,
    pub listeners: ListenAddresses,
    /// PEM files with the user's own certificate chain and private key.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// Host names and addresses of the hub in addition to its host name.
    pub names: Vec<String>,
    /// Time limit for the login of a client, starting at accept.
    pub handshake_timeout: Duration,
    /// Time after which an idle device actor without a session is removed from memory.
    pub passivate_after: Duration,
    /// Connection limits of all frontends together.
    pub admission: Limits,
    /// Connections closed per second when the node stops or no longer leads.
    pub disconnects_per_second: u32,
    /// Load balancers that send PROXY protocol headers.
    pub proxies: TrustedProxies,
    /// Memory use above which new connections are refused, in bytes.
    pub memory_max: u64,
    /// Free disk space below which telemetry is refused, in bytes; `None` is a twentieth of the file system.
    pub disk_reserve: Option<u64>,
    /// Bytes of the log that are kept for other nodes; `None` depends on the size of the file system.
    pub log_bytes: Option<u64>,
    /// Number of threads for sessions and device actors.
    pub workers: usize,
    /// Shortest time between two syncs of the log on a busy node.
    pub sync_interval: Duration,
    /// Storage for uploaded files.
    pub upload_storage: UploadStorage,
    /// Rules for requests to webhooks and external storage.
    pub outbound: Outbound,
    /// The OpenTelemetry collector for traces of messages.
    pub traces: Option<Collector>,
    pub console: ConsoleConfig,
}

impl Config {
    /// Merges all sources and checks every value.
    pub fn load(args: ServeArgs) -> Result<Self, ConfigError> {
        let mut file = file::FileConfig::read(args.config.as_deref())?;
        let file_listen = file.listen.take().unwrap_or_default();
        let cluster_listen = args.listen.cluster_listen.clone().or(file_listen.cluster.clone());
        let cluster_file = file.cluster.clone().unwrap_or_default();
        let cluster = cluster::merge(args.cluster, cluster_file, cluster_listen)?;
        let hub = HubOptions::merge(args.hub, &mut file, cluster.advertise.is_some())?;
        let limits = file.limits.unwrap_or_default();
        let tls_file = file.tls.unwrap_or_default();
        let console_file = file.console.unwrap_or_default();
        let console = console::merge(args.console, console_file, file_listen.console.clone())?;
        let mut names = args.tls_names.or(tls_file.names).unwrap_or_default();
        names.extend(console.hostname.clone().filter(|name| !names.contains(name)));
        if let Some(name) = names.iter().find(|name| ServerName::try_from(name.as_str()).is_err()) {
            return Err(ConfigError(format!(
                "tls.names: must be host names or IP addresses, found {name:?}"
            )));
        }
        let tls = match (args.tls_cert.or(tls_file.cert), args.tls_key.or(tls_file.key)) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            (Some(_), None) => {
                return Err(ConfigError("tls.key: required with --tls-cert; set --tls-key".into()));
            }
            (None, Some(_)) => {
                return Err(ConfigError(
                    "tls.cert: required with --tls-key; set --tls-cert".into(),
                ));
            }
        };
        let outbound_file = file.outbound.unwrap_or_default();
        let handshake_timeout = Duration::from_secs(
            args.limits_handshake_seconds.or(limits.handshake_seconds).unwrap_or(30).max(1),
        );
        let proxy_protocol = file_listen.proxy_protocol.clone();
        let disconnects_per_second =
            args.connections.limits_disconnects_per_second.or(limits.disconnects_per_second);
        let (admission, proxies) =
            connections::merge(args.connections, &limits, proxy_protocol, handshake_timeout)?;
        let traces = file.traces.unwrap_or_default();
        let traces = traces::merge(args.traces, traces, cluster.node_id)?;
        let memory_max =
            args.limits_memory_bytes.or(limits.memory_bytes).unwrap_or_else(memory::default_limit);
        Ok(Self {
            data_dir: args.data_dir.or(file.data_dir).unwrap_or_else(|| "./data".into()),
            cluster,
            hub,
            listeners: ListenAddresses::merge(args.listen, file_listen)?,
            tls,
            names,
            handshake_timeout,
            passivate_after: Duration::from_secs(
                args.limits_passivate_seconds.or(limits.passivate_seconds).unwrap_or(60).max(1),
            ),
            admission: admission.within_memory(memory_max),
            disconnects_per_second: disconnects_per_second
                .unwrap_or(connections::DISCONNECTS_PER_SECOND),
            proxies,
            memory_max,
            disk_reserve: args.limits_disk_reserve_bytes.or(limits.disk_reserve_bytes),
            log_bytes: log_bytes(args.limits_log_bytes.or(limits.log_bytes))?,
            workers: args.workers.or(file.workers).unwrap_or_else(cores).clamp(1, 256),
            sync_interval: sync_interval(args.sync_interval_ms.or(file.sync_interval_ms))?,
            upload_storage: upload::storage(args.upload, file.upload.unwrap_or_default())?,
            outbound: outbound(
                args.outbound_allow.or(outbound_file.allow),
                args.outbound_ca_file.or(outbound_file.ca_file),
            )?,
            traces,
            console,
        })
    }

    /// Settings of the storage of the hub `hostname`.
    pub fn storage<'a>(&'a self, hostname: &'a str) -> StorageSettings<'a> {
        StorageSettings {
            data_dir: &self.data_dir,
            hostname,
            uploads: &self.upload_storage,
            outbound: &self.outbound,
        }
    }
}

fn sync_interval(milliseconds: Option<u64>) -> Result<Duration, ConfigError> {
    match milliseconds {
        None => Ok(SYNC_INTERVAL),
        Some(valid @ 0..=50) => Ok(Duration::from_millis(valid)),
        Some(other) => {
            Err(ConfigError(format!("sync_interval_ms: must be 0 to 50, found {other}")))
        }
    }
}

fn log_bytes(bytes: Option<u64>) -> Result<Option<u64>, ConfigError> {
    const MIN: u64 = 1 << 20;
    match bytes {
        Some(small @ ..MIN) => {
            Err(ConfigError(format!("limits.log_bytes: must be at least {MIN}, found {small}")))
        }
        valid => Ok(valid),
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(2, usize::from)
}

/// Validates the PEM file at startup, not at the first request.
fn outbound(allow: Option<Vec<String>>, ca_file: Option<PathBuf>) -> Result<Outbound, ConfigError> {
    let networks = Networks::parse(allow.unwrap_or_default())
        .map_err(|error| ConfigError(format!("outbound.allow: {error}")))?;
    Outbound::new(networks, ca_file)
        .map_err(|error| ConfigError(format!("outbound.ca_file: {error}")))
}
