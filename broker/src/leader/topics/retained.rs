//! Retained messages. The system leader stores and reads them, and the node of a publisher checks their limits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ironhub_api::commands::TopicCommand;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::{
    Owner, Retained, RetainedPage, RetainedQuery, RetainedUsage, Serial, TopicMessage,
};
use tokio::sync::Semaphore;

use super::reservations::{Reservations, RetainedReservation};
use crate::clock;
use crate::leader::{Leader, run_blocking};
use crate::metrics::topics::set_retained;
use crate::partition::reader::hub_error;
use crate::partition::topics::{find_retained, read_retained_usage};

/// Interval between updates of the gauges, and the number of them between searches for expired messages.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
const MEASURES_PER_SWEEP: usize = 12;
/// Messages that one command deletes.
const DELETIONS_MAX: usize = 256;

#[derive(Clone, Copy)]
pub(crate) struct RetainedMessages<'a> {
    leader: &'a Leader,
}

impl Leader {
    pub(crate) fn retained(&self) -> RetainedMessages<'_> {
        RetainedMessages { leader: self }
    }
}

/// On any node.
impl RetainedMessages<'_> {
    pub(crate) fn usage(self) -> Result<RetainedUsage, HubError> {
        read_retained_usage(self.leader.state.store(), "").map_err(hub_error)
    }

    /// Returns `None` if the limits have no room for a message. One that its shard has accepted is stored, so the messages on their way from other nodes can exceed them. While
    /// its replica is being replaced, a node accepts all.
    pub(crate) fn reserve(
        self,
        owner: &Owner,
        message: &TopicMessage,
    ) -> Option<RetainedReservation> {
        let (state, settings) = (&self.leader.state, self.leader.facts().settings.load().topics);
        Reservations::reserve(&state.topics.reservations, state.store(), &settings, owner, message)
            .unwrap_or(Some(RetainedReservation::default()))
    }
}

/// On the system leader.
impl RetainedMessages<'_> {
    async fn commit(self, command: TopicCommand) -> Result<(), HubError> {
        self.leader.system()?.partition.commit(command.encode()).await.map(drop)
    }

    pub(in crate::leader) async fn store(
        self,
        source: PartitionId,
        messages: Vec<(Serial, Retained)>,
    ) -> Result<(), HubError> {
        self.commit(TopicCommand::Retain { source, messages }).await
    }

    pub(in crate::leader) async fn find(
        self,
        queries: Vec<RetainedQuery>,
    ) -> Result<Vec<RetainedPage>, HubError> {
        // A filter that starts with a wildcard reads all messages, which must not take more than one core.
        static TURNS: Semaphore = Semaphore::const_new(1);
        static READERS: AtomicUsize = AtomicUsize::new(0);
        READERS.fetch_add(1, Ordering::Relaxed);
        scopeguard::defer! { READERS.fetch_sub(1, Ordering::Relaxed); }
        let (_turn, store) = (TURNS.acquire().await, self.leader.state.shared_store());
        let readers = READERS.load(Ordering::Relaxed);
        run_blocking(move || find_retained(&*store, &queries, readers)).await?.map_err(hub_error)
    }

    /// Returns the number of deleted messages.
    pub(in crate::leader) async fn delete(
        self,
        filter: String,
        expired_at: Option<RunningMs>,
    ) -> Result<u64, HubError> {
        let (mut next, mut deleted) = (Some(String::new()), 0);
        while let Some(after) = next {
            let query =
                RetainedQuery { filter: filter.clone(), after, messages_max: DELETIONS_MAX };
            let page = self.find(vec![query]).await?.pop().unwrap_or_default();
            let selected = page
                .messages
                .iter()
                .filter(|retained| expired_at.is_none_or(|now| retained.message.has_expired(now)));
            let topics = Vec::from_iter(selected.map(|retained| retained.message.topic.clone()));
            (next, deleted) = (page.next, deleted + topics.len() as u64);
            if !topics.is_empty() {
                self.commit(TopicCommand::DeleteRetained { topics, expired_at }).await?;
            }
        }
        Ok(deleted)
    }

    /// Updates the gauges and deletes expired messages, until dropped.
    pub(in crate::leader) async fn maintain(self) {
        let _reset = scopeguard::guard((), |()| set_retained(RetainedUsage::default()));
        for round in (0..MEASURES_PER_SWEEP).cycle() {
            clock::sleep_aligned(MEASURE_EVERY).await;
            let usage = self.usage().unwrap_or_default();
            set_retained(usage);
            if round == 0
                && usage.expiring > 0
                && let Some(now) = clock::topic_time().map(|time| time.running)
                && let Err(error) = self.delete("#".into(), Some(now)).await
            {
                tracing::warn!(%error, "failed to delete expired retained messages");
            }
        }
    }
}
