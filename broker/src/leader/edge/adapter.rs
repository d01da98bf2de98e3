//! Adapters of the gateway API that prove the identity of an edge device. They may connect the devices and modules below
//! this device without credentials of their own.

use ironhub_api::views::{Credentials, EdgeDeviceLogin};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};

use super::Gateways;
use crate::device_log::{self, Cause, Event, Report};
use crate::leader::actor::{GatewayKey, GatewayLogin};

impl Gateways<'_> {
    /// Verifies that the credentials are those of an edge device.
    pub(crate) async fn log_in_edge_device(
        self,
        device: DeviceId,
        credentials: &Credentials,
    ) -> Result<EdgeDeviceLogin, HubError> {
        let identity = IdentityId::device(device.clone());
        let connected = self.leader.logins().authenticate(&identity, credentials).await?;
        let credential = connected.credential;
        let expires = connected.token_expires;
        let login = EdgeDeviceLogin { device, credential, expires };
        gateway_login(&login)?;
        if !self.record(&login.device).await?.is_some_and(|device| device.iot_edge) {
            return Err(HubError::Forbidden(format!("{} is not an edge device", login.device)));
        }
        Ok(login)
    }

    /// Returns the login with which an adapter connects an identity, which must be below the adapter's edge device.
    pub(in crate::leader) async fn check_adapter(
        self,
        identity: &IdentityId,
        adapter: &EdgeDeviceLogin,
    ) -> Result<GatewayLogin, HubError> {
        let login = gateway_login(adapter)?;
        if !self.may_connect(identity, login.key).await? {
            return Err(HubError::Unauthorized(format!(
                "{identity} is not below {}",
                adapter.device
            )));
        }
        Ok(login)
    }

    /// Writes the refused connect of an adapter to the device log.
    pub(in crate::leader) fn record_adapter(
        self,
        identity: IdentityId,
        credentials: &Credentials,
        error: &HubError,
    ) {
        let report = match error {
            HubError::Unauthorized(why) => {
                Report::new(Event::ConnectionRefused, Cause::GatewayNotPermitted, why)
            }
            // The node of the adapter tries again.
            HubError::NoLeader { .. } => return,
            error => device_log::report_error(Event::ConnectionRefused, error),
        };
        self.leader
            .logins()
            .record_claim(report.with_identity(identity).with_client(credentials.client));
    }
}

fn gateway_login(login: &EdgeDeviceLogin) -> Result<GatewayLogin, HubError> {
    let EdgeDeviceLogin { device, credential, expires } = login;
    let key = GatewayKey::of_device(device, *credential).ok_or_else(|| {
        HubError::Unauthorized(format!("this requires a key or certificate of {device}"))
    })?;
    Ok(GatewayLogin { key, expires: *expires })
}
