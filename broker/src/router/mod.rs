//! The interface between frontends and the hub. [`Router::call`] passes a request to the leader of its partition, on this
//! node or on another one. [`Router::connect`] opens a session, which stays open when its leader moves.
//!
//! | module | purpose |
//! | --- | --- |
//! | `session` | [`DeviceSession`], the functions for frontends |
//! | `route` | the sessions of each partition, and the task that moves them to each new leader |
//! | `live_session`, `port` | sends the requests of a session to its leader; receives replies and events |
//! | `topics`, `passwords` | [`TopicSession`], the connection to the shard of a session on free topics; the logins of accounts |
//! | `attachment` | the connection to one leader |
//! | `state`, `requests`, `method_calls` | what a session remembers for the next leader |

mod attachment;
mod changes;
mod disconnects;
mod live_session;
mod method_calls;
mod passwords;
mod port;
#[cfg(test)]
pub(crate) mod probe;
mod provisioning;
pub mod request;
mod requests;
mod route;
mod session;
mod state;
mod suspects;
mod topics;
mod waiting_room;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ironhub_api::Request;
use ironhub_api::replies::event_logs::EventLogList;
use ironhub_api::replies::kafka::KafkaGroup;
use ironhub_api::replies::status::{EndpointTest, HealthReport};
use ironhub_api::requests::reads::IsRegistered;
use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::auth::{Authority, CredentialMark, PolicySet, RegisteredIds};
use ironhub_domain::document::DocumentKind;
use ironhub_domain::event::{D2cMessage, MessageSource, StartPosition};
use ironhub_domain::ids::{DeviceId, IdentityId, NodeId, PartitionId};
use ironhub_domain::kafka::GroupRecord;
use ironhub_domain::partition::KeyHash;
use ironhub_domain::partition::{PartitionLayout, Stream};
use ironhub_domain::provisioning::{Hubs, LinkedHub};
use ironhub_domain::routing::{Endpoint, EndpointKind};
use ironhub_domain::topics::{AccessList, Login, Owner, RetainedUsage, TopicMessage};
use ironhub_domain::version::ClusterVersion;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use self::passwords::Passwords;
use self::request::{ConnectRequest, EdgeDeviceLogin};
use self::route::SessionTable;
use self::topics::ChannelTable;
use self::waiting_room::WaitingRoom;
use crate::config::LiveSettings;
use crate::device_log::{self, Report, Standing};
pub use crate::leader::HubState;
use crate::leader::event_source::Cursor;
pub(crate) use crate::leader::topics::RetainedReservation;
use crate::leader::{Answer, Leader};
use crate::links::NodeReplies;
use crate::net::certificates::devices::DeviceIssuer;
use crate::net::gradual_close::GradualClose;
pub(crate) use provisioning::Admission;
pub use session::DeviceSession;
pub(crate) use topics::TopicSession;

/// The router. It is cheap to clone, and each frontend has one.
#[derive(Clone)]
pub struct Router {
    leader: Leader,
    table: Arc<SessionTable>,
    channels: Arc<ChannelTable>,
    passwords: Arc<Passwords>,
    waiting_room: Arc<WaitingRoom>,
    /// The task of [`Router::shed_connections`].
    shedding: Arc<Mutex<Option<AbortHandle>>>,
    open_changes: Arc<changes::OpenChanges>,
    #[cfg(test)]
    pub(crate) probe: Option<probe::Probe>,
}

impl Router {
    /// Starts the router of a node on its worker threads. Sessions are closed when they have had no leader for `patience`.
    pub fn start(state: Arc<HubState>, patience: Duration) -> Self {
        let leader = Leader::new(state);
        Self {
            table: SessionTable::start(leader.clone(), patience),
            channels: ChannelTable::new(leader.clone(), patience),
            passwords: Arc::default(),
            waiting_room: Arc::default(),
            shedding: Arc::default(),
            open_changes: Arc::default(),
            leader,
            #[cfg(test)]
            probe: None,
        }
    }

    /// The router for the tasks of the system partition's leader, in its present term. `None` if another node leads.
    pub(crate) fn as_system_leader(&self) -> Option<Self> {
        Some(self.acting_as(self.leader.as_system_leader()?))
    }

    /// The router for the requests of `leader`, which may be bound to a term.
    pub(crate) fn acting_as(&self, leader: Leader) -> Self {
        Self { leader, ..self.clone() }
    }

    /// Passes a request to the node that answers it. The documentation of the request lists no errors that every request
    /// can return: `Busy`, `NoLeader`, `OutcomeUnknown` and `ShuttingDown`.
    pub async fn call<R: Request>(&self, request: R) -> Result<R::Reply, HubError>
    where
        Leader: Answer<R>,
    {
        self.leader.call(request).await
    }

