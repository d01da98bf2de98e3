//! Opens and resumes the sessions of identities whose partition this node leads.

pub(super) mod refusal;

use std::sync::Arc;

use ironhub_api::session::{
    CloseReason, Control, OpenSession, ResumeSession, SessionReply, SessionRequest,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::IdentityId;
use tokio::time::Instant;

use super::Leader;
use super::actor::{GatewayKey, GatewayLogin, OpenedSession, SessionHandle};
use super::dispatch::calls::confirm_lead;
use crate::links::{Attach, SessionPort, Terms};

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
            let access = leader.gateway_access(&identity, &shown).await?;
            Ok(access.map(|access| access.login))
        };
        self.handle.renew_through_gateway(number, (**credentials).clone(), login);
        true
    }
}

/// A session, unless it was closed, and the reply for its node.
type Attached = (Option<LocalSession>, SessionReply);

impl Leader {
    /// Opens or resumes a session of a client on `node`, if this node leads its partition in `term`.
    ///
    /// Errors: `NoLeader`; for a login also `Unauthorized`, even if the identity does not exist, `DeviceDisabled` and `Busy`.
    pub(crate) async fn attach(
        &self,
        node: u64,
        term: u64,
        request: Attach,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let context = self.state.context(&request.identity().device);
        let group = context.partition().group().0;
        let admitted = self.admit(group, Terms { leader: term, system: 0 }, true);
        let (_, partition) = admitted.ok_or(HubError::NoLeader { partition: group })?;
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
    pub(crate) fn note_resumed(&self, node: u64, link: u64, group: u32, term: u64) {
        if let Ok(directory) = self.state.directory_at(group.wrapping_sub(1))
            && directory.context().partition().led_term() == Some(term)
        {
            directory.context().resumes().note_complete(node, link);
        }
    }

    /// Authenticates a session and makes it the live session of its identity. An older session is closed and fenced.
    async fn open_session(
        &self,
        request: Box<OpenSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let since = Instant::now();
        let identity = request.identity.clone();
        let credentials = request.credentials.clone();
        if let Some(adapter) = &request.adapter {
            let opened = match self.check_adapter(&identity, adapter).await {
                Ok(login) => self.open_with(request, port, Some(login), false).await,
                Err(error) => Err(error),
            };
            return opened.inspect_err(|error| self.record_adapter(identity, &credentials, error));
        }
        let opened = async {
            self.catch_up_ids(&identity, &credentials).await?;
            let login =
                self.gateway_access(&identity, &credentials).await?.map(|access| access.login);
            self.open_with(request, port, login, login.is_some()).await
        };
        match opened.await {
            Err(error) => Err(self.refusal(&identity, &credentials, error, since).await),
            opened => opened,
        }
    }

    /// Opens the session with the login of a gateway or adapter, or else with the credentials in the request.
    async fn open_with(
        &self,
        request: Box<OpenSession>,
        port: Arc<dyn SessionPort>,
        gateway_login: Option<GatewayLogin>,
        is_gateway: bool,
    ) -> Result<Attached, HubError> {
        let identity = request.identity.clone();
        let device = self.existing_actor(&identity.device)?;
        let OpenedSession { session, admitted } =
            device.connect(request, port, gateway_login).await?;
        // From the CONNACK on, no leader may accept an older session. With a full disk, devices can still connect and read.
        if self.state.links.has_others()
            && let Ok(Err(HubError::NoLeader { .. } | HubError::OutcomeUnknown | HubError::Busy)) =
                admitted.stored.await
        {
            return Err(self.state.context(&identity.device).partition().no_leader());
        }
        // The gateway may have lost its permission before there was a session to close.
        if let Some(gateway_login) = &gateway_login
            && !self.may_connect(&identity, gateway_login.key).await?
        {
            let why = format!("the gateway may no longer connect {identity}");
            return Err(HubError::Unauthorized(why));
        }
        let gateway = is_gateway.then(|| Box::new((self.clone(), identity)));
        let connected = Box::new(admitted.connected);
        let reply =
            SessionReply::Opened { connected, epoch: admitted.epoch, absence: admitted.absence };
        Ok((Some(LocalSession { handle: session, gateway }), reply))
    }

    async fn resume_session(
        &self,
        request: Box<ResumeSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let is_gateway =
            request.adapter.is_none() && GatewayKey::of_session(request.credential, None).is_some();
        let gateway = is_gateway.then(|| Box::new((self.clone(), request.identity.clone())));
        let resumed = match self.existing_actor(&request.identity.device) {
            Err(HubError::DeviceNotFound(_)) => Err(CloseReason::Deleted),
            device => device?.resume(request, port).await?,
        };
        Ok(match resumed {
            Ok(handle) => (Some(LocalSession { handle, gateway }), SessionReply::Done),
            Err(reason) => (None, SessionReply::Closed(reason)),
        })
    }
}
