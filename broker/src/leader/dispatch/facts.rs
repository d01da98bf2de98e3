//! Keeps the facts of the hub in force on every node: policies, certificate authorities, settings, routes, configurations,
//! consumer groups, enrollment groups, linked hubs, keys and the layout of the partitions.
//!
//! Each node loads them from its replica of the system partition, and uses them only while it has a
//! [lease](crate::leader::context::FactsLease) from the leader of that partition. Before the leader answers a change, every node has
//! confirmed it, or its lease has ended. A node that was paused or cut off therefore never accepts a revoked key.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ironhub_api::requests::nodes::{
    Administer, FactsVersion, HttpResponse, KeyUse, LoadFacts, RenewFacts,
};
use ironhub_api::wire;
use ironhub_cluster::placement::REPLICAS;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{DeviceId, NodeId, PartitionId};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::calls::{LEADER_TIME, confirm_lead};
use crate::clock;
use crate::defects::Defect;
use crate::leader::context::LEASE_TIME;
use crate::leader::{HubState, Leader, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::{SystemChanges, records, topics};

/// Interval between renewals of the lease.
const RENEW_EVERY: Duration = Duration::from_millis(200);

/// Interval in which a large hub grants the leases that nodes have asked for.
const GRANT_EVERY: Duration = Duration::from_millis(50);

/// Pause before a failed request about facts is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The documents that are facts.
const KINDS: [DocumentKind; 10] = [
    DocumentKind::Layout,
    DocumentKind::Settings,
    DocumentKind::Routing,
    DocumentKind::Configuration,
    DocumentKind::EnrollmentGroup,
    DocumentKind::LinkedHub,
    DocumentKind::DeviceAuthority,
    DocumentKind::Account,
    DocumentKind::TopicRules,
    DocumentKind::SharedFile,
];

/// The parts of a node above this layer that other nodes need.
pub(crate) trait NodeServices: Send + Sync + 'static {
    /// Puts changed keys and certificates into force. Blocks.
    fn load_shared_files(&self) -> Result<(), HubError>;

    /// Returns which clients use old and new keys.
    fn describe_key_use(&self, devices: Vec<String>) -> KeyUse;

    /// Begins to close connections of devices, and returns their number.
    fn shed_connections(&self, count: usize, per_second: u32) -> usize;

    /// Lets the sessions of a device attach to their new leader before the idle ones.
    fn prioritize_sessions(&self, device: &DeviceId);

    /// Executes an operation of the REST API.
    fn administer(&self, request: Administer) -> BoxFuture<'_, HttpResponse>;
}

/// The facts that are in force.
#[derive(Default)]
pub(in crate::leader) struct LoadedFacts {
    changes: Option<SystemChanges>,
    /// One for each of [`KINDS`].
    documents: [u64; KINDS.len()],
    digest: u64,
}

impl HubState {
    /// Puts the facts that this node has applied into force, and returns their digest.
    pub(crate) fn load_facts(&self) -> Result<u64, HubError> {
        let mut loaded = self.loaded.lock();
        let now = *self.watermarks.subscribe_system().borrow();
        if loaded.changes == Some(now) {
            return Ok(loaded.digest);
        }
        // Read before the facts, so that the digest never claims newer ones than are in force.
        let mut hashes = loaded.documents;
        let changed = KINDS.map(|kind| {
            let at = kind as usize;
            loaded.changes.is_none_or(|before| before.documents[at] != now.documents[at])
        });
        for (at, kind) in KINDS.into_iter().enumerate().filter(|(at, _)| changed[*at]) {
            let documents = records::documents(self.store(), kind).map_err(hub_error)?;
            hashes[at] = hash(
                documents.iter().map(|document| (&document.id, &document.body)).collect::<Vec<_>>(),
            );
        }
        let others = (
            wire::encode(&records::policies(self.store()).map_err(hub_error)?),
            wire::encode(&records::authorities(self.store()).map_err(hub_error)?),
            wire::encode(&records::consumer_groups(self.store()).map_err(hub_error)?),
        );
        self.follow(loaded.changes.as_ref(), &now)?;
        if let (Some(services), [.., true]) = (&*self.services.load(), changed) {
            services.load_shared_files()?;
        }
        let digest = hash((hashes, others));
        *loaded = LoadedFacts { changes: Some(now), documents: hashes, digest };
        Ok(digest)
    }
}

