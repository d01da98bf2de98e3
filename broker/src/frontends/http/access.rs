//! The credentials that operations need. The table of operations names them, and [`admit`] is the only function that
//! checks them, before the operation runs.

use std::fmt;

use http::request::Parts;
use ironhub_api::views::Connected;
use ironhub_domain::HubError;
use ironhub_domain::auth::{CredentialMark, Permissions, Principal};
use ironhub_domain::configuration::ConfigurationId;
use ironhub_domain::edge::is_edge_hub;
use ironhub_domain::event::{AuthMethod, AuthScope};
use ironhub_domain::ids::IdentityId;
use ironhub_domain::job::JobId;

use super::HttpContext;
use super::authorize::{
    authenticate_identity, authenticate_possible_device, authorize, names_policy,
};
use super::errors::HttpError;
use super::operation::Matched;

/// The credentials that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Public,
    /// A token of a shared access policy that has these permissions. The scope of the token includes the resource.
    Policy(Permissions, Resource),
    /// The same, or the credentials of the device in the path.
    PolicyOrDevice(Permissions, Resource),
    /// The credentials of the device or module in the path, or a token of a policy that may connect as any device.
    Identity,
    /// The credentials of the module in the path, which is `$edgeHub`.
    EdgeHub,
    /// The credentials of an enrollment. The operation checks them itself, because its refusals are those of provisioning.
    Enrolled,
}

/// The text for the OpenAPI document.
impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Public => f.write_str("none"),
            Self::Policy(permissions, _) => write!(f, "{permissions}"),
            Self::PolicyOrDevice(permissions, _) => {
                write!(f, "{permissions}, or the key of the device")
            }
            Self::Identity => f.write_str("DeviceConnect, or the key of the device"),
            Self::EdgeHub => f.write_str("the key of $edgeHub"),
            Self::Enrolled => f.write_str("the key or certificate of an enrolled device"),
        }
    }
}

/// The resource that the scope of a token must include. It is often shorter than the path of the request. Otherwise the
/// scope of a device named `query` would include `/devices/query`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resource {
    Path(&'static str),
    /// `devices/{id}` or `devices/{id}/modules/{id}`, followed by this text.
    Device(&'static str),
    /// `twins/{id}` or `twins/{id}/modules/{id}`.
    Twin,
    /// `digitaltwins/{id}`.
    DigitalTwin,
    /// `configurations/{id}`.
    Configuration,
    /// `jobs/v2/{id}`.
    Job,
    /// `certificates/{name}`.
    Certificate,
}

impl Resource {
    /// Returns the path of the resource that a request refers to. Refuses invalid ids.
    fn path(self, matched: &Matched) -> Result<String, HubError> {
        Ok(match self {
            Self::Path(path) => path.to_owned(),
            Self::Device(more) => matched.identity()?.path() + more,
            Self::Twin => matched.identity()?.path().replacen("devices", "twins", 1),
            Self::DigitalTwin => format!("digitaltwins/{}", matched.identity()?.device),
            Self::Configuration => {
                format!("configurations/{}", ConfigurationId::new(matched.id())?)
            }
            Self::Job => format!("jobs/v2/{}", JobId::new(matched.id())?),
            Self::Certificate => format!("certificates/{}", matched.id()),
        })
    }
}

/// The authenticated sender of a request.
pub(super) enum Sender {
    /// Unknown, because the operation is public.
    Anyone,
    /// A service with a shared access policy.
    Service(Principal),
    /// A device or module.
    Identity(Identified),
}

/// A device or module that has proved its identity.
pub(super) struct Identified {
    pub(super) identity: IdentityId,
    pub(super) auth: AuthMethod,
    /// The verified credential, which can be checked again later.
    pub(super) credential: CredentialMark,
}

impl Sender {
    fn of_identity(identity: IdentityId, connected: Connected) -> Self {
        let Connected { auth, credential, .. } = connected;
        Self::Identity(Identified { identity, auth, credential })
    }

    /// Whether the sender may see the keys of the identity that it changes.
    pub(super) fn may_read(&self) -> bool {
        match self {
            Self::Anyone => false,
            Self::Service(principal) => principal.permissions.contains(Permissions::REGISTRY_READ),
            Self::Identity(_) => true,
        }
    }

    /// The name of the shared access policy, or an empty text.
    pub(super) fn policy(&self) -> &str {
        match self {
            Self::Service(principal) => &principal.policy,
            Self::Anyone | Self::Identity(_) => "",
        }
    }

    /// Returns the device or module that sent the request. All operations with [`Access::Identity`] and
    /// [`Access::EdgeHub`] have one.
    pub(super) fn identity(self) -> Result<Identified, HubError> {
        match self {
            Self::Identity(identified) => Ok(identified),
            Self::Anyone | Self::Service(_) => {
                Err(HubError::Unauthorized("the sender is not a device".into()))
            }
        }
    }
}

/// Checks the credentials of a request.
pub(super) async fn admit(
    matched: &Matched,
    head: &Parts,
    context: &HttpContext,
) -> Result<Sender, HttpError> {
    match matched.operation.access {
        Access::Public | Access::Enrolled => Ok(Sender::Anyone),
        Access::Policy(permissions, resource) => {
            let path = resource.path(matched)?;
            Ok(Sender::Service(authorize(&head.headers, context, permissions, &path).await?))
        }
        Access::PolicyOrDevice(permissions, resource) => {
            let path = resource.path(matched)?;
            match authorize(&head.headers, context, permissions, &path).await {
                Ok(principal) => Ok(Sender::Service(principal)),
                Err(refused @ HubError::Unauthorized(_)) => {
                    admit_device(refused, matched, head, context).await
                }
                Err(refused) => Err(refused.into()),
            }
        }
        access @ (Access::Identity | Access::EdgeHub) => {
            let identity = matched.identity()?;
            if access == Access::EdgeHub && !is_edge_hub(identity.module.as_ref()) {
                let why = format!("only $edgeHub may request other identities, not {identity}");
                return Err(HubError::Unauthorized(why).into());
            }
            let connected = authenticate_identity(&identity, head, context).await?;
            Ok(Sender::of_identity(identity, connected))
        }
    }
}

/// Checks the credentials of the device in the path. `refused` is the error for the token of a policy.
async fn admit_device(
    refused: HubError,
    matched: &Matched,
    head: &Parts,
    context: &HttpContext,
) -> Result<Sender, HttpError> {
    let device = IdentityId::device(matched.identity()?.device);
    match authenticate_possible_device(&device, head, context).await {
        // The permission DeviceConnect of a policy is not sufficient: it does not give access to the registry.
        Ok(connected) if connected.auth.scope == AuthScope::Device => {
            Ok(Sender::of_identity(device, connected))
        }
        // Only senders with valid credentials learn that the device is disabled.
        Err(error @ HttpError::Hub(HubError::DeviceDisabled(_))) => Err(error),
        // The credentials are wrong, or the hub cannot check them at the moment.
        Err(error) if !names_policy(head) => Err(error),
        Ok(_) | Err(_) => Err(refused.into()),
    }
}
