//! The connection options of commands, and the addresses and credentials that result from them. [`Selection`] decides
//! between flags, variables and profiles, so no option of a connection may use the attribute `env` of clap.

mod device;
mod profiles;
mod selection;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ironhub_client::{
    Address, ClientError, EventHubConnectionString, RestClient, ServiceConnectionString, Trust,
};

pub use device::{DeviceAddresses, DeviceConnection};
pub use profiles::Profiles;
pub use selection::{HubOptions, Origin, Selection};

use super::hub_files::{DATA_DIR_VARIABLE, SERVICE_VARIABLE};
use selection::PROFILE_VARIABLE;

const HTTPS_PORT: u16 = 443;
const AMQPS_PORT: u16 = 5671;
const MQTTS_PORT: u16 = 8883;

/// Each option names it, because `next_help_heading` would also apply to the options that a command declares later.
pub(crate) const HEADING: &str = "Connection";

/// Connection options of all commands. The fields contain only flags, not variables.
#[derive(Clone, Debug, Default, Args)]
pub struct ConnectionArgs {
    /// Connection string of a shared access policy [env: IRONHUB_SERVICE_CONNECTION_STRING] [default: the one in DIR/hub.env]
    #[arg(long, help_heading = HEADING, value_name = "STRING", value_parser = NonEmptyStringValueParser::new())]
    pub connection_string: Option<String>,
    /// Data directory of a hub on this machine [env: IRONHUB_DATA_DIR] [default: ./data, or else /var/lib/ironhub/data]
    #[arg(long, help_heading = HEADING, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// PEM file with the certificate authority of the hub [env: IRONHUB_CA_FILE] [default: DIR/ca.pem]
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Saved hub of `ironhub profile` [env: IRONHUB_PROFILE]
    #[arg(long, help_heading = HEADING, value_name = "NAME", conflicts_with_all = ["connection_string", "data_dir"])]
    pub profile: Option<String>,
}

/// Options of commands that read the files of a hub instead of connecting to it.
#[derive(Clone, Debug, Default, Args)]
pub struct LocalArgs {
    /// Data directory of a hub on this machine [env: IRONHUB_DATA_DIR] [default: ./data, or else /var/lib/ironhub/data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Saved hub of `ironhub profile` [env: IRONHUB_PROFILE]
    #[arg(long, value_name = "NAME", conflicts_with = "data_dir")]
    pub profile: Option<String>,
}

/// Errors in connection options.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// There is no option, variable or file with a connection string.
    #[error(
        "no hub found: {} does not exist. Run `ironhub serve` in this directory, or select a hub with \
         --data-dir DIR (on this machine), --connection-string STRING, the variable \
         {SERVICE_VARIABLE} or --profile NAME. A node of a new cluster writes this file when the others \
         have joined", path.display()
    )]
    NotFound {
        /// The missing file.
        path: PathBuf,
    },
    /// The files of the hub exist, but this user cannot read them.
    #[error(
        "cannot read {}: {source}. Run the command as the user that runs the hub or with sudo, or set --connection-string",
        path.display()
    )]
    Unreadable {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Two variables select different hubs.
    #[error(
        "both {PROFILE_VARIABLE} and {SERVICE_VARIABLE} are set: unset one of them, or select the hub with a flag"
    )]
    Ambiguous,
    /// The connection string and the data directory in the variables are of different hubs.
    #[error(
        "{SERVICE_VARIABLE} is of another hub than {DATA_DIR_VARIABLE} ({}): unset one of them, or switch to the hub \
         of the directory with: eval \"$(ironhub env)\"", .0.display()
    )]
    Contradiction(PathBuf),
    /// A variable that selects a hub is empty, which is usually a mistake in a script.
    #[error("{variable} is empty: give it a value, or unset it to use profile {profile:?}")]
    EmptyVariable { variable: String, profile: String },
    /// The command needs the files of a hub that only a connection string describes.
    #[error(
        "the hub selected by {0} has no data directory, which this command needs: run it on the hub's machine with \
         --data-dir DIR"
    )]
    NotLocal(Origin),
    /// A profile is missing, or the file of the profiles cannot be read or written.
    #[error("{0}")]
    Profiles(String),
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
    /// Id of the hub in the selected data directory.
    pub hub_id: Option<String>,
}

