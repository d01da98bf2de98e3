//! The settings of the console that belong to a node. The others are settings of the hub (docs/features/console.md).

use std::io::IsTerminal;
use std::net::SocketAddr;

use ironhub_cli::console::{DEFAULT_ADDRESS, parse_address};
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// Flags and environment variables.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ConsoleArgs {
    /// Loopback address of the console for a browser on this machine, or `off` [default: 127.0.0.1:9601 in a terminal,
    /// otherwise off]
    #[arg(long, env = "IRONHUB_CONSOLE_LISTEN", value_name = "ADDR")]
    pub console_listen: Option<String>,
    /// Host name for browsers, under which the hub does not ask for client certificates
    #[arg(long, env = "IRONHUB_CONSOLE_HOSTNAME", value_name = "NAME")]
    pub console_hostname: Option<String>,
    /// Client secret at the OpenID Connect provider; a public client needs none
    #[arg(
        long,
        env = "IRONHUB_CONSOLE_OIDC_CLIENT_SECRET",
        value_name = "SECRET",
        hide_env_values = true
    )]
    pub console_oidc_client_secret: Option<String>,
}

/// The table `[console]`. It is serialized with only the settings of the hub.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsoleFile {
    enabled: Option<bool>,
    #[serde(skip_serializing)]
    hostname: Option<String>,
    oidc: Option<OidcFile>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct OidcFile {
    issuer: Option<String>,
    client_id: Option<String>,
    #[serde(skip_serializing)]
    client_secret: Option<String>,
    scopes: Option<String>,
    groups_claim: Option<String>,
    viewers: Option<Vec<String>>,
    operators: Option<Vec<String>>,
    owners: Option<Vec<String>>,
}

/// The checked settings.
#[derive(Clone, Default)]
pub struct ConsoleConfig {
    /// The address on which the node does the work of `ironhub console`.
    pub listen: Option<SocketAddr>,
    /// The server name for which the HTTPS listener asks for no client certificate. Browsers would ask their user for one.
    pub hostname: Option<String>,
    pub client_secret: Option<String>,
}

/// Omits the secret, so that it never appears in logs.
impl std::fmt::Debug for ConsoleConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleConfig").field("listen", &self.listen).finish_non_exhaustive()
    }
}

pub(super) fn merge(
    args: ConsoleArgs,
    file: ConsoleFile,
    file_listen: Option<String>,
) -> Result<ConsoleConfig, ConfigError> {
    // The link gives all rights, so by default it never goes to a log file.
    let default = std::io::stderr().is_terminal().then(|| DEFAULT_ADDRESS.to_owned());
    let listen = args.console_listen.or(file_listen).or(default);
    let listen = listen.filter(|text| !text.eq_ignore_ascii_case("off"));
    let listen = listen.as_deref().map(parse_address).transpose();
    let secret = args.console_oidc_client_secret.or(file.oidc.and_then(|oidc| oidc.client_secret));
    Ok(ConsoleConfig {
        listen: listen.map_err(|error| ConfigError(format!("listen.console: {error}")))?,
        hostname: args.console_hostname.or(file.hostname).filter(|name| !name.is_empty()),
        client_secret: secret.filter(|secret| !secret.is_empty()),
    })
}
