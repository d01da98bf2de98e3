//! The interface between frontends and the hub. [`Router::call`] passes a request to the leader of its partition and
//! returns the reply.
//!
//! Currently one node leads all partitions, and its frontends call it in memory. The requests are plain values
//! (`ironhub_api`), so that they can be sent to another node.

#[cfg(test)]
pub(crate) mod probe;
mod remote;
pub mod request;
mod session;

use std::sync::Arc;

use ironhub_api::Request;
use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::auth::{Authority, CredentialMark, IdSpace, PolicySet, RegisteredIds};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, IdentityId};
use tokio::sync::watch;

use crate::config::LiveSettings;
use crate::device_log::Report;
use crate::leader::{Answer, Leader};
use remote::Caller;
use request::{ConnectRequest, EdgeDeviceLogin};

pub use crate::leader::HubState;
pub use session::DeviceSession;

/// The router. It is cheap to clone, and each frontend has one.
#[derive(Clone)]
pub struct Router {
    leader: Leader,
    /// Set if requests must pass through a connection although this node leads the partitions. Only tests do this.
    caller: Option<Caller>,
    #[cfg(test)]
    pub(crate) probe: Option<probe::Probe>,
}

impl Router {
    /// Creates a router for the partitions that this node leads.
    pub fn new(state: Arc<HubState>) -> Self {
        let leader = Leader::new(state);
        let caller = remote::is_requested().then(|| remote::connect_simulated(leader.clone()));
        Self {
            leader,
            caller,
            #[cfg(test)]
            probe: None,
        }
    }

    /// Passes a request to the node that answers it. The documentation of the request lists no errors that every request
    /// can return: `Busy`, `NoLeader`, `OutcomeUnknown` and `ShuttingDown`.
    pub async fn call<R: Request>(&self, request: R) -> Result<R::Reply, HubError>
    where
        Leader: Answer<R>,
    {
        match &self.caller {
            None => self.leader.answer(request).await,
            Some(caller) => caller.call(request).await,
        }
    }

    /// Waits until this node is known to lead at a moment after this call, so that the following reads return everything that
    /// was acknowledged before.
    pub async fn confirm_lead(&self) -> Result<(), HubError> {
        self.leader.confirm_lead().await
    }

    /// Authenticates a session and makes it the live session of its identity. An older session is closed and fenced.
    ///
    /// Errors: `Unauthorized`, also if the identity does not exist; `DeviceDisabled`; `Busy` if memory usage is above
    /// the limit; `ShuttingDown`.
    pub async fn connect(&self, request: ConnectRequest) -> Result<DeviceSession, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            return Box::pin(probe.connect(&self.leader, request)).await;
        }
        match &self.caller {
            None => self.leader.connect(request).await.map(DeviceSession::from),
            Some(caller) => caller.connect(request, None).await.map(DeviceSession::from),
        }
    }

    /// Like [`Router::connect`], but with the login of an adapter instead of the credentials of the identity, which must
    /// be below the adapter's edge device.
    pub async fn connect_below(
        &self,
        request: ConnectRequest,
        adapter: &EdgeDeviceLogin,
    ) -> Result<DeviceSession, HubError> {
        match &self.caller {
            None => self.leader.connect_below(request, adapter).await.map(DeviceSession::from),
            Some(caller) => caller.connect(request, Some(adapter)).await.map(DeviceSession::from),
        }
    }

    /// The partitions that this node leads, for the tasks of the hub itself.
    pub(crate) fn leader(&self) -> &Leader {
        &self.leader
    }

    /// Starts the hub on this node. Must be called before clients connect.
    pub(crate) async fn start(&self) -> Result<(), HubError> {
        self.leader.start().await
    }

    /// Closes all device sessions of this node.
    pub async fn close_sessions(&self, reason: CloseReason) {
        self.leader.close_sessions(reason).await;
    }
}

/// State that every node has, because it applies the changes of the system partition.
impl Router {
    /// The fully qualified host name of the hub.
    pub fn hub_host(&self) -> &str {
        self.leader.hub_host()
    }

    /// The current shared access policies.
    pub fn policies(&self) -> Arc<PolicySet> {
        self.leader.policies()
    }

    /// The current settings of the hub, for readers that follow their changes.
    pub fn live_settings(&self) -> &LiveSettings {
        self.leader.live_settings()
    }

    /// The certificate authorities that can sign device certificates.
    pub fn authorities(&self) -> Arc<Vec<Authority>> {
        self.leader.authorities()
    }

    /// Notifies the receiver when a shared access policy or certificate authority changes.
    pub fn watch_credentials(&self) -> watch::Receiver<u64> {
        self.leader.watch_credentials()
    }

    /// Largest payload of a direct method, for requests and for responses, in bytes.
    pub fn method_payload_bytes_max(&self) -> usize {
        self.leader.method_payload_bytes_max()
    }

    /// The number of device partitions.
    pub(crate) fn partitions(&self) -> u32 {
        self.leader.partitions()
    }

    /// Whether this node leads the system partition and therefore runs the tasks of the hub itself.
    pub(crate) fn leads_system(&self) -> bool {
        self.leader.leads_system()
    }

    /// Whether the hub is stopping on this node. Sessions are then closed, so failed calls are not the fault of devices.
    pub(crate) fn is_stopping(&self) -> bool {
        self.leader.is_stopping()
    }

    /// Notifies the receiver when a document of this kind changes.
    pub(crate) fn watch_documents(&self, kind: DocumentKind) -> watch::Receiver<u64> {
        self.leader.watch_documents(kind)
    }

    /// Whether a device is in the registry, as far as this node has applied it.
    pub(crate) fn is_registered(&self, device: &DeviceId) -> bool {
        self.leader.is_registered(device)
    }

    /// Writes a report to the device log whose identity the client has not proved.
    pub(crate) fn record_claim(&self, report: Report) {
        self.run_after_reply(|router| router.leader.record_claim(report));
    }

    /// Delays work for the device log that reads the registry, so that the time of a refusal does not reveal whether a
    /// device exists. Drops the work if too much is waiting.
    pub(crate) fn run_after_reply(&self, work: impl FnOnce(&Self) + Send + 'static) {
        static WAITING: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1024);
        let Ok(permit) = WAITING.try_acquire() else { return };
        let router = self.clone();
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            work(&router);
            drop(permit);
        });
    }

    /// Whether a credential is still valid for `identity`: it is registered, and the device is enabled. `credential`
    /// comes from [`Connected`](request::Connected).
    pub fn is_valid(&self, identity: &IdentityId, credential: CredentialMark) -> bool {
        self.leader.is_valid(identity, credential)
    }
}

impl RegisteredIds for Router {
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        self.leader.has_other(space, text, except)
    }
}
