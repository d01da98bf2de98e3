//! Answers requests for the partitions that this node leads. [`answers`] lists all requests. Only this module, the device
//! actors and the tasks that belong to a led partition read the records of this node.
//!
//! Currently one node leads all partitions. A request about several devices therefore calls the functions of this module
//! for each of them, and not the router.

pub(crate) mod actor;
pub mod answers;
mod bulk;
mod configurations;
mod connections;
pub(crate) mod context;
pub mod delivery;
mod device;
mod documents;
mod edge;
pub mod event_source;
mod export;
mod hub;
mod hub_state;
mod jobs;
mod notice_queue;
mod notices;
pub(crate) mod previous_format;
pub mod query;
mod random_values;
mod refusal;
mod routing;
mod service;
mod session;
mod settings;
pub(crate) mod stored_settings;
pub(crate) mod sweep;
mod transfers;
pub(crate) mod trimming;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ironhub_api::session::CloseReason;
use ironhub_api::views::{Connected, DeviceView};
use ironhub_domain::HubError;
use ironhub_domain::auth::PolicySet;
use ironhub_domain::ids::DeviceId;
use ironhub_domain::limits::DEVICE_LIST_MAX;
use ironhub_domain::registry::{DeviceRequest, IfMatch, PutDevice, PutMode};
use tokio::time::Instant;

use crate::clock;
use crate::leader::actor::{ConnectRequest, DeviceHandle, Directory, GatewayLogin, SessionHandle};
use crate::leader::context::NodeFacts;
use crate::leader::query::Queries;
use crate::metrics::device as meters;

pub use answers::Answer;
pub use hub_state::HubState;
pub use notices::NoticeQueues;
pub(crate) use random_values::new_key;
pub use session::LocalSession;

/// The partitions that this node leads. Cheap to clone.
#[derive(Clone)]
pub struct Leader {
    state: Arc<HubState>,
}

impl Leader {
    /// Creates the interface to the partitions with this state.
    pub fn new(state: Arc<HubState>) -> Self {
        Self { state }
    }

    /// Loads the routes and configurations, and resumes their interrupted changes. Must be called before clients
    /// connect.
    pub(crate) async fn start(&self) -> Result<(), HubError> {
        self.start_routing().await?;
        self.start_configurations()
    }

    /// Waits until this node is known to lead at a moment after this call, so that reads of the registry, of queries and of
    /// jobs return everything that was acknowledged before. With a single node there is nothing to wait for.
    ///
    /// One partition is enough: one node leads all of them. A partition without a leader refuses reads.
    pub async fn confirm_lead(&self) -> Result<(), HubError> {
        let system = self.state.system();
        if system.has_peers() { system.read_barrier().await } else { Ok(()) }
    }

    /// The fully qualified host name of the hub.
    pub fn hub_host(&self) -> &str {
        &self.facts().hub_host
    }

    /// Feedback and file upload notifications for services.
    pub fn notices(&self) -> &NoticeQueues {
        self.state.notices()
    }

    /// Queries of devices, modules and jobs, and the counters of the registry.
    pub fn queries(&self) -> &Queries {
        self.state.queries()
    }

    /// The current shared access policies.
    pub fn policies(&self) -> Arc<PolicySet> {
        self.facts().policies.load_full()
    }

    /// Authenticates a session and makes it the live session of its identity. An older session is closed and fenced.
    ///
    /// Errors: `Unauthorized`, also if the identity does not exist; `DeviceDisabled`; `Busy` if memory usage is above
    /// the limit; `ShuttingDown`.
    pub async fn connect(&self, request: ConnectRequest) -> Result<LocalSession, HubError> {
        let protocol = request.protocol;
        let model_id = request.model_id.clone();
        let since = Instant::now();
        let identity = request.identity.clone();
        let credentials = request.credentials.clone();
        match self.open_session(request).await {
            Ok((handle, connected, is_gateway)) => {
                let gateway = is_gateway.then(|| Box::new((self.clone(), identity)));
                Ok(LocalSession { handle, connected, model_id, gateway })
            }
            Err(error) => {
                meters::login_refused(protocol, error.label());
                Err(self.refusal(&identity, &credentials, error, since).await)
            }
        }
    }

    /// Opens the session. Also returns whether a gateway opened it.
    async fn open_session(
        &self,
        request: ConnectRequest,
    ) -> Result<(SessionHandle, Connected, bool), HubError> {
        self.check_admits_sessions()?;
        let access = self.gateway_access(&request.identity, &request.credentials).await?;
        self.open_with(request, access.map(|access| access.login)).await
    }

