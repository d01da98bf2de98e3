//! Flags and environment variables of `ironhub serve`.

use std::path::PathBuf;

use ironhub_cli::duration::parse_seconds;

use super::cluster::ClusterArgs;
use super::connections::ConnectionArgs;
use super::console::ConsoleArgs;
use super::hub_flags::HubArgs;
use super::listeners::ListenArgs;
use super::traces::TraceArgs;
use super::upload::UploadArgs;

/// Options of `ironhub serve`. Each is also an environment variable and a key in the TOML file.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ServeArgs {
    /// TOML file with settings; flags and IRONHUB_* variables override it
    #[arg(long, env = "IRONHUB_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Directory for all data of this node [default: ./data]
    #[arg(long, env = "IRONHUB_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Settings of the hub.
    #[command(flatten)]
    pub hub: HubArgs,

    /// Listeners.
    #[command(flatten)]
    pub listen: ListenArgs,

    /// PEM file with your own certificate chain; reloaded when it changes [default: certificate of the hub's CA]
    #[arg(long, env = "IRONHUB_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,

    /// PEM file with the private key for --tls-cert
    #[arg(long, env = "IRONHUB_TLS_KEY", value_name = "FILE")]
    pub tls_key: Option<PathBuf>,

    /// Further host names and addresses of the hub, for the certificates of its own CA and for tokens
    #[arg(long, env = "IRONHUB_TLS_NAMES", value_name = "NAMES", value_delimiter = ',')]
    pub tls_names: Option<Vec<String>>,

    /// Time limit for the login of a client, in seconds [default: 30]
    #[arg(long, env = "IRONHUB_LIMITS_HANDSHAKE_SECONDS", value_name = "DURATION", value_parser = parse_seconds)]
    pub limits_handshake_seconds: Option<u64>,

    /// Time after which an idle, disconnected device is removed from memory, in seconds [default: 60]
    #[arg(long, env = "IRONHUB_LIMITS_PASSIVATE_SECONDS", value_name = "DURATION", value_parser = parse_seconds)]
    pub limits_passivate_seconds: Option<u64>,

    /// Connection limits.
    #[command(flatten)]
    pub connections: ConnectionArgs,

    /// Memory use above which new connections are refused, in bytes [default: 80% of the container or machine]
    #[arg(long, env = "IRONHUB_LIMITS_MEMORY_BYTES", value_name = "BYTES")]
    pub limits_memory_bytes: Option<u64>,

    /// Free disk space below which telemetry is refused, in bytes; below half of it, all writes are refused [default: 5%
    /// of the file system, 32 MiB to 1 GiB]
    #[arg(long, env = "IRONHUB_LIMITS_DISK_RESERVE_BYTES", value_name = "BYTES")]
    pub limits_disk_reserve_bytes: Option<u64>,

    /// Bytes of the write-ahead log that are kept for nodes that were away, at least 1 MiB [default: 25% of the file system,
    /// 32 MiB to 1 GiB]
    #[arg(long, env = "IRONHUB_LIMITS_LOG_BYTES", value_name = "BYTES")]
    pub limits_log_bytes: Option<u64>,

    /// File uploads.
    #[command(flatten)]
    pub upload: UploadArgs,

    /// PEM file with additional CA certificates for outbound TLS (webhooks, external storage)
    #[arg(long, env = "IRONHUB_OUTBOUND_CA_FILE", value_name = "FILE")]
    pub outbound_ca_file: Option<PathBuf>,

    /// Private networks that webhooks, imports, exports and storage endpoints can reach, such as 127.0.0.1 or
    /// 10.0.0.0/8, separated by commas
    #[arg(long, env = "IRONHUB_OUTBOUND_ALLOW", value_name = "NETWORKS", value_delimiter = ',')]
    pub outbound_allow: Option<Vec<String>>,

    /// The web console.
    #[command(flatten)]
    pub console: ConsoleArgs,
    /// Export of traces.
    #[command(flatten)]
    pub traces: TraceArgs,

    /// Number of threads for connections and device actors [default: number of cores]
    #[arg(long, env = "IRONHUB_WORKERS", value_name = "N")]
    pub workers: Option<usize>,

    /// Shortest time between two disk syncs of a busy node in milliseconds, 0 to 50; a longer one saves CPU time and delays
    /// acknowledgements. With 0, telemetry does not wait for batches either [default: 1]
    #[arg(long, env = "IRONHUB_SYNC_INTERVAL_MS", value_name = "N")]
    pub sync_interval_ms: Option<u64>,

    /// The place of this node in its cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
}
