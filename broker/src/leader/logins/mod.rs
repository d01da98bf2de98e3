//! Opens and resumes the sessions of identities whose partition this node leads.

pub(super) mod refusal;

use std::sync::Arc;

use ironhub_api::session::{
    CloseReason, Control, OpenSession, ResumeSession, SessionReply, SessionRequest,
};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::auth::{
    CredentialMark, IdSpace, RegisteredIds, Resource, SasToken, authenticate_policy,
};
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};
use tokio::time::Instant;

use super::Leader;
use super::actor::{GatewayKey, GatewayLogin, OpenedSession, SessionHandle};
use super::dispatch::calls::confirm_lead;
use crate::leader::actor::is_valid;
use crate::links::{Attach, SessionPort, Terms};
use crate::partition::records;

/// The end of a session on the leader of its device. Dropping it ends the session, unless it was resumed since.
pub struct LocalSession {
    handle: SessionHandle,
    /// Set if a gateway opened the session. Needed to verify the gateway's credentials when they are renewed.
    gateway: Option<Box<(Leader, IdentityId)>>,
}

impl LocalSession {
    /// See [`SessionHandle::try_send`].
    pub(crate) fn try_send(&self, number: u64, request: &SessionRequest) -> Result<(), HubError> {
        if self.renew_through_gateway(number, request) {
            return Ok(());
        }
        self.handle.try_send(number, request)
    }

    /// See [`SessionHandle::send`].
    pub(crate) fn send(&mut self, number: u64, request: SessionRequest) {
        if !self.renew_through_gateway(number, &request) {
            self.handle.send(number, request);
        }
    }

    pub(crate) fn control(&mut self, control: Control) {
        self.handle.control(control);
    }

    /// Returns whether the request is a renewal of a gateway's credentials.
    fn renew_through_gateway(&self, number: u64, request: &SessionRequest) -> bool {
        let (SessionRequest::Renew(credentials), Some(gateway)) = (request, &self.gateway) else {
            return false;
        };
        let (leader, identity) = (**gateway).clone();
        let shown = credentials.clone();
        let login = async move {
            let access = leader.gateways().gateway_access(&identity, &shown).await?;
            Ok(access.map(|access| access.login))
        };
        self.handle.renew_through_gateway(number, (**credentials).clone(), login);
        true
    }
}

/// A session, unless it was closed, and the reply for its node.
type Attached = (Option<LocalSession>, SessionReply);

/// Checks the credentials of devices, opens their sessions, and explains refusals.
#[derive(Clone, Copy)]
pub(crate) struct Logins<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn logins(&self) -> Logins<'_> {
        Logins { leader: self }
    }
}