    fn check_admits_sessions(&self) -> Result<(), HubError> {
        if self.facts().stopping.load(Ordering::Relaxed) {
            return Err(HubError::ShuttingDown);
        }
        if self.facts().condition.memory.is_exhausted() {
            return Err(HubError::Busy);
        }
        Ok(())
    }

    /// Opens the session with the login of a gateway, or else with the credentials in the request.
    async fn open_with(
        &self,
        request: ConnectRequest,
        gateway_login: Option<GatewayLogin>,
    ) -> Result<(SessionHandle, Connected, bool), HubError> {
        let identity = request.identity.clone();
        let handle = self.existing_actor(&request.identity.device)?;
        let opened = handle.connect(request, gateway_login).await?;
        // The gateway may have lost its permission before there was a session to close.
        if let Some(gateway_login) = &gateway_login
            && !self.may_connect(&identity, gateway_login.key).await?
        {
            let why = format!("the gateway may no longer connect {identity}");
            return Err(HubError::Unauthorized(why));
        }
        Ok((opened.session, opened.connected, gateway_login.is_some()))
    }

    /// The identity and presence of a device.
    pub async fn identity(&self, device: &DeviceId) -> Result<DeviceView, HubError> {
        let directory = self.state.directory(device);
        match directory.active(device) {
            Some(handle) => handle.view().await,
            None => match directory.context().load_identity(device)? {
                Some(identity) => self.state.offline(identity),
                None => Err(HubError::DeviceNotFound(device.to_string())),
            },
        }
    }

    /// Creates or updates a device. Keys that the request omits are generated.
    pub async fn put(&self, mode: PutMode, request: DeviceRequest) -> Result<DeviceView, HubError> {
        request.validate()?;
        let _hierarchy = self.lock_hierarchy(&request).await;
        self.check_parent(&request).await?;
        let handle = self.writable(&request.id)?;
        handle.put(PutDevice { mode, request, fresh: random_values::generate(clock::now()) }).await
    }

    /// Deletes a device and closes its sessions.
    pub async fn delete_identity(
        &self,
        device: &DeviceId,
        if_match: Option<IfMatch>,
    ) -> Result<(), HubError> {
        let if_match = if_match.unwrap_or(IfMatch::Any);
        self.writable(device)?.ask(|actor, reply, ctx| actor.delete(if_match, reply, ctx)).await
    }

    /// The first `top` devices behind `after` in the order of their ids, at most [`DEVICE_LIST_MAX`].
    pub async fn list_identities(
        &self,
        top: usize,
        after: Option<DeviceId>,
    ) -> Result<Vec<DeviceView>, HubError> {
        let top = top.min(DEVICE_LIST_MAX);
        let state = self.state.clone();
        let listed = self.queries().read(move || state.list(top, after)).await??;
        let mut views = Vec::with_capacity(listed.len());
        for view in listed {
            let device = &view.identity.id;
            match self.state.directory(device).active(device) {
                Some(handle) => match handle.view().await {
                    Ok(current) => views.push(current),
                    // The device was deleted in the meantime.
                    Err(HubError::DeviceNotFound(_)) => {}
                    // A busy actor must not make the list incomplete.
                    Err(_) => views.push(view),
                },
                None => views.push(view),
            }
        }
        Ok(views)
    }

    /// Closes all device sessions of this node.
    pub async fn close_sessions(&self, reason: CloseReason) {
        for directory in self.state.directories() {
            directory.close_sessions(reason).await;
        }
    }

    /// Returns the actor of an existing device. The caller may not be authenticated yet, so an unknown device id must
    /// not create an actor.
    fn existing_actor(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        self.state.directory(device).handle_if_registered(device)
    }

    fn writable(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        if self.facts().stopping.load(Ordering::Relaxed) {
            return Err(HubError::ShuttingDown);
        }
        self.state.directory(device).handle(device)
    }

    fn facts(&self) -> &NodeFacts {
        self.state.facts()
    }
}

pub(crate) type Directories = Vec<Directory>;

/// Runs a function that reads the disk on the blocking pool.
async fn run_blocking<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HubError> {
    tokio::task::spawn_blocking(read).await.map_err(internal_error)
}

fn internal_error(error: impl std::fmt::Display) -> HubError {
    HubError::Internal(error.to_string())
}
