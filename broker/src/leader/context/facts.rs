//! Facts about the hub and this node that all device actors need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use ironhub_domain::auth::{Authority, PeerCertificate, PolicySet, Verdict};
use ironhub_domain::partition::PartitionLayout;
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::AccessList;

use super::configurations::Configurations;
use super::disk_share::DiskShares;
use super::gateway_changes::GatewayChanges;
use super::lease::FactsLease;
use super::provisioning::ProvisioningFacts;
use super::rounds::Rounds;
use super::routes::Routes;
use super::taps::Taps;
use super::twin_turns::TwinTurns;
use crate::config::LiveSettings;
use crate::net::ClientMemory;

/// Finds the certificate authority that signed a client certificate, or the reason for its rejection.
pub(crate) type ChainVerifier = fn(&[Authority], &PeerCertificate, UnixMs) -> Verdict;

/// The condition of this node, which its guard updates. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct NodeCondition {
    /// The memory of all clients. While it is exhausted, new sessions are refused.
    pub(crate) memory: Arc<ClientMemory>,
    /// Write limits of devices while disk space is scarce.
    pub(crate) disk: Arc<DiskShares>,
    /// The bytes that events beyond their retention time must free.
    pub(crate) disk_shortage: Arc<std::sync::atomic::AtomicU64>,
    pub(crate) lease: Arc<FactsLease>,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) twin_turns: Arc<TwinTurns>,
}

pub(crate) struct NodeFacts {
    /// The fully qualified host name of the hub.
    pub(crate) hub_host: String,
    /// Replaced at each step of a doubling.
    pub(crate) layout: ArcSwap<PartitionLayout>,
    pub(crate) settings: LiveSettings,
    /// The shared access policies. Replaced at each change.
    pub(crate) policies: ArcSwap<PolicySet>,
    /// The certificate authorities. Replaced at each change.
    pub(crate) authorities: ArcSwap<Vec<Authority>>,
    /// The routes and endpoints. Replaced at each change.
    pub(crate) routes: ArcSwap<Routes>,
    /// The automatic device configurations. Replaced at each change.
    pub(crate) configurations: ArcSwap<Configurations>,
    pub(crate) provisioning: ProvisioningFacts,
    /// The accounts and rules of free topics. Replaced at each change.
    pub(crate) topic_access: ArcSwap<AccessList>,
    /// Changes that may end sessions of devices behind gateways.
    pub(crate) gateways: GatewayChanges,
    /// The devices that somebody watches.
    pub(crate) taps: Arc<Taps>,
    /// Verifies client certificates against the certificate authorities.
    pub(crate) verify_chain: ChainVerifier,
    pub(crate) condition: NodeCondition,
    /// The hub is stopping on this node.
    pub(crate) stopping: AtomicBool,
    started: Instant,
    sessions: AtomicU64,
}

impl NodeFacts {
    pub(crate) fn new(
        hub_host: String,
        layout: PartitionLayout,
        policies: PolicySet,
        authorities: Vec<Authority>,
        verify_chain: ChainVerifier,
        settings: LiveSettings,
        condition: NodeCondition,
    ) -> Arc<Self> {
        Arc::new(Self {
            hub_host,
            layout: ArcSwap::from_pointee(layout),
            settings,
            policies: ArcSwap::from_pointee(policies),
            authorities: ArcSwap::from_pointee(authorities),
            routes: ArcSwap::default(),
            topic_access: ArcSwap::default(),
            configurations: ArcSwap::default(),
            provisioning: ProvisioningFacts::default(),
            gateways: GatewayChanges::default(),
            taps: Arc::default(),
            verify_chain,
            condition,
            stopping: AtomicBool::new(false),
            started: Instant::now(),
            sessions: AtomicU64::new(1),
        })
    }

    /// Verifies the chain of a client certificate when the client connects. The certificate caches the result for later
    /// logins.
    pub(crate) fn chain_check(self: &Arc<Self>) -> Arc<dyn Fn(&PeerCertificate) + Send + Sync> {
        let facts = self.clone();
        Arc::new(move |certificate| {
            let _ =
                (facts.verify_chain)(&facts.authorities.load(), certificate, crate::clock::now());
        })
    }

    /// The name of the hub: the first label of its host name.
    pub(crate) fn hub_name(&self) -> &str {
        self.hub_host.split('.').next().unwrap_or(&self.hub_host)
    }

    /// The monotonic clock, in whole seconds.
    pub(crate) fn clock_seconds(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    /// The same in milliseconds.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// A session number that is unique in this process.
    pub(crate) fn next_session(&self) -> u64 {
        self.sessions.fetch_add(1, Ordering::Relaxed)
    }
}
