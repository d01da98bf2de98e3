//! Opens and resumes the sessions of identities whose partition this node leads.

pub(super) mod refusal;
mod similar_ids;

use std::sync::Arc;

use ironhub_api::requests::steps::CheckCredential;
use ironhub_api::session::{
    CloseReason, Control, OpenSession, ResumeSession, SessionReply, SessionRequest,
};
use ironhub_api::views::{Connected, Credentials};
use ironhub_domain::HubError;
use ironhub_domain::auth::CredentialMark;
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};
use tokio::time::Instant;

use super::actor::{GatewayKey, GatewayLogin, OpenedSession, SessionHandle};
use super::dispatch::calls::{LEADER_TIME, RETRY_PAUSE, confirm_lead};
use super::{HubState, Leader};
use crate::defects::Defect;
use crate::leader::actor::is_valid;
use crate::links::{Attach, SessionPort, Terms};

/// The end of a session on the leader of its device. Dropping it ends the session, unless it was resumed since.
pub struct LocalSession {
    handle: SessionHandle,
    state: Arc<HubState>,
    /// A gateway opened the session.
    is_gateway: bool,
}

impl LocalSession {
    /// See [`SessionHandle::try_send`].
    pub(crate) fn try_send(&self, number: u64, request: &SessionRequest) -> Result<(), HubError> {
        if self.renew_later(number, request) {
            return Ok(());
        }
        self.handle.try_send(number, request)
    }

    /// See [`SessionHandle::send`].
    pub(crate) fn send(&mut self, number: u64, request: SessionRequest) {
        if !self.renew_later(number, &request) {
            self.handle.send(number, request);
        }
    }

    pub(crate) fn control(&mut self, control: Control) {
        self.handle.control(control);
    }

    /// Takes over a renewal whose check may need other partitions, and returns whether the request is one.
    fn renew_later(&self, number: u64, request: &SessionRequest) -> bool {
        let SessionRequest::Renew(credentials) = request else { return false };
        let is_gateway = self.is_gateway;
        if !is_gateway && similar_ids::parse_policy_token(credentials).is_none() {
            return false;
        }
        let leader = Leader::new(self.state.clone());
        let mut credentials = (**credentials).clone();
        self.handle.renew_after(number, move |identity| async move {
            credentials.similar_ids =
                leader.logins().find_similar_ids(&identity, &credentials).await?;
            let access = if is_gateway {
                leader.gateways().gateway_access(&identity, &credentials).await?
            } else {
                None
            };
            Ok((credentials, access.map(|access| access.login)))
        });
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
        if matches!(request, Attach::Resume(_)) {
            context.resumes().wait_for_turn(context.partition()).await;
        }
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
        mut request: Box<OpenSession>,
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
            request.credentials.similar_ids =
                self.find_similar_ids(&identity, &credentials).await?;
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
        if self.leader.state.may_move()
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
        let state = self.leader.state.clone();
        let connected = Box::new(admitted.connected);
        let reply =
            SessionReply::Opened { connected, epoch: admitted.epoch, absence: admitted.absence };
        Ok((Some(LocalSession { handle: session, state, is_gateway }), reply))
    }

    async fn resume_session(
        self,
        request: Box<ResumeSession>,
        port: Arc<dyn SessionPort>,
    ) -> Result<Attached, HubError> {
        let is_gateway =
            request.adapter.is_none() && GatewayKey::of_session(request.credential, None).is_some();
        let state = self.leader.state.clone();
        let resumed = match self.leader.existing_actor(&request.identity.device) {
            Err(HubError::DeviceNotFound(_)) => Err(CloseReason::Deleted),
            device => device?.resume(request, port).await?,
        };
        Ok(match resumed {
            Ok(handle) => (Some(LocalSession { handle, state, is_gateway }), SessionReply::Done),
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
        let similar_ids = self.find_similar_ids(identity, credentials).await?;
        let device = self.leader.existing_actor(&identity.device)?;
        device
            .authenticate(
                identity.module.clone(),
                Credentials { similar_ids, ..credentials.clone() },
            )
            .await
    }

    /// Asks the leader of `identity` whether a verified credential is still valid. Fails if it does not answer for longer than a move
    /// of a leader takes.
    pub(crate) async fn check_credential(
        self,
        identity: &IdentityId,
        credential: CredentialMark,
    ) -> Result<bool, HubError> {
        if Defect::CredentialCheckedLocally.is_seeded() {
            return Ok(self.is_valid(identity, credential).unwrap_or(true));
        }
        let began = Instant::now();
        loop {
            match self.leader.call(CheckCredential { identity: identity.clone(), credential }).await
            {
                Err(_) if began.elapsed() < 2 * LEADER_TIME => {
                    tokio::time::sleep(5 * RETRY_PAUSE).await
                }
                outcome => return outcome,
            }
        }
    }

    /// Whether a verified credential is still valid for `identity`, whose partition this node leads: it is registered,
    /// and the device is enabled.
    pub(super) fn is_valid(
        self,
        identity: &IdentityId,
        credential: CredentialMark,
    ) -> Result<bool, HubError> {
        is_valid(&self.leader.state.context(&identity.device), identity, credential)
    }
}