    /// Sends a request to each node.
    pub(crate) async fn call_nodes<R: Request>(
        &self,
        request: impl Fn(NodeId) -> R,
    ) -> NodeReplies<R::Reply>
    where
        Leader: Answer<R>,
    {
        self.leader.call_nodes(request).await
    }

    /// Waits until this node has all acknowledged policies, authorities and settings. Returns `NoLeader` if it has no contact
    /// with the majority.
    pub async fn wait_for_facts(&self) -> Result<(), HubError> {
        if self.leader.has_facts() { Ok(()) } else { Box::pin(self.leader.wait_for_facts()).await }
    }

    /// Authenticates a session and makes it the live session of its identity. An older session is closed and fenced.
    ///
    /// Errors: `Unauthorized`, also if the identity does not exist; `DeviceDisabled`; `Busy` if memory usage is above
    /// the limit; `NoLeader`; `ShuttingDown`.
    pub async fn connect(&self, request: ConnectRequest) -> Result<DeviceSession, HubError> {
        #[cfg(test)]
        if let Some(probe) = &self.probe {
            return Box::pin(probe.connect(&self.table, request)).await;
        }
        Box::pin(DeviceSession::open(&self.table, request, None)).await
    }

    /// Like [`Router::connect`], but with the login of an adapter instead of the credentials of the identity, which must
    /// be below the adapter's edge device.
    pub async fn connect_below(
        &self,
        request: ConnectRequest,
        adapter: &EdgeDeviceLogin,
    ) -> Result<DeviceSession, HubError> {
        Box::pin(DeviceSession::open(&self.table, request, Some(adapter.clone()))).await
    }

    /// Lets the sessions of a device attach to their new leader before the idle ones.
    pub(crate) fn prioritize_sessions(&self, device: &DeviceId) {
        self.table
            .route(self.table.leader.state().partition_of(device))
            .prioritize(KeyHash::of(device.as_str()));
    }

    /// Begins to close `count` random connections of devices and accounts, so that they move to other nodes, and ends an earlier such call. Returns
    /// the number that this node can close.
    pub(crate) fn shed_connections(&self, count: usize, per_second: u32) -> usize {
        let devices = self.table.sessions().filter(|session| !session.is_adapter).map(|session| {
            let session = Arc::downgrade(&session);
            Box::new(move || {
                let Some(session) = session.upgrade() else { return };
                if session.is_amqp {
                    session.sink.close(CloseReason::Rebalanced);
                }
                session.stop();
            }) as Box<dyn FnOnce() + Send>
        });
        let accounts = self.channels.list_accounts().into_iter().map(|connection| {
            let connection = Arc::downgrade(&connection);
            Box::new(move || connection.upgrade().into_iter().for_each(|found| found.stop())) as _
        });
        let mut chosen = Vec::from_iter(devices.chain(accounts));
        chosen.shuffle(&mut rand::rng());
        chosen.truncate(count);
        let count = chosen.len();
        let task = tokio::spawn(async move {
            let mut turns = tokio::time::interval(Duration::from_secs(1) / per_second.max(1));
            for close in chosen {
                turns.tick().await;
                close();
            }
        });
        self.shedding.lock().replace(task.abort_handle()).inspect(AbortHandle::abort);
        count
    }

    /// Asks all sessions of this node to end, because it stops. With `pace`, each session works until its turn.
    /// AMQP ends its sessions itself then.
    pub async fn close_sessions(&self, pace: Option<&GradualClose>) {
        let devices = self.table.sessions().filter(|session| pace.is_none() || !session.is_amqp);
        let devices = devices.map(|session| stop_in_turn(pace, move || session.stop()));
        let accounts = self
            .channels
            .list_accounts()
            .into_iter()
            .map(|connection| stop_in_turn(pace, move || connection.stop()));
        tokio::join!(
            FuturesUnordered::from_iter(devices).count(),
            FuturesUnordered::from_iter(accounts).count()
        );
    }
}

async fn stop_in_turn(pace: Option<&GradualClose>, stop: impl FnOnce()) {
    if let Some(pace) = pace {
        pace.turn().await;
    }
    stop();
}

/// Free topics.
impl Router {
    /// The current accounts and rules.
    pub(crate) fn topic_access(&self) -> Guard<Arc<AccessList>> {
        self.leader.facts().topic_access.load()
    }

    pub(crate) fn passwords(&self) -> &Passwords {
        &self.passwords
    }

    /// Returns an error if this node must not accept another client.
    pub(crate) fn check_admits_sessions(&self) -> Result<(), HubError> {
        self.leader.check_admits_sessions()
    }

    /// Begins to connect a client to its session. The state of the result shows the outcome.
    pub(crate) fn connect_topics(&self, login: Login) -> TopicSession {
        self.channels.connect(login)
    }

