//! Options for the broker's addresses, TLS, and the devices and their credentials.

use std::fs;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::sas::{self, ConnectionString, ConnectionStringError};
use crate::service::Service;
use crate::tls::{self, TlsError};

/// The variable in `hub.env` (design.md 8) with the connection string of a policy.
const HUB_ENV_NAME: &str = "IRONHUB_SERVICE_CONNECTION_STRING";
/// Sent in the MQTT user name (device-protocols.md 2.1).
pub const API_VERSION: &str = "2021-04-12";

#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error("cannot resolve {name}: {cause}")]
    Resolve { name: String, cause: std::io::Error },
    #[error("{0} has no IP address")]
    NoAddress(String),
    #[error("TLS requires --ca FILE, or --data-dir DIR with the ca.pem of the hub")]
    NoCa,
    #[error("'{0}' is not a valid server name; use --server-name")]
    ServerName(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot read {path}: {cause}")]
    File { path: PathBuf, cause: std::io::Error },
    #[error("{0} has no line {1}=...")]
    HubEnv(PathBuf, &'static str),
    /// `place` is the option, or the file and line.
    #[error("{place}: {cause}")]
    ConnectionString { place: String, cause: ConnectionStringError },
    /// The connection string of a device instead of a policy, or vice versa.
    #[error("{place}: {missing} is missing")]
    WrongKind { place: String, missing: &'static str },
    #[error("{path} contains {found} devices, but {wanted} are required")]
    TooFewDevices { path: PathBuf, found: usize, wanted: usize },
    #[error(
        "no credentials: use --policy-connection-string, --devices-file, or --data-dir with the hub.env of a hub; \
         or --no-auth for brokers that accept anonymous clients"
    )]
    NoCredentials,
    #[error(
        "--create requires the connection string of a policy (iothubowner or registryReadWrite)"
    )]
    CreateWithoutPolicy,
}

/// Options for an MQTT listener and the credentials.
#[derive(Debug, Clone, clap::Args)]
pub struct TargetArgs {
    #[command(flatten)]
    pub access: AccessArgs,
    /// Port for addresses without a port [default: 1883, 8883 with --tls, 443 with --ws]
    #[arg(long)]
    pub port: Option<u16>,
    /// Use TLS 1.2 or 1.3; the certificate is always verified
    #[arg(long)]
    pub tls: bool,
    /// Use MQTT over WebSocket on the HTTPS port of the hub; implies --tls
    #[arg(long)]
    pub ws: bool,
}

/// Options for the hosts and the credentials.
#[derive(Debug, Clone, clap::Args)]
pub struct AccessArgs {
    /// Addresses of the broker, separated by commas; devices are distributed evenly among them
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1", value_name = "HOST[:PORT]")]
    pub host: Vec<String>,
    /// PEM file with the trusted CA certificates [default: DIR/ca.pem with --data-dir]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Expected name in the server certificate [default: HostName of the connection string, or --host]
    #[arg(long, value_name = "NAME")]
    pub server_name: Option<String>,
    /// Sign SAS tokens with the key of this policy (device or iothubowner):
    /// HostName=..;SharedAccessKeyName=..;SharedAccessKey=..
    #[arg(
        long,
        value_name = "STRING",
        env = "IRONHUB_SERVICE_CONNECTION_STRING",
        hide_env_values = true
    )]
    pub policy_connection_string: Option<String>,
    /// Use the devices in this file, which contains one device connection string per line
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id_prefix", "first", "no_auth"])]
    pub devices_file: Option<PathBuf>,
    /// Data directory of a hub; reads the policy from hub.env and the CA certificates from ca.pem, and overrides
    /// --policy-connection-string
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Connect without user name and password (for mosquitto, rumqttd or sink)
    #[arg(long)]
    pub no_auth: bool,
    /// Prefix of the device ids, which end with a number
    #[arg(long, default_value = "load-", value_name = "TEXT")]
    pub id_prefix: String,
    /// Number of the first device
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub first: u32,
}

impl TargetArgs {
    /// Resolves the addresses and sets up TLS. The host name of `fleet` is the default for the certificate's name.
    pub fn target(&self, fleet: &Fleet) -> Result<Target, TargetError> {
        let port = self.port();
        let mut addresses = Vec::new();
        for host in &self.access.host {
            addresses.push(resolve(host, port)?);
        }
        let tls = if self.tls || self.ws { Some(self.access.tls_target(fleet)?) } else { None };
        Ok(Target { addresses, tls, websocket: self.ws })
    }

