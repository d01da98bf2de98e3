//! Reads the files in the data directory of a hub on the same machine (design.md 8): `hub.env`, `ca.pem`, `node.json` and
//! `listeners.json`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::connection::ConnectionError;

/// Variable with the data directory.
pub const DATA_DIR_VARIABLE: &str = "IRONHUB_DATA_DIR";
/// Variable with the service connection string, in `hub.env` and in the environment.
pub const SERVICE_VARIABLE: &str = "IRONHUB_SERVICE_CONNECTION_STRING";
/// Variable with the Event Hubs-compatible connection string.
pub const EVENT_HUB_VARIABLE: &str = "IRONHUB_EVENTHUB_CONNECTION_STRING";

/// Variable with the connection string of the hub's own storage.
pub const STORAGE_VARIABLE: &str = "IRONHUB_STORAGE_CONNECTION_STRING";

/// Contents of the files of a hub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HubFiles {
    /// Value of [`SERVICE_VARIABLE`].
    pub service: Option<String>,
    /// Value of [`EVENT_HUB_VARIABLE`].
    pub event_hub: Option<String>,
    /// Value of [`STORAGE_VARIABLE`].
    pub storage: Option<String>,
    /// Certificate authority of the hub, if the file exists.
    pub ca_file: Option<PathBuf>,
    /// Id of the hub. A directory that contains only the files for clients has none.
    pub hub_id: Option<String>,
    /// Address of the HTTPS listener.
    pub https: Option<SocketAddr>,
    /// Address of the AMQP listener.
    pub amqps: Option<SocketAddr>,
    /// Address of the MQTT listener with TLS.
    pub mqtts: Option<SocketAddr>,
    /// Address of the admin listener.
    pub admin: Option<SocketAddr>,
}

impl HubFiles {
    /// Reads the files in `dir`. Returns `None` if there is no `hub.env`.
    pub fn read(dir: &Path) -> Result<Option<Self>, ConnectionError> {
        let path = dir.join("hub.env");
        let env = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(ConnectionError::Unreadable { path, source }),
        };
        let ca_file = Some(dir.join("ca.pem")).filter(|path| path.exists());
        // This file exists only while the hub runs. Without it, the default ports are used.
        let listeners = read_json(&dir.join("listeners.json"));
        Ok(Some(Self {
            service: variable(&env, SERVICE_VARIABLE),
            event_hub: variable(&env, EVENT_HUB_VARIABLE),
            storage: variable(&env, STORAGE_VARIABLE),
            ca_file,
            hub_id: read_json(&dir.join("node.json"))["hub"].as_str().map(str::to_owned),
            https: listener(&listeners, "https"),
            amqps: listener(&listeners, "amqps"),
            mqtts: listener(&listeners, "mqtts"),
            admin: listener(&listeners, "admin"),
        }))
    }
}

/// Address of the admin listener of a node on this machine.
pub fn admin_address(dir: &Path) -> Option<String> {
    Some(listener(&read_json(&dir.join("listeners.json")), "admin")?.to_string())
}

/// Returns `Null` if the file is missing or invalid.
fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default()
}

fn variable(env: &str, name: &str) -> Option<String> {
    let mut values = env.lines().filter_map(|line| line.trim().split_once('='));
    let (_, value) = values.find(|(key, _)| *key == name)?;
    Some(value.trim().trim_matches('"').to_owned())
}

/// Parses the address of a listener. If it listens on all addresses, use the loopback address.
fn listener(listeners: &Value, name: &str) -> Option<SocketAddr> {
    let mut address: SocketAddr = listeners[name].as_str()?.parse().ok()?;
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    Some(address)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn variables_are_trimmed_and_unquoted() {
        let env = "A=1\n IRONHUB_SERVICE_CONNECTION_STRING=HostName=h;SharedAccessKey=k==\nB=\"x\"";
        assert_eq!(variable(env, SERVICE_VARIABLE).unwrap(), "HostName=h;SharedAccessKey=k==");
        assert_eq!(variable(env, "B").unwrap(), "x");
        assert_eq!(variable(env, "C"), None);
    }

    #[test]
    fn a_listener_on_all_addresses_is_reached_by_loopback() {
        let listeners = json!({"https": "0.0.0.0:8443", "amqps": "[::]:5671", "mqtt": "off"});
        assert_eq!(listener(&listeners, "https").unwrap().to_string(), "127.0.0.1:8443");
        assert_eq!(listener(&listeners, "amqps").unwrap().to_string(), "[::1]:5671");
        assert_eq!(listener(&listeners, "mqtt"), None);
        assert_eq!(listener(&Value::Null, "https"), None);
    }
}