    /// Whether a route may select this message of a free topic, depending on its sender.
    pub(crate) fn may_route(&self, message: &D2cMessage) -> bool {
        self.leader.facts().routes.load().table().may_route(
            MessageSource::FreeTopic,
            message,
            crate::clock::now(),
        )
    }

    /// Returns `None` if the limits have no room for a retained message.
    pub(crate) fn reserve_retained(
        &self,
        owner: &Owner,
        message: &TopicMessage,
    ) -> Option<RetainedReservation> {
        self.leader.retained().reserve(owner, message)
    }

    pub(crate) fn retained_usage(&self) -> Result<RetainedUsage, HubError> {
        self.leader.retained().usage()
    }

    /// Sends a request to each device partition.
    pub(crate) async fn call_partitions<R: Request>(
        &self,
        request: impl Fn(PartitionId) -> R + Send + Sync,
    ) -> Result<Vec<R::Reply>, HubError>
    where
        Leader: Answer<R>,
    {
        self.leader.call_partitions(request).await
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
        &self.leader.facts().settings
    }

    /// The certificate authorities that can sign device certificates.
    pub fn authorities(&self) -> Arc<Vec<Authority>> {
        self.leader.facts().authorities.load_full()
    }

    /// Notifies the receiver when a shared access policy or certificate authority changes.
    pub fn watch_credentials(&self) -> watch::Receiver<u64> {
        self.leader.state().watch_credentials()
    }

    /// Largest payload of a direct method, for requests and for responses, in bytes.
    pub fn method_payload_bytes_max(&self) -> usize {
        self.live_settings().load().method_payload_bytes_max()
    }

    /// The version that the hub works with.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.leader.cluster_version()
    }

    /// The layout of the partitions.
    pub(crate) fn layout(&self) -> Arc<PartitionLayout> {
        self.leader.facts().layout.load_full()
    }

    /// See [`Leader::repeat_after_split`].
    pub(crate) async fn repeat_after_split<T, F: Future<Output = Result<T, HubError>>>(
        &self,
        work: impl Fn() -> F,
    ) -> Result<T, HubError> {
        self.leader.repeat_after_split(work).await
    }

    /// The number of partitions that have devices.
    pub(crate) fn partitions(&self) -> u32 {
        self.leader.partition_count()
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
        self.leader.state().watch_documents(kind)
    }
}

/// Questions to the leaders of devices without a session.
impl Router {
    /// Whether a device is in the registry. Only for the device log: it is false if the leader does not answer soon.
    pub(crate) async fn is_registered(&self, device: &DeviceId) -> bool {
        self.leader.try_call(IsRegistered { device: device.clone() }).await.unwrap_or(false)
    }

    /// Writes a report to the device log whose identity the client has not proved.
    pub(crate) fn record_claim(&self, report: Report) {
        self.record_as(report, Standing::Claimed);
    }

    /// Writes a report to the device log, with this standing if its device is registered.
    pub(crate) fn record_as(&self, report: Report, standing: Standing) {
        self.find_registered(Vec::from_iter(report.identity.clone()), move |registered| {
            device_log::add(
                report,
                if registered.is_empty() { Standing::Unknown } else { standing },
            );
        });
    }

    /// Passes the identities whose device is registered to `record`, after the reply to the client, so that the time of a refusal does
    /// not reveal them. Passes none if too many searches are waiting.
    pub(crate) fn find_registered(
        &self,
        identities: Vec<IdentityId>,
        record: impl FnOnce(Vec<IdentityId>) + Send + 'static,
    ) {
        static WAITING: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1024);
        let Ok(permit) = WAITING.try_acquire() else { return record(Vec::new()) };
        let router = self.clone();
        tokio::spawn(async move {
            tokio::task::yield_now().await;
            let mut registered = Vec::new();
            for identity in identities {
                if router.is_registered(&identity.device).await {
                    registered.push(identity);
                }
            }
            record(registered);
            drop(permit);
        });
    }

    /// Whether a credential is still valid for `identity`: it is registered, and the device is enabled. `credential`
    /// comes from [`Connected`](request::Connected).
    ///
    /// Fails if the leader has not answered for 12 s. The caller must then end the access, with an error that clients retry.
    pub async fn check_credential(
        &self,
        identity: &IdentityId,
        credential: CredentialMark,
    ) -> Result<bool, HubError> {
        self.leader.logins().check_credential(identity, credential).await
    }
}

/// Operations on this node that need no request.
impl Router {
    /// Whether this node has the current facts.
    pub(crate) fn has_facts(&self) -> bool {
        self.leader.has_facts()
    }

    /// Runs the check of a token's scope with the ids of all partitions.
    pub(crate) async fn check_with_ids(
        &self,
        check: impl Fn(&dyn RegisteredIds) -> Result<(), HubError>,
    ) -> Result<(), HubError> {
        self.leader.logins().check_with_ids(check).await
    }