    /// The port for addresses without a port.
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(match (self.ws, self.tls) {
            (true, _) => 443,
            (false, true) => 8883,
            (false, false) => 1883,
        })
    }

    /// Returns a client for the REST API of the first host.
    pub fn service(&self, fleet: &Fleet, https_port: u16) -> Result<Service, TargetError> {
        let mut address = self.target(fleet)?.address(0);
        address.set_port(https_port);
        let tls = Some(self.access.tls_target(fleet)?);
        Service::with_policy(Target { addresses: vec![address], tls, websocket: false }, fleet)
    }
}

impl AccessArgs {
    /// Sets up TLS. Also needed without `--tls`, because the REST API uses HTTPS.
    pub fn tls_target(&self, fleet: &Fleet) -> Result<TlsTarget, TargetError> {
        let ca = match (&self.ca, &self.data_dir) {
            (Some(file), _) => file.clone(),
            (None, Some(directory)) => directory.join("ca.pem"),
            (None, None) => return Err(TargetError::NoCa),
        };
        let host = self.host.first().map(|host| without_port(host));
        let name = self.server_name.as_deref().or(fleet.hub_name()).or(host).unwrap_or_default();
        let server = ServerName::try_from(name.to_owned())
            .map_err(|_| TargetError::ServerName(name.to_owned()))?;
        Ok(TlsTarget { connector: tls::connector(&ca)?, server })
    }

    fn policy_fleet(&self, place: String, text: &str) -> Result<Fleet, TargetError> {
        let parsed = parse(&place, text)?;
        let missing = "SharedAccessKeyName";
        let Some(policy) = parsed.policy else {
            return Err(TargetError::WrongKind { place, missing });
        };
        Ok(Fleet {
            prefix: self.id_prefix.clone(),
            first: self.first,
            keys: Keys::Policy { host: parsed.host, policy, key: parsed.key },
        })
    }

    /// Returns the devices and their credentials. Fails if `--devices-file` contains fewer than `count` devices.
    pub fn fleet(&self, count: usize) -> Result<Fleet, TargetError> {
        // The policy has the lowest priority, because it may be set in the environment for another purpose.
        if self.no_auth {
            Ok(Fleet { prefix: self.id_prefix.clone(), first: self.first, keys: Keys::None })
        } else if let Some(path) = &self.devices_file {
            let keys = Keys::Devices(read_devices(path, count)?);
            Ok(Fleet { prefix: String::new(), first: 0, keys })
        } else if let Some(directory) = &self.data_dir {
            let value = read_hub_env(directory, HUB_ENV_NAME)?;
            self.policy_fleet(directory.join("hub.env").display().to_string(), &value)
        } else if let Some(text) = &self.policy_connection_string {
            self.policy_fleet("--policy-connection-string".to_owned(), text)
        } else {
            Err(TargetError::NoCredentials)
        }
    }
}

/// Returns a SAS token for the hub, signed with the key of a policy. `place` is the name of the option.
pub fn policy_token(place: &str, text: &str, expiry: u64) -> Result<String, TargetError> {
    let parsed = parse(place, text)?;
    let missing = "SharedAccessKeyName";
    let policy = parsed
        .policy
        .as_deref()
        .ok_or_else(|| TargetError::WrongKind { place: place.to_owned(), missing })?;
    Ok(sas::token(&parsed.key, &parsed.host, Some(policy), expiry))
}

fn parse(place: &str, text: &str) -> Result<ConnectionString, TargetError> {
    ConnectionString::parse(text)
        .map_err(|cause| TargetError::ConnectionString { place: place.to_owned(), cause })
}

fn read_file(path: &Path) -> Result<String, TargetError> {
    fs::read_to_string(path).map_err(|cause| TargetError::File { path: path.to_owned(), cause })
}

/// Returns a variable of the file `hub.env` in a data directory.
pub fn read_hub_env(directory: &Path, name: &'static str) -> Result<String, TargetError> {
    let path = directory.join("hub.env");
    let text = read_file(&path)?;
    let value = text.lines().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
    Ok(value.ok_or(TargetError::HubEnv(path, name))?.trim_matches('"').to_owned())
}

