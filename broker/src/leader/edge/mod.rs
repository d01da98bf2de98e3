//! Edge devices as gateways: which identities they may connect, and which part of the registry they may read.
//!
//! Parents and children are in different partitions. Their records are read one after the other and may change in
//! between. A login through a gateway is therefore checked again when its session is open, and [`review`] checks the
//! sessions again when a gateway changes.

mod adapter;
mod parents;
mod review;
mod scope;

use ironhub_api::requests::registry::{GetDevice, GetModule};
use ironhub_api::requests::steps::{CheckCredential, VerifyCredentials};
use ironhub_api::views::ModuleView;
use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, SasToken};
use ironhub_domain::device::DeviceIdentity;
use ironhub_domain::edge::{Ancestors, EDGE_HUB, edge_hub_signers, is_edge_hub};
use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use tokio::time::Instant;

use super::Leader;
use crate::leader::actor::{GatewayKey, GatewayLogin};
use ironhub_api::views::{Connected, Credentials};

/// The login of a gateway on behalf of another identity.
pub(super) struct GatewayAccess {
    /// The `$edgeHub` that logged in.
    gateway: IdentityId,
    connected: Connected,
    pub(super) login: GatewayLogin,
}

/// Decides which devices an IoT Edge gateway or an adapter may act for.
#[derive(Clone, Copy)]
pub(crate) struct Gateways<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn gateways(&self) -> Gateways<'_> {
        Gateways { leader: self }
    }
}

