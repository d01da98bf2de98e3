//! Adapters of the gateway API that prove the identity of an edge device. They may connect the devices and modules below
//! this device without credentials of their own.

use ironhub_api::views::{Credentials, EdgeDeviceLogin};
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};

use super::Leader;
use crate::device_log::{self, Cause, Event, Report};
use crate::leader::LocalSession;
use crate::leader::actor::{ConnectRequest, GatewayKey, GatewayLogin};
use crate::metrics::device as meters;

impl Leader {
    /// Verifies that the credentials are those of an edge device.
    pub async fn log_in_edge_device(
        &self,
        device: DeviceId,
        credentials: &Credentials,
    ) -> Result<EdgeDeviceLogin, HubError> {
        let identity = IdentityId::device(device.clone());
        let connected = self.authenticate(&identity, credentials).await?;
        let credential = connected.credential;
        let expires = connected.token_expires;
        let login = EdgeDeviceLogin { device, credential, expires };
        gateway_login(&login)?;
        if !self.record(&login.device).await?.is_some_and(|device| device.iot_edge) {
            return Err(HubError::Forbidden(format!("{} is not an edge device", login.device)));
        }
        Ok(login)
    }

    /// Like [`Leader::connect`], but with the login of an adapter instead of the credentials of the identity, which must
    /// be below the adapter's edge device.
    pub async fn connect_below(
        &self,
        request: ConnectRequest,
        adapter: &EdgeDeviceLogin,
    ) -> Result<LocalSession, HubError> {
        let protocol = request.protocol;
        let model_id = request.model_id.clone();
        let identity = request.identity.clone();
        let client = request.credentials.client;
        let opened = async {
            self.check_admits_sessions()?;
            let login = gateway_login(adapter)?;
            if !self.may_connect(&request.identity, login.key).await? {
                let why = format!("{} is not below {}", request.identity, adapter.device);
                return Err(HubError::Unauthorized(why));
            }
            self.open_with(request, Some(login)).await
        };
        match opened.await {
            Ok((handle, connected, _)) => {
                Ok(LocalSession { handle, connected, model_id, gateway: None })
            }
            Err(error) => {
                meters::login_refused(protocol, error.label());
                let report = match &error {
                    HubError::Unauthorized(why) => {
                        Report::new(Event::ConnectionRefused, Cause::GatewayNotPermitted, why)
                    }
                    error => device_log::report_error(Event::ConnectionRefused, error),
                };
                self.record_claim(report.with_identity(identity).with_client(client));
                Err(error)
            }
        }
    }
}

fn gateway_login(login: &EdgeDeviceLogin) -> Result<GatewayLogin, HubError> {
    let EdgeDeviceLogin { device, credential, expires } = login;
    let key = GatewayKey::of_device(device, *credential).ok_or_else(|| {
        HubError::Unauthorized(format!("this requires a key or certificate of {device}"))
    })?;
    Ok(GatewayLogin { key, expires: *expires })
}