fn read_devices(path: &Path, count: usize) -> Result<Vec<ConnectionString>, TargetError> {
    let text = read_file(path)?;
    let mut devices = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let place = format!("{} line {}", path.display(), number + 1);
        let parsed = parse(&place, line)?;
        if parsed.device_id.is_none() {
            return Err(TargetError::WrongKind { place, missing: "DeviceId" });
        }
        devices.push(parsed);
    }
    if devices.len() < count {
        let path = path.to_owned();
        let found = devices.len();
        return Err(TargetError::TooFewDevices { path, found, wanted: count });
    }
    Ok(devices)
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').map_or(host, |(name, _)| name)
}

pub fn resolve(host: &str, port: u16) -> Result<SocketAddr, TargetError> {
    let found =
        if host.contains(':') { host.to_socket_addrs() } else { (host, port).to_socket_addrs() };
    let mut found = found.map_err(|cause| TargetError::Resolve { name: host.to_owned(), cause })?;
    found.next().ok_or_else(|| TargetError::NoAddress(host.to_owned()))
}

/// A TLS client configuration and the expected name of the server.
#[derive(Clone)]
pub struct TlsTarget {
    pub connector: TlsConnector,
    pub server: ServerName<'static>,
}

#[derive(Clone)]
pub struct Target {
    /// Not empty. The devices use them in turn.
    pub addresses: Vec<SocketAddr>,
    pub tls: Option<TlsTarget>,
    pub websocket: bool,
}

impl Target {
    pub fn address(&self, index: usize) -> SocketAddr {
        self.addresses[index % self.addresses.len()]
    }
}

impl std::fmt::Display for Target {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (number, address) in self.addresses.iter().enumerate() {
            write!(out, "{}{address}", if number > 0 { "," } else { "" })?;
        }
        let transport = match (self.websocket, &self.tls) {
            (true, _) => "WebSocket",
            (false, Some(_)) => "TLS",
            (false, None) => "plain TCP",
        };
        write!(out, " ({transport})")
    }
}

enum Keys {
    Policy { host: String, policy: String, key: Vec<u8> },
    Devices(Vec<ConnectionString>),
    None,
}

/// The devices of a run. Their ids and SAS tokens are computed when they connect.
pub struct Fleet {
    prefix: String,
    first: u32,
    keys: Keys,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The client identifier, which is also the device id.
    pub client_id: String,
    /// User name and password.
    pub login: Option<(String, String)>,
}

impl Fleet {
    /// The host name of the hub. `None` if there are no credentials.
    pub fn hub_name(&self) -> Option<&str> {
        match &self.keys {
            Keys::Policy { host, .. } => Some(host),
            Keys::Devices(devices) => devices.first().map(|device| device.host.as_str()),
            Keys::None => None,
        }
    }

    /// Returns the id of device `index`, which must be less than the `count` in [`AccessArgs::fleet`].
    pub fn id(&self, index: usize) -> String {
        match &self.keys {
            Keys::Devices(devices) => devices[index].device_id.clone().unwrap_or_default(),
            Keys::Policy { .. } | Keys::None => {
                format!("{}{}", self.prefix, u64::from(self.first) + index as u64)
            }
        }
    }

    /// Returns the credentials of device `index`. `expiry` of the SAS token is in seconds since 1970.
    pub fn identity(&self, index: usize, expiry: u64) -> Identity {
        let client_id = self.id(index);
        let (host, key, policy) = match &self.keys {
            Keys::Policy { host, policy, key } => (host, key, Some(policy.as_str())),
            Keys::Devices(devices) => (&devices[index].host, &devices[index].key, None),
            Keys::None => return Identity { client_id, login: None },
        };
        let user_name = format!("{host}/{client_id}/?api-version={API_VERSION}");
        let password = sas::token(key, &format!("{host}/devices/{client_id}"), policy, expiry);
        Identity { client_id, login: Some((user_name, password)) }
    }

    /// The key of the policy, if the fleet has one.
    pub fn policy_key(&self) -> Option<&[u8]> {
        match &self.keys {
            Keys::Policy { key, .. } => Some(key),
            Keys::Devices(_) | Keys::None => None,
        }
    }

    /// Returns the host name of the hub and a SAS token for its REST API.
    pub fn registry_login(&self, expiry: u64) -> Result<(String, String), TargetError> {
        match &self.keys {
            Keys::Policy { host, policy, key } => {
                Ok((host.clone(), sas::token(key, host, Some(policy), expiry)))
            }
            Keys::Devices(_) | Keys::None => Err(TargetError::CreateWithoutPolicy),
        }
    }
}

#[cfg(test)]
mod tests;
