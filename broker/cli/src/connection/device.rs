//! Addresses and connection strings for devices.

use std::path::Path;

use ironhub_client::{Address, DeviceConnectionString, Trust};

use super::{
    AMQPS_PORT, ConnectionArgs, ConnectionError, DATA_DIR, HTTPS_PORT, MQTTS_PORT, address,
    belong_to, files,
};
use crate::hub_files::HubFiles;

/// Addresses of the listeners for devices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceAddresses {
    /// MQTT over TLS.
    pub mqtts: Address,
    /// AMQP over TLS.
    pub amqps: Address,
    /// HTTPS, and WebSocket for MQTT and AMQP.
    pub https: Address,
}

impl DeviceAddresses {
    pub(super) fn of(host: &str, port: Option<u16>, files: Option<&HubFiles>) -> Self {
        Self {
            mqtts: address(host, port, files.and_then(|files| files.mqtts), MQTTS_PORT),
            amqps: address(host, port, files.and_then(|files| files.amqps), AMQPS_PORT),
            https: address(host, port, files.and_then(|files| files.https), HTTPS_PORT),
        }
    }
}

/// Addresses and credentials for one device.
#[derive(Clone, Debug)]
pub struct DeviceConnection {
    /// Credentials of the device.
    pub account: DeviceConnectionString,
    /// Addresses of the hub. A port in the connection string applies to all listeners.
    pub addresses: DeviceAddresses,
    /// Trusted certificate authorities.
    pub trust: Trust,
}

impl DeviceConnection {
    /// Selects the hub by options. Returns `None` unless the connection string is that of a device.
    pub fn find(args: &ConnectionArgs) -> Result<Option<Self>, ConnectionError> {
        Self::find_with(args, Path::new(DATA_DIR))
    }

    pub(super) fn find_with(
        args: &ConnectionArgs,
        default_dir: &Path,
    ) -> Result<Option<Self>, ConnectionError> {
        let Some(text) =
            args.explicit_string().filter(|text| DeviceConnectionString::is_device_string(text))
        else {
            return Ok(None);
        };
        let account = DeviceConnectionString::parse(text)?;
        let (_, files) = files(args, default_dir)?;
        let files = files.as_ref().filter(|files| belong_to(files, &account.host));
        let hub_ca = files.and_then(|files| files.ca_file.clone());
        Ok(Some(Self {
            addresses: DeviceAddresses::of(&account.host, account.port, files),
            trust: Trust { ca_file: args.ca_file.clone().or(hub_ca) },
            account,
        }))
    }
}
