//! Closes sessions that a gateway opened for other identities as soon as it is no longer permitted.
//!
//! The actor of a changed device reports the change after it is applied. The router then checks the sessions of all
//! devices below it, which it finds through the parent index of each partition.

use std::collections::HashSet;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use ironhub_domain::HubError;
use ironhub_domain::ids::{DeviceId, IdentityId};

use super::Leader;
use crate::leader::context::GatewayChange;

/// Number of children that are read at a time.
const CHILDREN_AT_ONCE: usize = 256;
/// Above this number of running checks, no further changes are taken until one ends.
const REVIEWS_AT_ONCE: usize = 256;

impl Leader {
    /// Checks sessions after each change of a gateway, until dropped.
    ///
    /// A busy device can delay its own check, but not those of others.
    pub(in crate::leader) async fn follow_gateways(&self) {
        let mut reviews = FuturesUnordered::new();
        loop {
            tokio::select! {
                changes = self.facts().gateways.next(), if reviews.len() < REVIEWS_AT_ONCE => {
                    reviews.extend(changes.into_iter().map(|change| self.review_change(change)));
                }
                Some(()) = reviews.next(), if !reviews.is_empty() => {}
            }
        }
    }

    async fn review_change(&self, change: GatewayChange) {
        let device = change.device.clone();
        if let Err(error) = self.review_below(change).await {
            tracing::error!(%device, %error, "failed to check the sessions behind a gateway");
        }
    }

    async fn review_below(&self, change: GatewayChange) -> Result<(), HubError> {
        self.review_gateway_sessions(&change.device).await?;
        let mut scopes: Vec<String> = change.scope.into_iter().collect();
        let mut seen: HashSet<String> = scopes.iter().cloned().collect();
        while let Some(scope) = scopes.pop() {
            for part in 1..=self.parts() {
                let mut after = None;
                loop {
                    let found = self.children(part, &scope, after, CHILDREN_AT_ONCE, false).await?;
                    let children = found.devices.iter().map(|(child, _)| &child.id);
                    try_join_all(children.map(|id| self.review_gateway_sessions(id))).await?;
                    for (child, _) in &found.devices {
                        let below = child.own_scope().filter(|own| seen.insert((*own).clone()));
                        scopes.extend(below.cloned());
                    }
                    match found.last {
                        Some(last) => after = Some(last),
                        None => break,
                    }
                }
            }
        }
        Ok(())
    }

    /// Closes the sessions of a device and its modules whose gateway may no longer connect them.
    async fn review_gateway_sessions(&self, device: &DeviceId) -> Result<(), HubError> {
        let Some(active) = self.state.directory(device).active(device) else { return Ok(()) };
        for (module, key) in
            active.ask(|actor, reply, _| drop(reply.send(Ok(actor.gateway_sessions())))).await?
        {
            let identity = IdentityId { device: device.clone(), module };
            // If the gateway cannot be checked, the session must not continue either.
            if !self.may_connect(&identity, key).await.unwrap_or(false) {
                let module = identity.module;
                active
                    .tell(move |actor, ctx| {
                        actor.revoke_gateway_key(module.as_ref(), key, ctx);
                    })
                    .await;
            }
        }
        Ok(())
    }
}
