//! Connection limits, and load balancers that send PROXY protocol headers.

use std::time::Duration;

use super::ConfigError;
use super::file::Limits as LimitsFile;
use crate::net::admission::Limits;
use crate::net::proxy::{TrustedProxies, parse_network};

/// Default limit of pending connections per address. Thousands of devices can share an address and log in within one
/// second.
const PENDING_PER_ADDRESS: usize = 1024;
/// Default limit of connections per device. HTTP clients that open a connection for each request can leave dozens of idle
/// connections for half a minute.
const PER_DEVICE: usize = 100;

/// Default number of connections closed per second, at most as many as a machine with two cores can accept.
pub(super) const DISCONNECTS_PER_SECOND: u32 = 1000;

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ConnectionArgs {
    /// Networks of load balancers that send PROXY protocol headers (v1 or v2), separated by commas, such as 10.0.0.0/8.
    /// Connections from these networks must begin with a header [default: none]
    #[arg(long, env = "IRONHUB_PROXY_PROTOCOL", value_name = "NETWORKS", value_delimiter = ',')]
    pub proxy_protocol: Option<Vec<String>>,

    /// Maximum number of connections [default: derived from the open-file limit]
    #[arg(long, env = "IRONHUB_LIMITS_CONNECTIONS", value_name = "N")]
    pub limits_connections: Option<usize>,

    /// Maximum number of connections from one address (IPv6: /64 network) that are not logged in [default: 1024]
    #[arg(long, env = "IRONHUB_LIMITS_PENDING_PER_ADDRESS", value_name = "N")]
    pub limits_pending_per_address: Option<usize>,

    /// Maximum number of connections of a device and its modules [default: 100]
    #[arg(long, env = "IRONHUB_LIMITS_CONNECTIONS_PER_DEVICE", value_name = "N")]
    pub limits_connections_per_device: Option<usize>,

    /// Connections closed per second when this node stops or no longer leads, so that not all clients log in to another
    /// node at once [default: 1000]
    #[arg(long, env = "IRONHUB_LIMITS_DISCONNECTS_PER_SECOND", value_name = "N")]
    pub limits_disconnects_per_second: Option<u32>,
}

/// Merges and checks the settings. `login_time` is the time limit for the login of a client.
pub(super) fn merge(
    args: ConnectionArgs,
    file: &LimitsFile,
    proxy_protocol: Option<Vec<String>>,
    login_time: Duration,
) -> Result<(Limits, TrustedProxies), ConfigError> {
    let all = args.limits_connections.or(file.connections).unwrap_or_else(files);
    let pending = args.limits_pending_per_address.or(file.pending_per_address);
    let per_device = args.limits_connections_per_device.or(file.connections_per_device);
    let limits = Limits::new(
        all,
        pending.unwrap_or(PENDING_PER_ADDRESS),
        per_device.unwrap_or(PER_DEVICE),
        login_time,
    );
    let networks = args.proxy_protocol.or(proxy_protocol).unwrap_or_default();
    let networks = networks.iter().map(|text| {
        parse_network(text).ok_or_else(|| {
            ConfigError(format!(
                "listen.proxy_protocol: {text:?} is not a network such as 10.0.0.0/8"
            ))
        })
    });
    Ok((limits, networks.collect::<Result<_, _>>()?))
}

/// Number of files that connections can use: the open-file limit, minus the files that the hub itself needs.
fn files() -> usize {
    /// The database, segment files, outgoing requests and deleted files can use 928. Listeners, links and transfers need more.
    const FILES_RESERVED_MIN: u64 = 1024;
    const FILES_RESERVED_MAX: u64 = 4096;
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: getrlimit and setrlimit only access the struct passed to them.
    let files = unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) != 0 {
            4096
        } else {
            let wanted = libc::rlimit { rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max };
            if libc::setrlimit(libc::RLIMIT_NOFILE, &wanted) == 0 {
                limit.rlim_max
            } else {
                limit.rlim_cur
            }
        }
    };
    let reserved = (files / 8).clamp(FILES_RESERVED_MIN, FILES_RESERVED_MAX);
    usize::try_from(files.saturating_sub(reserved).max(64)).unwrap_or(usize::MAX)
}
