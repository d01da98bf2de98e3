//! Selects the hub and the credentials of a command.
//!
//! The sources are, in this order: `--connection-string`, its environment variable, and the files of a hub in
//! `--data-dir` (default `./data`).

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use ironhub_client::{
    Address, ClientError, EventHubConnectionString, RestClient, ServiceConnectionString, Trust,
};
use ironhub_domain::auth::is_same_host;

pub use device::{DeviceAddresses, DeviceConnection};

use super::hub_files::{EVENT_HUB_VARIABLE, HubFiles, SERVICE_VARIABLE};

const HTTPS_PORT: u16 = 443;
const AMQPS_PORT: u16 = 5671;
const MQTTS_PORT: u16 = 8883;
const DATA_DIR: &str = "data";

/// Connection options of all commands.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// Connection string of a shared access policy [default: the one in DIR/hub.env]
    #[arg(long, env = SERVICE_VARIABLE, hide_env_values = true, value_name = "STRING")]
    pub connection_string: Option<String>,
    /// Data directory of a hub on this machine [default: ./data]
    #[arg(long, env = "IRONHUB_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// PEM file with the certificate authority of the hub [default: DIR/ca.pem]
    #[arg(long, env = "IRONHUB_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

/// Errors in connection options.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// There is no option, variable or file with a connection string.
    #[error(
        "no hub found: {} does not exist. Run `ironhub serve` in this directory, or select a hub with \
         --data-dir DIR (on this machine), --connection-string STRING or the variable \
         {SERVICE_VARIABLE}", path.display()
    )]
    NotFound {
        /// The missing file.
        path: PathBuf,
    },
    /// The files of the hub exist, but this user cannot read them.
    #[error(
        "cannot read {}: {source}. Run the command as the user that runs the hub, or set --connection-string",
        path.display()
    )]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The connection string is invalid.
    #[error("{0}")]
    Invalid(#[from] ClientError),
}

impl ConnectionError {
    pub(crate) fn no_hub_in(dir: &Path) -> Self {
        Self::NotFound { path: dir.join("hub.env") }
    }
}

/// Addresses and credentials for a hub.
#[derive(Clone, Debug)]
pub struct HubConnection {
    /// Credentials for the HTTPS endpoint.
    pub service: ServiceConnectionString,
    /// Credentials for the Event Hubs-compatible endpoint, if known.
    pub event_hub: Option<EventHubConnectionString>,
    /// Connection string of the hub's own storage, if known.
    pub storage: Option<String>,
    /// Address of the HTTPS listener.
    pub https: Address,
    /// Address of the AMQP listener.
    pub amqps: Address,
    /// Addresses for devices.
    pub devices: DeviceAddresses,
    /// Trusted certificate authorities.
    pub trust: Trust,
}

impl HubConnection {
    /// Selects the hub by options, environment and files.
    pub fn find(args: &ConnectionArgs) -> Result<Self, ConnectionError> {
        let event_hub = std::env::var(EVENT_HUB_VARIABLE).ok();
        Self::find_with(args, event_hub, Path::new(DATA_DIR))
    }

    /// Returns a client for the HTTPS endpoint.
    pub fn rest(&self) -> RestClient {
        RestClient {
            account: self.service.clone(),
            address: self.https.clone(),
            trust: self.trust.clone(),
        }
    }

    fn find_with(
        args: &ConnectionArgs,
        event_hub: Option<String>,
        default_dir: &Path,
    ) -> Result<Self, ConnectionError> {
        let explicit = args.explicit_string();
        let (dir, files) = files(args, default_dir)?;
        let Some(explicit) = explicit else {
            let files = files.ok_or_else(|| ConnectionError::no_hub_in(dir))?;
            let text = files.service.clone().ok_or_else(|| ConnectionError::no_hub_in(dir))?;
            let service = ServiceConnectionString::parse(&text)?;
            return Self::assemble(args, service, files.event_hub.clone(), Some(&files));
        };
        let service = ServiceConnectionString::parse(explicit)?;
        let files = files.as_ref().filter(|files| belong_to(files, &service.host));
        let event_hub = event_hub.or_else(|| files.and_then(|files| files.event_hub.clone()));
        Self::assemble(args, service, event_hub, files)
    }

    fn assemble(
        args: &ConnectionArgs,
        service: ServiceConnectionString,
        event_hub: Option<String>,
        files: Option<&HubFiles>,
    ) -> Result<Self, ConnectionError> {
        let event_hub = event_hub.map(|text| EventHubConnectionString::parse(&text)).transpose()?;
        let hub_ca = files.and_then(|files| files.ca_file.clone());
        let https =
            address(&service.host, service.port, files.and_then(|files| files.https), HTTPS_PORT);
        let amqps = match &event_hub {
            Some(events) => (events.host.as_str(), events.port),
            None => (service.host.as_str(), None),
        };
        let amqps = address(amqps.0, amqps.1, files.and_then(|files| files.amqps), AMQPS_PORT);
        let devices = DeviceAddresses {
            https: https.clone(),
            ..DeviceAddresses::of(&service.host, None, files)
        };
        let trust = Trust { ca_file: args.ca_file.clone().or(hub_ca) };
        let storage = files.and_then(|files| files.storage.clone());
        Ok(Self { service, event_hub, storage, https, amqps, devices, trust })
    }
}

impl ConnectionArgs {
    /// Returns a client for the HTTPS endpoint of the selected hub.
    pub fn rest(&self) -> Result<RestClient, ConnectionError> {
        Ok(HubConnection::find(self)?.rest())
    }

    /// Returns the connection string, unless it is empty.
    fn explicit_string(&self) -> Option<&str> {
        self.connection_string.as_deref().filter(|text| !text.trim().is_empty())
    }
}

/// Returns the data directory, and the files of the hub in it.
fn files<'a>(
    args: &'a ConnectionArgs,
    default_dir: &'a Path,
) -> Result<(&'a Path, Option<HubFiles>), ConnectionError> {
    let named = args.data_dir.as_deref().filter(|dir| !dir.as_os_str().is_empty());
    let dir = named.unwrap_or(default_dir);
    let files = match HubFiles::read(dir) {
        // If there is a connection string, problems with the default directory do not matter.
        Err(_) if args.explicit_string().is_some() && named.is_none() => None,
        outcome => outcome?,
    };
    Ok((dir, files))
}

/// Whether the files belong to the hub of a connection string. Otherwise they cannot be used with it.
fn belong_to(files: &HubFiles, host: &str) -> bool {
    let own = files.service.as_deref().map(ServiceConnectionString::parse);
    matches!(own, Some(Ok(own)) if is_same_host(&own.host, host))
}

/// Selects the address: the port in the connection string, or the listener of a hub on this machine, or the default port.
fn address(host: &str, port: Option<u16>, local: Option<SocketAddr>, default: u16) -> Address {
    let connect_to = match (port, local) {
        (Some(port), _) => format!("{host}:{port}"),
        (None, Some(local)) => local.to_string(),
        (None, None) => format!("{host}:{default}"),
    };
    Address { host: host.to_owned(), connect_to }
}

mod device;
#[cfg(test)]
mod tests;
