//! Selects the devices to simulate, and reads their keys.

use std::collections::HashSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use ironhub_client::device_http::property_header;
use ironhub_client::{DeviceConnectionString, RestClient, Trust};
use serde_json::json;

use super::telemetry::Telemetry;
use super::transport::Identity;
use super::{DEVICES_MAX, Protocol, SimulateArgs};
use crate::CommandError;
use crate::connection::{DeviceAddresses, DeviceConnection, HubConnection};

/// Maximum number of concurrent requests for devices.
const LOOKUPS_MAX: usize = 16;

/// The simulated devices, and the addresses of the hub.
#[derive(Debug)]
pub struct Fleet {
    /// Devices; at least one.
    pub devices: Vec<Identity>,
    /// Addresses of the hub.
    pub addresses: DeviceAddresses,
    /// Trusted certificate authorities.
    pub trust: Trust,
}

impl Fleet {
    /// Selects the devices by the options, and creates missing ones with `--create`.
    pub async fn select(args: &SimulateArgs, telemetry: &Telemetry) -> Result<Self, CommandError> {
        if args.protocol == Protocol::Https {
            // Report invalid properties now, instead of once for each device.
            for (name, value) in &args.properties {
                property_header(name, value)?;
            }
        }
        let identity = |account| Identity {
            account,
            content_type: telemetry.content_type(),
            properties: args.properties.clone(),
        };
        if let Some(DeviceConnection { account, addresses, trust }) =
            DeviceConnection::find(&args.connection)?
        {
            if !args.ids.is_empty() || args.count.is_some() || args.create {
                return Err(CommandError::Usage(
                    "device ids, --count and --create need the connection string of a policy, not of a device".into(),
                ));
            }
            return Ok(Self { devices: vec![identity(account)], addresses, trust });
        }
        let ids = select_ids(args).map_err(CommandError::Usage)?;
        let hub = HubConnection::find(&args.connection)?;
        let rest = hub.rest();
        let accounts = ids.iter().map(|id| account(&rest, id, args.create));
        let accounts: Vec<_> = stream::iter(accounts).buffered(LOOKUPS_MAX).try_collect().await?;
        let devices = accounts.into_iter().map(identity).collect();
        Ok(Self { devices, addresses: hub.devices, trust: hub.trust })
    }
}

/// Returns the device ids. Duplicates are errors.
fn select_ids(args: &SimulateArgs) -> Result<Vec<String>, String> {
    let ids: Vec<String> = match (args.count, &args.prefix) {
        (Some(count), prefix) => {
            let prefix = prefix.as_deref().unwrap_or("sim-");
            (1..=count).map(|number| format!("{prefix}{number}")).collect()
        }
        (None, Some(_)) => return Err("--prefix requires --count".into()),
        (None, None) => args.ids.clone(),
    };
    if ids.is_empty() {
        return Err(
            "no devices selected: set device ids, --count N, or the --connection-string of a device"
                .into(),
        );
    }
    if ids.len() > DEVICES_MAX {
        return Err(format!("too many devices, the maximum is {DEVICES_MAX}"));
    }
    let mut seen = HashSet::new();
    match ids.iter().find(|id| !seen.insert(id.as_str())) {
        // Each device has only one live connection, so two connections would replace each other again and again.
        Some(id) => Err(format!("duplicate device id {id}")),
        None => Ok(ids),
    }
}

async fn account(
    rest: &RestClient,
    id: &str,
    create: bool,
) -> Result<DeviceConnectionString, CommandError> {
    let device = match rest.device(id).await {
        Ok(device) => device,
        Err(error) if error.is_device_not_found() && create => {
            let keys = json!({"primaryKey": "", "secondaryKey": ""});
            let wanted = json!({
                "deviceId": id, "authentication": {"type": "sas", "symmetricKey": keys},
            });
            rest.create_device(id, &wanted).await?
        }
        Err(error) if error.is_device_not_found() => {
            return Err(CommandError::Refused(format!(
                "{error}; use --create to create missing devices"
            )));
        }
        Err(error) => return Err(error.into()),
    };
    let host = rest.account.host.clone();
    match device.authentication.key(false) {
        Some(key) => {
            Ok(DeviceConnectionString { host, port: None, device: id.to_owned(), key: key.into() })
        }
        None => Err(CommandError::Refused(format!(
            "{id} has no key; devices with certificates cannot be simulated"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_arguments::parse_options;

    fn check(line: &str, expected: &str) {
        let args = parse_options(line.split_whitespace()).unwrap();
        let found = match select_ids(&args) {
            Ok(ids) => ids.join(" "),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expected), "{line}: {found}");
    }

    #[test]
    fn device_ids_are_listed_or_generated() {
        check("s a b", "a b");
        check("s --count 3", "sim-1 sim-2 sim-3");
        check("s --count 1 --prefix x", "x1");
        check("s a --prefix x", "--prefix requires");
        check("s", "no devices selected");
        check("s a b a", "duplicate device id a");
        let many: Vec<String> = (0..=DEVICES_MAX).map(|n| n.to_string()).collect();
        check(&format!("s {}", many.join(" ")), "maximum is 500");
    }
}