impl Logins<'_> {
    /// Opens or resumes a session of a client on `node`, if this node leads its partition in `term`.
    ///
    /// Errors: `NoLeader`; for a login also `Unauthorized`, even if the identity does not exist, `DeviceDisabled` and `Busy`.
    pub(crate) async fn attach(
        self,
        node: NodeId,
        term: u64,
        request: Attach,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let context = self.leader.state.context(&request.identity().device);
        let id = context.id();
        let admitted = self.leader.admit(id, Terms { leader: term, system: 0 }, true);
        let (_, partition) = admitted.ok_or(HubError::NoLeader { partition: id })?;
        let attached = match request {
            Attach::Open(request) => self.open_session(request, port).await,
            Attach::Resume(request) => {
                context.resumes().note_session(node);
                self.resume_session(request, port).await
            }
        };
        // A former leader may not know the device, or its session.
        if matches!(
            attached,
            Ok((None, _)) | Err(HubError::Unauthorized(_) | HubError::DeviceDisabled(_))
        ) {
            confirm_lead(&partition).await?;
        }
        attached
    }

    /// Notes that a node has attached all its sessions of a partition, on the link with this number.
    pub(crate) fn note_resumed(self, node: NodeId, link: u64, partition: PartitionId, term: u64) {
        if let Ok(directory) = self.leader.state.directory_at(partition)
            && directory.context().partition().led_term() == Some(term)
        {
            directory.context().resumes().note_complete(node, link);
        }
    }

    /// Authenticates a session and makes it the live session of its identity. An older session is closed and fenced.
    async fn open_session(
        self,
        request: Box<OpenSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let since = Instant::now();
        let identity = request.identity.clone();
        let credentials = request.credentials.clone();
        if let Some(adapter) = &request.adapter {
            let opened = match self.leader.gateways().check_adapter(&identity, adapter).await {
                Ok(login) => self.open_with(request, port, Some(login), false).await,
                Err(error) => Err(error),
            };
            return opened.inspect_err(|error| {
                self.leader.gateways().record_adapter(identity, &credentials, error)
            });
        }
        let opened = async {
            self.catch_up_ids(&identity, &credentials).await?;
            let login = self
                .leader
                .gateways()
                .gateway_access(&identity, &credentials)
                .await?
                .map(|access| access.login);
            self.open_with(request, port, login, login.is_some()).await
        };
        match opened.await {
            Err(error) => Err(self.refusal(&identity, &credentials, error, since).await),
            opened => opened,
        }
    }

    /// Opens the session with the login of a gateway or adapter, or else with the credentials in the request.
    async fn open_with(
        self,
        request: Box<OpenSession>,
        port: Arc<dyn SessionPort>,
        gateway_login: Option<GatewayLogin>,
        is_gateway: bool,
    ) -> Result<Attached, HubError> {
        let identity = request.identity.clone();
        let directory = self.leader.state.directory(&identity.device);
        let device = directory.handle_for_login(&identity.device, request.start)?;
        let OpenedSession { session, admitted } =
            device.connect(request, port, gateway_login).await?;
        // From the CONNACK on, no leader may accept an older session. With a full disk, devices can still connect and read.
        if self.leader.state.links.has_others()
            && let Ok(Err(HubError::NoLeader { .. } | HubError::OutcomeUnknown | HubError::Busy)) =
                admitted.stored.await
        {
            return Err(self.leader.state.context(&identity.device).partition().no_leader());
        }
        // The gateway may have lost its permission before there was a session to close.
        if let Some(gateway_login) = &gateway_login
            && !self.leader.gateways().may_connect(&identity, gateway_login.key).await?
        {
            let why = format!("the gateway may no longer connect {identity}");
            return Err(HubError::Unauthorized(why));
        }
        let gateway = is_gateway.then(|| Box::new((self.leader.clone(), identity)));
        let connected = Box::new(admitted.connected);
        let reply =
            SessionReply::Opened { connected, epoch: admitted.epoch, absence: admitted.absence };
        Ok((Some(LocalSession { handle: session, gateway }), reply))
    }

    async fn resume_session(
        self,
        request: Box<ResumeSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let is_gateway =
            request.adapter.is_none() && GatewayKey::of_session(request.credential, None).is_some();
        let gateway = is_gateway.then(|| Box::new((self.leader.clone(), request.identity.clone())));
        let resumed = match self.leader.existing_actor(&request.identity.device) {
            Err(HubError::DeviceNotFound(_)) => Err(CloseReason::Deleted),
            device => device?.resume(request, port).await?,
        };
        Ok(match resumed {
            Ok(handle) => (Some(LocalSession { handle, gateway }), SessionReply::Done),
            Err(reason) => (None, SessionReply::Closed(reason)),
        })
    }

    /// Verifies the credentials of `identity`. Returns the same errors as [`Leader::connect`].
    pub(crate) async fn authenticate(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        let since = Instant::now();
        match self.verify_credentials(identity, credentials).await {
            Ok(connected) => Ok(connected),
            Err(error) => Err(self.refusal(identity, credentials, error, since).await),
        }
    }

    /// Like [`Logins::authenticate`], but the error reveals whether the identity exists.
    pub(super) async fn verify_credentials(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<Connected, HubError> {
        self.catch_up_ids(identity, credentials).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        device.authenticate(identity.module.clone(), credentials.clone()).await
    }

    /// Lets the replicas of this node catch up if the check of a token must look for similar ids. They are in all partitions.
    pub(super) async fn catch_up_ids(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<(), HubError> {
        let token = credentials.token.as_deref().filter(|_| self.leader.state.links.has_others());
        let token = token.and_then(|token| SasToken::parse(token).ok());
        let Some(token) =
            token.filter(|token| token.key_name().is_some_and(|name| !name.is_empty()))
        else {
            return Ok(());
        };
        let mut path = vec!["devices", identity.device.as_str()];
        path.extend(identity.module.iter().flat_map(|module| ["modules", module.as_str()]));
        // Only after the signature, because catching up asks a quorum of every partition.
        if Resource::parse(token.resource_raw()).covers(&path, &UnknownIds).is_err()
            && authenticate_policy(
                &token,
                self.leader.hub_host(),
                &self.leader.policies(),
                crate::clock::now(),
            )
            .is_ok()
        {
            self.leader.catch_up_all().await?;
        }
        Ok(())
    }

    /// Runs the check of a token's scope. If it must look for similar ids, the replicas of this node catch up first.
    pub(crate) async fn check_with_ids(
        self,
        check: impl Fn(&dyn RegisteredIds) -> Result<(), HubError>,
    ) -> Result<(), HubError> {
        if self.leader.state.links.has_others() {
            match check(&UnknownIds) {
                Err(HubError::Busy) => self.leader.catch_up_all().await?,
                decided => return decided,
            }
        }
        check(self.leader)
    }

    /// Whether a verified credential is still valid for `identity`, according to the replica on this node: it is registered,
    /// and the device is enabled.
    pub(crate) fn is_valid(
        self,
        identity: &IdentityId,
        credential: CredentialMark,
    ) -> Result<bool, HubError> {
        is_valid(&self.leader.state.context(&identity.device), identity, credential)
    }
}

/// Fails if a check depends on the registered ids.
struct UnknownIds;

impl RegisteredIds for UnknownIds {
    fn has_other(&self, _: IdSpace<'_>, _: &str, _: &str) -> Result<bool, HubError> {
        Err(HubError::Busy)
    }
}

impl RegisteredIds for Leader {
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        let store = self.state.store();
        let partitions = self.facts().partitions;
        records::AppliedIds { store, partitions }.has_other(space, text, except)
    }
}
