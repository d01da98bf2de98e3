//! The device log, the connections of devices, and the log level.

use std::net::IpAddr;

use hyper::Method;
use ironhub_api::replies::diagnostics::{DeviceLogPage, LogLevels};
use ironhub_api::replies::identities::{ConnectionPage, DisconnectResult};
use serde_json::json;

use super::percent::encode;
use super::rest::{Call, device_path};
use super::{ClientError, RestClient, Target};

impl RestClient {
    /// The newest `top` entries of a device and its modules.
    pub async fn device_log(&self, device: &str, top: u16) -> Result<DeviceLogPage, ClientError> {
        let path = format!("{}/log?top={top}", device_path(device));
        self.fetch(Call::new(Method::GET, path)).await
    }

    /// The newest `top` entries of an address, or else the newest problems of all clients.
    pub async fn client_log(
        &self,
        address: Option<IpAddr>,
        top: u16,
    ) -> Result<DeviceLogPage, ClientError> {
        let call = Call::new(Method::GET, format!("/deviceLog?top={top}"));
        self.fetch(call.parameter("address", address)).await
    }

    /// The connections of a device and its modules, or else those of all devices, from all pages.
    pub async fn connections(&self, device: Option<&str>) -> Result<ConnectionPage, ClientError> {
        let mut path = format!("{}/connections", device.map(device_path).unwrap_or_default());
        let mut all = ConnectionPage::default();
        loop {
            let page: ConnectionPage = self.fetch(Call::new(Method::GET, path)).await?;
            all.connections.extend(page.connections);
            all.missing_nodes.extend(page.missing_nodes);
            all.missing_nodes.sort_by_key(|missing| missing.node);
            all.missing_nodes.dedup_by_key(|missing| missing.node);
            let Some(next) = &page.continuation else { return Ok(all) };
            path = format!("/connections?continuation={}", encode(next));
        }
    }

    /// Closes the connection of a device or module. Returns whether it had one.
    pub async fn disconnect(&self, target: Target<'_>) -> Result<bool, ClientError> {
        let path = target.path("devices") + "/disconnect";
        Ok(self.fetch::<DisconnectResult>(Call::new(Method::POST, path)).await?.was_connected)
    }

    /// The log level of each node.
    pub async fn log_level(&self) -> Result<LogLevels, ClientError> {
        self.fetch(Call::new(Method::GET, "/logLevel")).await
    }

    /// Changes the log level of all nodes. With 0 seconds, it stays until they stop.
    pub async fn set_log_level(
        &self,
        filter: &str,
        seconds: u64,
    ) -> Result<LogLevels, ClientError> {
        let level = json!({"filter": filter, "seconds": seconds});
        self.fetch(Call::new(Method::PUT, "/logLevel").json(&level)).await
    }

    /// Returns to the log level with which each node started.
    pub async fn reset_log_level(&self) -> Result<LogLevels, ClientError> {
        self.fetch(Call::new(Method::DELETE, "/logLevel")).await
    }
}
