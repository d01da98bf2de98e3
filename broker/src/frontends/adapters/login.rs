//! The login of adapters: a token of a shared access policy with GatewayConnect, or the identity of an edge device.

use ironhub_api::requests::edge::LogInEdgeDevice;
use ironhub_domain::HubError;
use ironhub_domain::auth::{AnyId, Permissions, Principal, SasToken, authenticate_policy};
use ironhub_domain::ids::{DeviceId, IdentityId};
use ironhub_domain::time::UnixMs;
use tonic::metadata::MetadataMap;

use crate::clock;
use crate::net::{Identity, Peer};
use crate::router::Router;
use crate::router::request::{Credentials, EdgeDeviceLogin};

/// An authenticated adapter.
#[derive(Clone, Debug)]
pub(super) enum AdapterLogin {
    /// Its devices need their own credentials.
    Policy(Principal),
    /// It may also connect the devices below this edge device without their credentials.
    EdgeDevice(EdgeDeviceLogin),
}

impl AdapterLogin {
    /// Verifies the metadata of a call.
    pub(super) async fn verify(
        metadata: &MetadataMap,
        peer: &Peer,
        router: &Router,
    ) -> Result<Self, HubError> {
        let token = ascii(metadata, "authorization")?;
        match (ascii(metadata, "ironhub-gateway")?, token) {
            (Some(device), token) => {
                let credentials = Credentials { token: token.map(str::to_owned), certificate: peer.certificate.clone(), client: Some(peer.client()), ..Credentials::default() };
                let device = DeviceId::new(device)?;
                log_in(device, credentials, router).await
            }
            (None, Some(token)) => Ok(Self::Policy(policy(token, router)?)),
            (None, None) => Err(HubError::Unauthorized(
                "the metadata `authorization` is missing, or `ironhub-gateway` for a client certificate".into(),
            )),
        }
    }

    /// Verifies a new token of the adapter. It must belong to the same policy or edge device.
    pub(super) async fn renew(&self, token: &str, router: &Router) -> Result<Self, HubError> {
        Ok(match self {
            Self::Policy(current) => {
                let renewed = policy(token, router)?;
                if renewed.policy != current.policy {
                    let why = format!("the token must belong to policy {:?}", current.policy);
                    return Err(HubError::Unauthorized(why));
                }
                Self::Policy(renewed)
            }
            Self::EdgeDevice(current) => {
                let device = current.device.clone();
                let credentials = Credentials::token(token);
                log_in(device, credentials, router).await?
            }
        })
    }

    /// Whether the credential still exists and has its permission. Does not check the expiry time.
    pub(super) async fn is_valid(&self, router: &Router) -> Result<bool, HubError> {
        match self {
            Self::Policy(principal) => {
                let permissions = router.policies().permissions_of(principal.key);
                Ok(permissions.contains(Permissions::GATEWAY_CONNECT))
            }
            Self::EdgeDevice(login) => {
                router
                    .check_credential(&IdentityId::device(login.device.clone()), login.credential)
                    .await
            }
        }
    }

    /// When the token expires, or `None` for a certificate.
    pub(super) fn expires(&self) -> Option<UnixMs> {
        match self {
            Self::Policy(principal) => Some(principal.expires),
            Self::EdgeDevice(login) => login.expires,
        }
    }

    /// The identity for the connection limits.
    pub(super) fn identity(&self) -> Identity<'_> {
        match self {
            Self::Policy(principal) => Identity::Policy(&principal.policy),
            Self::EdgeDevice(login) => Identity::Device(login.device.as_str()),
        }
    }
}

fn policy(token: &str, router: &Router) -> Result<Principal, HubError> {
    let token = SasToken::parse(token)?;
    let principal =
        authenticate_policy(&token, router.hub_host(), &router.policies(), clock::now())?;
    principal.check(Permissions::GATEWAY_CONNECT, "", &AnyId)?;
    Ok(principal)
}

fn ascii<'a>(metadata: &'a MetadataMap, name: &str) -> Result<Option<&'a str>, HubError> {
    let value = metadata.get(name).map(|value| value.to_str()).transpose();
    value.map_err(|_| HubError::Unauthorized(format!("{name} must be ASCII")))
}

async fn log_in(
    device: DeviceId,
    credentials: Credentials,
    router: &Router,
) -> Result<AdapterLogin, HubError> {
    let login = router.call(LogInEdgeDevice { device, credentials }).await?;
    Ok(AdapterLogin::EdgeDevice(login))
}
