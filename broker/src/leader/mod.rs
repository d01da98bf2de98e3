//! Answers requests for the partitions that this node leads. [`answers`] lists all requests. Only this module, the device
//! actors and the tasks that belong to a led partition read the records of this node.
//!
//! A request about several partitions is composed of requests about one, which [`Leader::call`] sends to their leaders. So a
//! node needs no replica of a device partition to serve its clients.

pub(crate) mod actor;
pub(crate) mod blob_state;
mod configurations;
pub(crate) mod context;
mod coordinator;
pub mod delivery;
mod devices;
pub(crate) mod dispatch;
mod edge;
pub mod event_source;
mod files;
mod inspection;
mod jobs;
mod logins;
mod lost_numbers;
mod provisioning;
pub mod query;
mod random_values;
mod registry;
pub(crate) mod system;
#[cfg(test)]
mod tests;
pub(crate) mod topics;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::TryFutureExt;
use ironhub_api::Request;
use ironhub_domain::HubError;
use ironhub_domain::auth::PolicySet;
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use ironhub_domain::partition::{Command, Outcome};
use ironhub_domain::version::ClusterVersion;

use crate::leader::actor::DeviceHandle;
use crate::leader::context::NodeFacts;
use crate::leader::system::SystemScope;
use crate::links::{NodeReplies, ask_all};

pub use dispatch::answers::Answer;
pub(crate) use dispatch::facts::NodeServices;
pub use dispatch::hub_state::HubState;
pub use logins::LocalSession;
pub(crate) use random_values::new_key;
pub(crate) use system::changes::ChangeEntry;

/// The hub on this node: it answers for the partitions that the node leads, and reaches the other leaders. Cheap to clone.
#[derive(Clone)]
pub struct Leader {
    state: Arc<HubState>,
    /// Set while it acts as the leader of the system partition.
    system: Option<Arc<SystemScope>>,
}

impl Leader {
    /// Creates the interface to the partitions with this state.
    pub fn new(state: Arc<HubState>) -> Self {
        Self { state, system: None }
    }

    pub(crate) fn state(&self) -> &Arc<HubState> {
        &self.state
    }

    /// The fully qualified host name of the hub.
    pub fn hub_host(&self) -> &str {
        &self.facts().hub_host
    }

    /// The current shared access policies.
    pub fn policies(&self) -> Arc<PolicySet> {
        self.facts().policies.load_full()
    }

    /// Returns an error if this node must not accept another client.
    pub(crate) fn check_admits_sessions(&self) -> Result<(), HubError> {
        if self.is_stopping() {
            return Err(HubError::ShuttingDown);
        }
        if self.facts().condition.memory.is_exhausted() {
            return Err(HubError::Busy);
        }
        Ok(())
    }

    /// Returns the actor of an existing device. The caller may not be authenticated yet, so an unknown device id must
    /// not create an actor.
    fn existing_actor(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        self.state.directory(device).handle_if_registered(device)
    }

    fn writable(&self, device: &DeviceId) -> Result<DeviceHandle, HubError> {
        if self.is_stopping() {
            return Err(HubError::ShuttingDown);
        }
        self.state.directory(device).handle(device)
    }

    /// Changes a device partition that this node leads.
    async fn change_partition(
        &self,
        partition: PartitionId,
        command: &Command,
    ) -> Result<Outcome, HubError> {
        self.state.directory_at(partition)?.context().partition().change(command).await
    }

    /// Sends a request to each node.
    pub(crate) async fn call_nodes<R: Request>(
        &self,
        request: impl Fn(NodeId) -> R,
    ) -> NodeReplies<R::Reply>
    where
        Self: Answer<R>,
    {
        let ask = |node| {
            self.call(request(node)).map_err(|error| match error {
                HubError::NoLeader { partition: PartitionId::System } => {
                    "it is not connected".to_owned()
                }
                other => other.to_string(),
            })
        };
        ask_all(self.state.links.nodes(), ask).await
    }

    fn services(&self) -> Result<Arc<Box<dyn NodeServices>>, HubError> {
        self.state.services.load_full().ok_or(HubError::Busy)
    }

    pub(crate) fn facts(&self) -> &NodeFacts {
        self.state.facts()
    }

    /// The version that the hub works with.
    pub(crate) fn cluster_version(&self) -> ClusterVersion {
        self.state.partition(PartitionId::System).cluster_version()
    }

    /// The number of partitions that have devices.
    pub(crate) fn partition_count(&self) -> u32 {
        self.state.layout().active
    }

    pub(crate) fn device_partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        PartitionId::devices(self.partition_count())
    }

    /// Whether the node is shutting down. Sessions are then closed, so failed calls are not the fault of devices.
    pub(crate) fn is_stopping(&self) -> bool {
        self.facts().stopping.load(Ordering::Relaxed)
    }
}

/// Runs a function that reads the disk on the blocking pool.
async fn run_blocking<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, HubError> {
    tokio::task::spawn_blocking(read).await.map_err(internal_error)
}

fn internal_error(error: impl std::fmt::Display) -> HubError {
    // With `#`, an error of anyhow includes its sources.
    HubError::Internal(format!("{error:#}"))
}
