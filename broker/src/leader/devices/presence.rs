//! Stores the changes of presence for which no client waits. A page follows only when the last one is applied, so on an overloaded
//! node they fall behind, and do not fill the queue of the partition.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ironhub_api::session::EndedSession;
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdentityId, NodeId, PartitionId};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::Devices;
use crate::clock;
use crate::leader::actor::Directory;
use crate::leader::run_blocking;

/// Interval in which the last activity of connected identities is stored.
const FLUSH_EVERY: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_secs(1);
const PAGE: usize = 256;

/// Runs until dropped.
pub(in crate::leader) async fn store_presences(directory: &Directory) {
    let context = directory.context();
    // The partitions of a node often begin their terms together, but should flush at different times. A step of 23
    // spreads neighboring partitions over 50 s.
    let offset = Duration::from_secs(23 * context.id().index() as u64 % 50);
    let mut flushes = interval_at(Instant::now() + FLUSH_EVERY - offset, FLUSH_EVERY);
    flushes.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let flush = async {
        loop {
            flushes.tick().await;
            flush_activities(directory).await;
        }
    };
    let retry = async {
        loop {
            clock::sleep_aligned(RETRY_EVERY).await;
            store_deferred(directory).await;
        }
    };
    tokio::join!(flush, retry);
}

impl Devices<'_> {
    /// Stores the deferred updates of all partitions that this node leads, before it stops.
    pub(crate) async fn store_waiting_presences(self) {
        let directories = self.leader.state.directories().into_iter();
        let led = directories.filter(|directory| directory.context().partition().has_lead());
        join_all(led.map(|directory| async move { store_deferred(&directory).await })).await;
    }

    /// Returns the identities whose disconnects are not stored yet. Begins to store those that a former leader has left.
    pub(in crate::leader) async fn confirm_disconnects(
        self,
        partition: PartitionId,
        node: NodeId,
        sessions: Vec<EndedSession>,
    ) -> Result<Vec<IdentityId>, HubError> {
        let directory = self.leader.state.directory_at(partition)?;
        let context = directory.context().clone();
        let find = move || {
            let mut unsaved = Vec::new();
            for ended in sessions {
                let record = context.presence(&ended.identity)?;
                unsaved
                    .extend((record.connected && record.sequence == ended.epoch).then_some(ended));
            }
            Ok::<_, HubError>(unsaved)
        };
        let unsaved = run_blocking(find).await??;
        let identities = Vec::from_iter(unsaved.iter().map(|ended| ended.identity.clone()));
        if directory.context().awaits_sessions() {
            directory.context().resumes().note_session(node);
            let directory = &directory;
            let ends = unsaved.into_iter().map(|ended| async move {
                let device = directory.handle(&ended.identity.device)?;
                device
                    .execute(move |actor, ctx| {
                        actor.end_awaited(&ended, ctx);
                        Ok(())
                    })
                    .await
            });
            try_join_all(ends).await?;
        }
        Ok(identities)
    }
}

/// `identities` have the order of their records, so that each replica reads each block of them once.
async fn store_in_pages<F: Future>(
    directory: &Directory,
    identities: &[IdentityId],
    store: impl Fn(IdentityId) -> F,
) {
    for page in identities.chunks(PAGE) {
        let began = std::time::Instant::now();
        join_all(page.iter().cloned().map(&store)).await;
        if page.len() == PAGE {
            directory.context().partition().pause_after(began).await;
        }
    }
}

pub(in crate::leader) async fn flush_activities(directory: &Directory) {
    let activity = directory.context().recent_activity().clone();
    let identities = run_blocking(move || activity.list()).await.unwrap_or_default();
    store_in_pages(directory, &identities, |identity| flush_activity(directory, identity)).await;
}

async fn flush_activity(directory: &Directory, IdentityId { device, module }: IdentityId) {
    if let Some(device) = directory.active(&device) {
        let _ = device
            .ask(move |actor, reply, ctx| actor.flush_activity(module.as_ref(), Some(reply), ctx))
            .await;
    }
}

pub(in crate::leader) async fn store_deferred(directory: &Directory) {
    let identities = directory.context().deferred_presences().list();
    store_in_pages(directory, &identities, |identity| store_update(directory, identity)).await;
}

async fn store_update(directory: &Directory, identity: IdentityId) {
    match directory.handle(&identity.device) {
        Ok(device) => {
            let module = identity.module;
            let _ = device
                .ask(move |actor, reply, ctx| {
                    actor.store_deferred_presence(module.as_ref(), reply, ctx)
                })
                .await;
        }
        // The next round repeats it. After the end of the term, the next leader stores the disconnect.
        Err(error) => tracing::debug!(%identity, %error, "failed to store a deferred disconnect"),
    }
}
