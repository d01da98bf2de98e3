//! Closes sessions that a gateway opened for other identities as soon as it is no longer permitted.
//!
//! The actor of a changed device reports the change after it is applied. Its leader then lets all leaders check the sessions
//! of the devices below it, which they find through their parent index. A leader that fails in between leaves this undone,
//! so every node checks all sessions of gateways after leaders have moved.

use std::collections::HashSet;
use std::time::Instant;

use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use ironhub_api::requests::steps::ReviewChildren;
use ironhub_api::session::CloseReason;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId, PartitionId};

use super::Gateways;
use crate::leader::actor::GatewayKey;
use crate::leader::context::GatewayChange;
use crate::leader::dispatch::calls::{LEADER_TIME, RETRY_PAUSE};

/// Number of children that are read at a time.
const CHILDREN_AT_ONCE: usize = 256;
/// Above this number of running checks, no further changes are taken until one ends.
const REVIEWS_AT_ONCE: usize = 256;

impl Gateways<'_> {
    /// Checks sessions after each change of a gateway, until dropped.
    ///
    /// A busy device can delay its own check, but not those of others.
    pub(in crate::leader) async fn follow_gateways(self) {
        tokio::join!(self.follow_changes(), self.follow_moves());
    }

    async fn follow_moves(self) {
        let mut moved = self.leader.wait_for_moves();
        loop {
            moved.await;
            moved = self.leader.wait_for_moves();
            let devices = self
                .leader
                .state
                .directories()
                .into_iter()
                .flat_map(|directory| directory.ids_with_gateway());
            let changes = stream::iter(devices.map(|device| GatewayChange { device, scope: None }));
            changes.for_each_concurrent(REVIEWS_AT_ONCE, |change| self.review_change(change)).await;
        }
    }

    async fn follow_changes(self) {
        let mut reviews = FuturesUnordered::new();
        loop {
            tokio::select! {
                changes = self.leader.facts().gateways.next(), if reviews.len() < REVIEWS_AT_ONCE => {
                    reviews.extend(changes.into_iter().map(|change| self.review_change(change)));
                }
                Some(()) = reviews.next(), if !reviews.is_empty() => {}
            }
        }
    }

    async fn review_change(self, change: GatewayChange) {
        let began = Instant::now();
        while let Err(error) = self.review_below(change.clone()).await {
            let is_temporary = matches!(error, HubError::Busy | HubError::NoLeader { .. });
            // A partition that returns later checks all its sessions.
            if !is_temporary || began.elapsed() >= 2 * LEADER_TIME {
                let device = &change.device;
                return tracing::error!(%device, %error, "failed to check the sessions behind a gateway");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// A partition that fails does not keep the others from their checks.
    async fn review_below(self, change: GatewayChange) -> Result<(), HubError> {
        let mut outcome = self.review_gateway_sessions(&change.device).await;
        let mut scopes: Vec<String> = change.scope.into_iter().collect();
        let mut seen: HashSet<String> = scopes.iter().cloned().collect();
        while let Some(scope) = scopes.pop() {
            let reviews = self.leader.device_partitions().map(|partition| {
                self.leader.call(ReviewChildren { partition, scope: scope.clone() })
            });
            for review in join_all(reviews).await {
                match review {
                    Ok(below) => {
                        scopes.extend(below.into_iter().filter(|scope| seen.insert(scope.clone())))
                    }
                    Err(error) => outcome = Err(error),
                }
            }
        }
        outcome
    }

    /// Checks the sessions of the children of an edge device in one partition. Returns their own scopes.
    pub(in crate::leader) async fn review_children(
        self,
        partition: PartitionId,
        scope: &str,
    ) -> Result<Vec<String>, HubError> {
        let mut scopes = Vec::new();
        let mut after = None;
        loop {
            let found = self.children(partition, scope, after, CHILDREN_AT_ONCE, false).await?;
            let mut reviews = Vec::new();
            for (child, _) in &found.devices {
                reviews.push(self.review_gateway_sessions(&child.id));
                scopes.extend(child.own_scope().cloned());
            }
            try_join_all(reviews).await?;
            after = found.last;
            if after.is_none() {
                return Ok(scopes);
            }
        }
    }

    /// Closes the sessions of a device and its modules whose gateway may no longer connect them.
    async fn review_gateway_sessions(self, device: &DeviceId) -> Result<(), HubError> {
        let Some(active) = self.leader.state.directory(device).active(device) else {
            return Ok(());
        };
        for (module, key) in active.execute(|actor, _| Ok(actor.gateway_sessions())).await? {
            let identity = IdentityId { device: device.clone(), module };
            if let Some(reason) = self.find_close_reason(&identity, key).await {
                let module = identity.module;
                active
                    .tell(move |actor, ctx| {
                        actor.revoke_gateway_key(module.as_ref(), key, reason, ctx);
                    })
                    .await;
            }
        }
        Ok(())
    }

    /// If the gateway cannot be checked for longer than a move of its leader takes, the session must not continue either. Its
    /// client then gets a reason after which it retries.
    async fn find_close_reason(
        self,
        identity: &IdentityId,
        key: GatewayKey,
    ) -> Option<CloseReason> {
        let began = Instant::now();
        loop {
            match self.may_connect(identity, key).await {
                Err(HubError::Busy | HubError::NoLeader { .. })
                    if began.elapsed() < 2 * LEADER_TIME =>
                {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Ok(may_connect) => return (!may_connect).then_some(CloseReason::Rekeyed),
                Err(_) => return Some(CloseReason::NodeLost),
            }
        }
    }
}