impl HubConnection {
    /// Selects the hub by flags, variables, profiles and files.
    pub fn find(args: &ConnectionArgs) -> Result<Self, ConnectionError> {
        Self::of(&args.select()?)
    }

    /// Returns the addresses and credentials of a selected hub.
    pub fn of(selection: &Selection) -> Result<Self, ConnectionError> {
        let files = selection.files()?;
        let trust = Trust { ca_file: selection.ca_file(files.as_ref()) };
        let files = files.unwrap_or_default();
        let options = &selection.options;
        let service = options.connection_string.as_ref().or(files.service.as_ref());
        let service = service.ok_or_else(|| ConnectionError::no_hub_in(selection.dir()))?;
        let service = ServiceConnectionString::parse(service)?;
        let event_hub = options.eventhub_connection_string.as_ref().or(files.event_hub.as_ref());
        let event_hub = event_hub.map(|text| EventHubConnectionString::parse(text)).transpose()?;
        let https = address(&service.host, service.port, files.https, HTTPS_PORT);
        let amqps = match &event_hub {
            Some(events) => address(&events.host, events.port, files.amqps, AMQPS_PORT),
            None => address(&service.host, None, files.amqps, AMQPS_PORT),
        };
        let devices = DeviceAddresses {
            https: https.clone(),
            ..DeviceAddresses::of(&service.host, None, Some(&files))
        };
        let storage = options.storage_connection_string.clone().or(files.storage);
        Ok(Self { service, event_hub, storage, https, amqps, devices, trust, hub_id: files.hub_id })
    }

    /// Returns a client for the HTTPS endpoint.
    pub fn rest(&self) -> RestClient {
        RestClient {
            account: self.service.clone(),
            address: self.https.clone(),
            trust: self.trust.clone(),
            hub_id: self.hub_id.clone(),
        }
    }
}

impl ConnectionArgs {
    /// Returns a client for the HTTPS endpoint of the selected hub.
    pub fn rest(&self) -> Result<RestClient, ConnectionError> {
        Ok(HubConnection::find(self)?.rest())
    }

    /// Selects the hub by flags, variables and profiles.
    pub fn select(&self) -> Result<Selection, ConnectionError> {
        Selection::find(self.options())
    }

    /// Returns the address of an admin listener of the selected hub, if it is known. `flag` is the value of `--admin`.
    pub fn admin(&self, flag: Option<&str>) -> Result<Option<String>, ConnectionError> {
        match flag {
            Some(address) => Ok(Some(address.to_owned())),
            None => Ok(self.select()?.admin()),
        }
    }

    pub fn options(&self) -> HubOptions {
        HubOptions {
            profile: self.profile.clone(),
            connection_string: self.connection_string.clone(),
            data_dir: self.data_dir.clone(),
            ca_file: self.ca_file.clone(),
            ..HubOptions::default()
        }
    }
}

impl LocalArgs {
    /// Selects the hub of a command that describes a node. A variable that says where its files are beats the connection
    /// string, so that `ironhub env` can replace an old one.
    pub fn select(&self) -> Result<Selection, ConnectionError> {
        let mut variables = HubOptions::from_environment();
        if variables.data_dir.is_some() || variables.profile.is_some() {
            variables.connection_string = None;
        }
        let mut selection = Selection::find_with(self.options(), variables)?;
        if selection.origin == Origin::Variables && selection.is_local() {
            selection.options.connection_string = None;
        }
        Ok(selection)
    }

    /// Returns the data directory of the hub that other commands connect to.
    pub fn dir(&self) -> Result<PathBuf, ConnectionError> {
        let selection = Selection::find(self.options())?;
        let HubOptions { connection_string, data_dir, .. } = &selection.options;
        if connection_string.is_some() && data_dir.is_none() && !selection.is_local() {
            return Err(ConnectionError::NotLocal(selection.origin));
        }
        Ok(selection.dir().to_owned())
    }

    fn options(&self) -> HubOptions {
        let Self { data_dir, profile } = self.clone();
        HubOptions { data_dir, profile, ..HubOptions::default() }
    }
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
