//! Addresses and connection strings for devices.

use ironhub_client::{Address, DeviceConnectionString, Trust};

use super::{
    AMQPS_PORT, ConnectionArgs, ConnectionError, HTTPS_PORT, MQTTS_PORT, Selection, address,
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
        Self::of(&args.select()?)
    }

    pub(super) fn of(selection: &Selection) -> Result<Option<Self>, ConnectionError> {
        let text = selection.options.connection_string.as_deref();
        let Some(text) = text.filter(|text| DeviceConnectionString::is_device_string(text)) else {
            return Ok(None);
        };
        let account = DeviceConnectionString::parse(text)?;
        let files = selection.files()?;
        Ok(Some(Self {
            addresses: DeviceAddresses::of(&account.host, account.port, files.as_ref()),
            trust: Trust { ca_file: selection.ca_file(files.as_ref()) },
            account,
        }))
    }
}
