//! Reads and writes the identity of a device, in this hub or in a linked one.

use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, IF_MATCH};
use hyper::{Method, Request, StatusCode};
use ironhub_api::requests::registry::{DeleteDevice, GetDevice};
use ironhub_api::requests::steps::StoreOperation;
use ironhub_api::requests::twins::GetTwin;
use ironhub_domain::HubError;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::provisioning::linked_hub::{self, RESPONSE_BYTES_MAX};
use ironhub_domain::provisioning::{EnrollmentId, HubName, Hubs, LinkedHub, Refusal, RefusalCause};
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutMode, RegistryOperation, TwinImport};
use ironhub_domain::twin::{SectionChange, TwinUpdate};

use super::Provisioner;
use super::http_client::FairClient;
use crate::client::percent::encode;
use crate::client::sas::{KeyForm, expiry_from_now, token};
use crate::leader::Leader;

/// Bytes of an error response that a refusal repeats.
const ERROR_BYTES_MAX: usize = 400;

/// An existing identity.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) device: DeviceRequest,
    pub(super) etag: String,
}

/// The identity registry of a hub.
pub(super) enum Registry<'a> {
    Own(&'a Leader),
    Linked(LinkedRegistry<'a>),
}

impl<'a> Provisioner<'a> {
    pub(super) fn open_registry(
        self,
        hubs: Hubs<'a>,
        hub: &HubName,
        enrollment: &'a EnrollmentId,
    ) -> Result<Registry<'a>, Refusal> {
        let HubName::Linked(host) = hub else { return Ok(Registry::Own(self.leader)) };
        let hub = hubs.link(host);
        let hub =
            hub.ok_or_else(|| RefusalCause::NoHub.because(format!("{host} is not linked")))?;
        let http = self.state.http.load_full();
        Ok(Registry::Linked(LinkedRegistry { hub, http, share: enrollment.share() }))
    }
}

impl Registry<'_> {
    pub(super) async fn read(&self, device: &DeviceId) -> Result<Option<Identity>, Refusal> {
        match self {
            Self::Own(leader) => match leader.call(GetDevice { device: device.clone() }).await {
                Ok(view) => {
                    let etag = view.identity.etag.clone();
                    Ok(Some(Identity { device: DeviceRequest::from_device(view.identity), etag }))
                }
                Err(HubError::DeviceNotFound(_)) => Ok(None),
                Err(error) => Err(error.into()),
            },
            Self::Linked(link) => {
                let Some(body) = link.get("devices", device).await? else { return Ok(None) };
                let identity = linked_hub::read_identity(device, &body);
                let (device, etag) = identity.map_err(|error| link.refuse(error))?;
                Ok(Some(Identity { device, etag }))
            }
        }
    }

    /// The tags and all properties of a device.
    pub(super) async fn read_twin(&self, device: &DeviceId) -> Result<TwinImport, Refusal> {
        match self {
            Self::Own(leader) => {
                let twin = leader.call(GetTwin { identity: device.clone().into() }).await?.twin;
                let update = TwinUpdate {
                    tags: Some(SectionChange::Replace(twin.tags)),
                    desired: Some(SectionChange::Replace(twin.desired.values)),
                };
                let reported = Some(twin.reported.values);
                let desired_version = Some(twin.desired.version);
                Ok(TwinImport { update, precondition: IfMatch::Any, reported, desired_version })
            }
            Self::Linked(link) => {
                let body = link.get("twins", device).await?;
                let body = body.ok_or_else(|| HubError::DeviceNotFound(device.to_string()))?;
                linked_hub::read_twin(&body).map_err(|error| link.refuse(error))
            }
        }
    }

    /// Creates an identity, or updates it if it still has this ETag. The twin is written in the same step.
    pub(super) async fn write(
        &self,
        request: DeviceRequest,
        etag: Option<&str>,
        twin: Option<TwinImport>,
    ) -> Result<(), Refusal> {
        match self {
            Self::Own(leader) => {
                let mode = etag.map_or(PutMode::Create, |etag| PutMode::Update(if_match(etag)));
                let operation = RegistryOperation::PutDevice { mode, request, twin };
                Ok(leader.call(StoreOperation { operation }).await?)
            }
            Self::Linked(link) => {
                let body = linked_hub::write_identity(&request, etag, twin.as_ref()).to_string();
                let response = link.send(Method::POST, "devices", None, body).await?;
                link.check_status(response).map(drop)
            }
        }
    }

    /// Deletes an identity, unless it was changed since it was read.
    pub(super) async fn delete(&self, identity: &Identity) -> Result<(), Refusal> {
        let device = identity.device.id.clone();
        match self {
            Self::Own(leader) => {
                let if_match = Some(if_match(&identity.etag));
                Ok(leader.call(DeleteDevice { device, if_match }).await?)
            }
            Self::Linked(link) => {
                let path = format!("devices/{}", encode(device.as_str()));
                let etag = Some(identity.etag.as_str());
                let response = link.send(Method::DELETE, &path, etag, String::new()).await?;
                link.check_status(response).map(drop)
            }
        }
    }
}

fn if_match(etag: &str) -> IfMatch {
    IfMatch::Tags(vec![etag.to_owned()])
}

/// The REST API of a linked hub.
pub(super) struct LinkedRegistry<'a> {
    pub(super) hub: &'a LinkedHub,
    pub(super) http: Arc<FairClient>,
    /// The requests count for this [share](EnrollmentId::share).
    pub(super) share: &'a str,
}

impl LinkedRegistry<'_> {
    /// Checks that the hub can be reached, and accepts the key for its identities and twins.
    pub(super) async fn check(&self) -> Result<(), Refusal> {
        for path in ["statistics/devices", "statistics/service"] {
            self.check_status(self.send(Method::GET, path, None, String::new()).await?)?;
        }
        Ok(())
    }

    /// Returns `None` if the device does not exist.
    async fn get(&self, collection: &str, device: &DeviceId) -> Result<Option<Bytes>, Refusal> {
        let path = format!("{collection}/{}", encode(device.as_str()));
        match self.send(Method::GET, &path, None, String::new()).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            response => self.check_status(response).map(Some),
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        etag: Option<&str>,
        body: String,
    ) -> Result<(StatusCode, Bytes), Refusal> {
        let LinkedHub { host, port, policy, key, .. } = self.hub;
        let token = token(host, policy, key, KeyForm::Decoded, expiry_from_now());
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{host}{port}/{path}?api-version=2021-04-12"))
            .header(AUTHORIZATION, token.map_err(|error| self.refuse(error))?);
        if let Some(etag) = etag {
            request = request.header(IF_MATCH, format!("\"{etag}\""));
        }
        self.http.send(&format!("hub {host}"), self.share, request, body, RESPONSE_BYTES_MAX).await
    }

    /// A bulk request that fails has the status 400, also after a conflict or an outage, which a retry can solve.
    fn check_status(&self, (status, body): (StatusCode, Bytes)) -> Result<Bytes, Refusal> {
        if status.is_success() {
            return Ok(body);
        }
        let text = String::from_utf8_lossy(&body[..body.len().min(ERROR_BYTES_MAX)]);
        let refusal = self.refuse(format!("status {status}: {text}"));
        if linked_hub::is_temporary(status.as_u16(), &body) {
            return Err(RefusalCause::ServerUnreachable.because(refusal.detail));
        }
        Err(refusal)
    }

    fn refuse(&self, why: impl std::fmt::Display) -> Refusal {
        RefusalCause::LinkedHubRefused.because(format!("hub {}: {why}", self.hub.host))
    }
}
