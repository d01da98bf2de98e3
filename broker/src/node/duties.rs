//! Shared files and the clock. The system leader maintains them, and the other nodes copy them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::BoxFuture;

use super::cluster::Cluster;
use super::members::membership::Membership;
use crate::frontends::http::HubKey;
use crate::hub::NodeDuties;
use crate::{clock, metrics};

/// Interval between checks for changed files.
const FILES_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Duties {
    pub(super) cluster: Arc<Cluster>,
    /// Address and zone of this node.
    pub(super) place: (String, String),
}

impl NodeDuties for Duties {
    fn take_over(&self) -> BoxFuture<'_, anyhow::Result<bool>> {
        let cluster = &self.cluster;
        Box::pin(async move {
            match cluster.members().load()? {
                None => {
                    let (address, zone) = self.place.clone();
                    let founded = Membership::of_founder(cluster.node(), address, zone);
                    cluster.members().save(&founded, None).await?;
                }
                // This node may have missed a change while it did not lead.
                Some((membership, _)) if membership.nodes.len() > 1 => {
                    cluster.keys().write_shared_files()?
                }
                Some(_) => {}
            }
            cluster.keys().note_key_ages()?;
            let (membership, _) =
                cluster.members().load()?.context("the list of nodes is missing")?;
            // From here on, the hub can have data, and must not be created again.
            cluster.members().remember(&membership)?;
            super::members::timekeeping::resume(cluster, membership.clock).await?;
            Ok(membership.nodes.len() == 1)
        })
    }

    fn publish_files(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Only the leader keeps these metrics up to date.
            let _end = scopeguard::guard((), |()| {
                HubKey::ALL.iter().for_each(|key| metrics::keys::renewal(key.name(), 0));
            });
            let Ok(system) = self.cluster.replicas().system() else { return };
            let system = system.in_term(system.led_term());
            loop {
                if let Err(error) = self.cluster.keys().share(&system).await {
                    let error = format!("{error:#}");
                    tracing::warn!(
                        error,
                        "files for the other nodes cannot be stored, will try again"
                    );
                }
                clock::sleep_aligned(FILES_EVERY).await;
            }
        })
    }

    fn copy_files(&self) -> anyhow::Result<()> {
        self.cluster.copy_shared_files()
    }
}