impl Gateways<'_> {
    /// Like [`Logins::authenticate`], for protocols in which gateways connect the devices and modules below them.
    pub(crate) async fn authenticate_client(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        let since = Instant::now();
        match self.access_to_registered(identity, credentials).await {
            Ok(Some(GatewayAccess { gateway, connected, .. })) => {
                let module = identity.module.is_some();
                let scope = if module { AuthScope::Module } else { AuthScope::Device };
                let auth = AuthMethod { scope, kind: AuthType::SymmetricKey };
                Ok(Connected { auth, gateway: Some(Box::new(gateway)), ..connected })
            }
            Ok(None) => self.leader.logins().authenticate(identity, credentials).await,
            Err(error) => {
                Err(self.leader.logins().refusal(identity, credentials, error, since).await)
            }
        }
    }

    async fn access_to_registered(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Option<GatewayAccess>, HubError> {
        let access = self.gateway_access(identity, credentials).await?;
        if let (Some(_), Some(module)) = (&access, &identity.module) {
            self.get_module(&identity.device, module).await?;
        }
        Ok(access)
    }

    /// Returns the gateway to which the credentials belong, if it may connect `identity`. Returns `None` if the
    /// credentials do not belong to a gateway, or if the identity is that gateway's own `$edgeHub`.
    ///
    /// Only the registry determines the hierarchy. The `auth-chain` of the client is ignored.
    pub(super) async fn gateway_access(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Option<GatewayAccess>, HubError> {
        let token = credentials.token.as_deref().and_then(|token| SasToken::parse(token).ok());
        let signers = token.map_or_else(Vec::new, |token| edge_hub_signers(&token));
        if signers.is_empty() {
            return Ok(None);
        }
        if is_edge_hub(identity.module.as_ref()) {
            let device = identity.device.as_str();
            for signer in &signers {
                // A device whose id differs only in letter case is another gateway, if it exists.
                let is_own = signer.as_str() == device
                    || (signer.as_str().eq_ignore_ascii_case(device)
                        && self.record(signer).await?.is_none());
                if is_own {
                    return Ok(None);
                }
            }
        }
        let mut refused = HubError::Unauthorized("the token does not belong to a gateway".into());
        for signer in signers {
            match self.log_in(signer, credentials).await {
                Ok(access) if self.may_connect(identity, access.login.key).await? => {
                    return Ok(Some(access));
                }
                Ok(GatewayAccess { gateway, .. }) => {
                    let why = format!("{identity} is not below {}", gateway.device);
                    refused = HubError::Unauthorized(why);
                }
                // The token has a valid signature, so it belongs to no other gateway.
                Err(error @ HubError::DeviceDisabled(_)) => return Err(error),
                // The token may belong to a gateway that could not be checked.
                Err(_) if refused.class().is_temporary() => {}
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }

    /// Verifies that the token is signed with a key of this device's `$edgeHub`.
    async fn log_in(
        self,
        device: DeviceId,
        credentials: &Credentials,
    ) -> Result<GatewayAccess, HubError> {
        let gateway = IdentityId::module(device, ModuleId::new(EDGE_HUB)?);
        let verify =
            VerifyCredentials { identity: gateway.clone(), credentials: credentials.clone() };
        let connected = self.leader.call(verify).await?;
        let key = gateway_key(&gateway.device, connected.credential)?;
        let login = GatewayLogin { key, expires: connected.token_expires };
        Ok(GatewayAccess { gateway, connected, login })
    }

    /// Whether the gateway with this key may connect `identity`, according to the current registry.
    pub(super) async fn may_connect(
        self,
        identity: &IdentityId,
        key: GatewayKey,
    ) -> Result<bool, HubError> {
        let Some(device) = self.record(&identity.device).await? else { return Ok(false) };
        let ancestors = self.ancestors(&device).await?;
        let mut gateways = ancestors.gateways_for(identity.module.as_ref());
        let Some(gateway) = gateways.find(|gateway| key.is_of(gateway)) else {
            return Ok(false);
        };
        if let Some(credential) = key.device_credential() {
            let identity = IdentityId::device(gateway.clone());
            return self.leader.call(CheckCredential { identity, credential }).await;
        }
        match self.get_module(gateway, &ModuleId::new(EDGE_HUB)?).await {
            Ok(edge_hub) => Ok(key.is_one_of(&edge_hub.identity.keys())),
            Err(HubError::DeviceNotFound(_) | HubError::ModuleNotFound(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the edge device whose `$edgeHub` has this credential. Returns `Unauthorized` unless the device is an
    /// enabled edge device and the credential is the module's own key.
    pub(crate) async fn gateway(
        self,
        device: &DeviceId,
        credential: CredentialMark,
    ) -> Result<DeviceIdentity, HubError> {
        gateway_key(device, credential)?;
        let gateway = self.record(device).await?;
        gateway.filter(|gateway| gateway.iot_edge && gateway.is_enabled()).ok_or_else(|| {
            HubError::Unauthorized(format!("{device} is not an enabled edge device"))
        })
    }

    /// Checks that the gateway may manage the modules of a device: the device must be enabled and below the gateway.
    pub(crate) async fn check_below(
        self,
        gateway: &DeviceIdentity,
        device: &DeviceId,
    ) -> Result<(), HubError> {
        if let Some(record) = self.record(device).await?.filter(DeviceIdentity::is_enabled)
            && self.ancestors(&record).await?.gateways().contains(&gateway.id)
        {
            return Ok(());
        }
        Err(not_below(device, gateway))
    }

    /// The gateways above a device. Their records are read one by one.
    async fn ancestors(self, device: &DeviceIdentity) -> Result<Ancestors, HubError> {
        let mut ancestors = Ancestors::new(device);
        while let Some(needed) = ancestors.needs().cloned() {
            ancestors.take(self.record(&needed).await?.as_ref());
        }
        Ok(ancestors)
    }

    /// Asks the leader of a device for one of its modules.
    pub(super) async fn get_module(
        self,
        device: &DeviceId,
        module: &ModuleId,
    ) -> Result<ModuleView, HubError> {
        self.leader.call(GetModule { device: device.clone(), module: module.clone() }).await
    }

    async fn record(self, device: &DeviceId) -> Result<Option<DeviceIdentity>, HubError> {
        match self.leader.call(GetDevice { device: device.clone() }).await {
            Ok(view) => Ok(Some(view.identity)),
            Err(HubError::DeviceNotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn gateway_key(gateway: &DeviceId, credential: CredentialMark) -> Result<GatewayKey, HubError> {
    GatewayKey::new(gateway, credential).ok_or_else(|| {
        HubError::Unauthorized(format!("this requires a key of {gateway}/{EDGE_HUB}"))
    })
}

/// The error is the same for existing and for unknown devices.
fn not_below(device: &DeviceId, gateway: &DeviceIdentity) -> HubError {
    HubError::Unauthorized(format!("{device} is not below {}", gateway.id))
}