/// Programs that hash differently only lose a shortcut.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Leader {
    /// Whether this node has the current facts.
    pub(crate) fn has_facts(&self) -> bool {
        self.facts().condition.lease.is_valid()
    }

    /// Waits until this node has the current facts. Returns `NoLeader` if it has no contact with the majority.
    pub(crate) async fn wait_for_facts(&self) -> Result<(), HubError> {
        let is_valid = self.facts().condition.lease.wait(LEADER_TIME).await;
        if is_valid { Ok(()) } else { Err(HubError::NoLeader { partition: PartitionId::System }) }
    }

    /// Renews the lease of this node, until dropped.
    pub(crate) async fn keep_lease(self) {
        let lease = &self.facts().condition.lease;
        let node = self.state.links.network.node();
        loop {
            let requested = clock::running_ms();
            let renewed = if self.is_only_replica() {
                Ok(None)
            } else {
                match self.call(RenewFacts { node }).await {
                    Ok(version) => self.load_version(version).await.map(|()| Some(requested)),
                    Err(error) => Err(error),
                }
            };
            match renewed {
                Ok(requested) => lease.renew(requested),
                Err(error) => {
                    tracing::debug!(%error, "failed to renew the lease on the facts");
                    lease.limit();
                }
            }
            if lease.is_valid() {
                clock::sleep_aligned(RENEW_EVERY).await;
            } else {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    fn is_only_replica(&self) -> bool {
        let system = self.state.partition(PartitionId::System);
        system.has_lead() && !system.has_peers()
    }

    /// Returns when this version of the facts, or a later one, is in force on this node.
    pub(in crate::leader) async fn load_version(
        &self,
        version: FactsVersion,
    ) -> Result<(), HubError> {
        self.state.topics.require_routes(version.routes);
        if self.state.load_facts()? == version.digest {
            return Ok(());
        }
        self.wait_until_applied(PartitionId::System, version.index, LEASE_TIME).await?;
        self.state.load_facts().map(drop)
    }

    /// Waits at most `patience` until the replica on this node has applied an index.
    pub(crate) async fn wait_until_applied(
        &self,
        id: PartitionId,
        index: u64,
        patience: Duration,
    ) -> Result<(), HubError> {
        let partition = self.state.partition(id);
        let mut applied = partition.applied_index();
        match timeout(patience, applied.wait_for(|applied| *applied >= index)).await {
            Ok(Ok(_)) if partition.is_complete() => Ok(()),
            _ => Err(partition.no_leader()),
        }
    }

    /// Grants a lease. The caller confirms afterwards that this node still leads.
    pub(in crate::leader) async fn grant_lease(
        &self,
        node: NodeId,
    ) -> Result<FactsVersion, HubError> {
        // Each confirmation sends a heartbeat to all nodes, so in a large hub the renewals share one.
        if self.state.links.network.others().len() >= REPLICAS {
            clock::sleep_aligned(GRANT_EVERY).await;
        }
        // Noted first, so that a later change either is in this version or waits for this node.
        self.system()?.leases.lock().insert(node, Instant::now());
        self.current_version()
    }

    fn current_version(&self) -> Result<FactsVersion, HubError> {
        let digest = self.state.load_facts()?;
        let routes = topics::read_routes_version(self.state.store()).map_err(hub_error)?;
        self.state.topics.require_routes(routes);
        Ok(FactsVersion {
            routes,
            index: *self.state.partition(PartitionId::System).applied_index().borrow(),
            digest,
        })
    }

    /// Puts the changed keys in the data directory into force on this node, and issues the certificates that follow from them.
    pub(crate) async fn load_own_files(&self) -> Result<(), HubError> {
        let services = self.state.services.load_full();
        run_blocking(move || services.map_or(Ok(()), |services| services.load_shared_files()))
            .await?
    }

    /// Returns when every node has the facts and the term of this leader, or answers nothing until it has them.
    pub(crate) async fn spread_facts(&self) -> Result<(), HubError> {
        let system = self.system()?;
        // A change is visible in the store a moment before its index.
        confirm_lead(&system.partition).await?;
        let version = self.current_version()?;
        let mut leases = system.leases.lock().clone();
        for node in self.state.links.network.others().iter() {
            // A former leader may have granted one.
            leases.entry(*node).or_insert(system.started);
        }
        leases.retain(|node, _| {
            *node != self.state.links.network.node() && !Defect::FactsNotSpread.is_seeded()
        });
        let confirmations = leases.into_iter().map(|(node, granted)| {
            timeout_at(granted + LEASE_TIME, async move {
                while self.call(LoadFacts { node, version }).await.is_err() {
                    sleep(RETRY_AFTER).await;
                }
            })
        });
        join_all(confirmations).await;
        Ok(())
    }

    /// Rebuilds the state of the hub whenever this node applies a change of the system partition. Closes device sessions
    /// that depend on a removed policy or certificate authority, or on a gateway that lost its permission.
    pub(crate) async fn follow_system(self) {
        let mut changes = self.state.watch_credentials();
        let mut applied = self.state.watermarks.subscribe_system();
        applied.mark_changed();
        let refresh = async {
            while applied.changed().await.is_ok() {
                if let Err(error) = self.state.load_facts() {
                    tracing::error!(%error, "failed to read changed policies, routes or settings");
                }
            }
        };
        let review = async {
            while changes.changed().await.is_ok() {
                for directory in self.state.directories() {
                    directory.review_sessions().await;
                }
            }
        };
        tokio::join!(
            refresh,
            review,
            self.gateways().follow_gateways(),
            self.follow_topic_routes()
        );
    }
}