    /// The hubs to which devices can be assigned, in the order of their host names.
    pub(crate) fn linked_hubs(&self) -> Arc<Vec<LinkedHub>> {
        self.leader.provisioner().linked_hubs()
    }

    /// This hub, and these linked ones.
    pub(crate) fn hubs<'a>(&'a self, linked: &'a [LinkedHub]) -> Hubs<'a> {
        self.leader.provisioner().hubs(linked)
    }

    /// The authority that issues the certificates of devices, if the hub has created it.
    pub(crate) fn device_issuer(&self) -> Option<Arc<DeviceIssuer>> {
        self.leader.provisioner().device_issuer()
    }

    /// Gives the authority a new key, or else forgets its old certificate. Only on the node that leads the system partition.
    pub(crate) async fn change_device_authority(&self, is_renewal: bool) -> Result<(), HubError> {
        self.leader.provisioner().change_device_authority(is_renewal).await
    }

    /// Notifies watchers of a change to credentials that the router does not keep, such as the storage key.
    pub(crate) fn credentials_changed(&self) {
        self.leader.state().credentials_changed()
    }

    /// Puts the changed keys in the data directory into force on this node, and issues the certificates that follow from them.
    pub(crate) async fn load_own_files(&self) -> Result<(), HubError> {
        self.leader.load_own_files().await
    }

    /// Returns when every node has the facts and the term of this leader, or answers nothing until it has them.
    pub(crate) async fn spread_facts(&self) -> Result<(), HubError> {
        self.leader.spread_facts().await
    }

    /// The health of an endpoint on all nodes.
    pub(crate) async fn endpoint_health(&self, name: &str) -> HealthReport {
        self.leader.inspector().endpoint_health(name).await
    }

    /// The same with the last response of a webhook.
    pub(crate) async fn health_with_response(&self, name: &str) -> HealthReport {
        self.leader.inspector().health_with_response(name).await
    }

    /// Sends a request without messages from this node to an endpoint, which need not be stored.
    pub(crate) async fn test_endpoint(
        &self,
        endpoint: &Endpoint,
    ) -> Result<EndpointTest, HubError> {
        self.leader.endpoints().test(endpoint).await
    }

    /// The logs with the dead letters of an endpoint. `None` if it does not exist.
    pub(crate) fn list_dead_letter_logs(&self, endpoint: &str) -> Option<Vec<Stream>> {
        self.leader.endpoints().list_dead_letter_logs(endpoint)
    }

    /// The event logs, with the lag of each consumer group.
    pub(crate) async fn list_event_logs(&self) -> Result<EventLogList, HubError> {
        self.leader.event_logs().list().await
    }

    /// Adds the lag to Kafka groups.
    pub(crate) async fn describe_kafka_groups(&self, records: &[GroupRecord]) -> Vec<KafkaGroup> {
        self.leader.event_logs().describe_kafka_groups(records).await
    }

    /// Whether any of the partitions that answer has ever stored a message.
    pub(crate) async fn has_messages(&self) -> bool {
        self.leader.inspector().has_messages().await
    }

    /// Returns the position at which an Event Hubs receiver starts, so that its group skips no event unnoticed.
    pub(crate) async fn check_start(
        &self,
        stream: Stream,
        group: &str,
        partition: PartitionId,
        position: StartPosition,
    ) -> StartPosition {
        self.leader.event_logs().check_start(stream, group, partition, position).await
    }

    /// The name, the event log and the kind of each endpoint. The built-in one comes first.
    pub(crate) fn list_endpoints(&self) -> Vec<(String, Stream, EndpointKind)> {
        self.leader.inspector().list_endpoints()
    }

    /// Notifies the receiver when consumer groups or the event logs of endpoints may have changed on this node.
    pub(crate) fn watch_event_logs(&self) -> watch::Receiver<u64> {
        self.leader.state().watch_event_logs()
    }

    /// Whether this node would learn of the eviction of a receiver of this partition.
    pub(crate) fn has_contact(&self, partition: PartitionId) -> bool {
        self.leader.event_logs().has_contact(partition)
    }

    /// Waits a while for [contact](Self::has_contact), and then for evictions that this node has missed.
    pub(crate) async fn wait_for_contact(&self, partition: PartitionId) -> Result<(), HubError> {
        self.leader.event_logs().wait_for_contact(partition).await
    }

    /// See [`HubState::may_move`].
    pub(crate) fn may_move(&self) -> bool {
        self.leader.state().may_move()
    }

    pub(crate) fn has_other_nodes(&self) -> bool {
        self.leader.state().links.has_others()
    }

    /// The position that receivers of this group report for the status.
    pub(crate) fn open_cursor(
        &self,
        stream: Stream,
        group: &str,
        partition: PartitionId,
    ) -> Arc<Cursor> {
        self.leader.state().cursors.open(stream, group, partition)
    }
}
