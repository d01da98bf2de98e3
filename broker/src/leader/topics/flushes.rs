//! Waits for the outboxes, for a backup or for the new partition after a split.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ironhub_api::requests::topics::{FlushOutbox, PauseLanes};
use ironhub_domain::HubError;
use ironhub_domain::topics::{Lane, Outbox, Serial};
use tokio::time::{Instant, timeout};

use super::Reply;
use crate::leader::Leader;
use crate::leader::dispatch::calls::LEADER_TIME;

/// Time after which the remaining lanes count as slow. Rows are deleted a second after their envelopes have ended.
const FLUSH_TIME: Duration = Duration::from_secs(2);
/// Time after which a pause ends if its backup has been interrupted.
const PAUSE_TIME: Duration = Duration::from_secs(30);

struct Flush {
    last: Serial,
    until: Instant,
    reply: Reply<(Serial, Vec<Lane>)>,
}

struct Pause {
    lanes: Vec<Lane>,
    until: Instant,
}

/// The requests of this kind at one shard.
#[derive(Default)]
pub(in crate::leader) struct Flushes {
    waiting: Vec<Flush>,
    pauses: BTreeMap<u64, Pause>,
}

impl Flushes {
    /// See [`FlushOutbox`].
    pub(in crate::leader) fn add(
        &mut self,
        last: Option<Serial>,
        reply: Reply<(Serial, Vec<Lane>)>,
        outbox: &Outbox,
    ) {
        let last = last.unwrap_or(outbox.last_written());
        self.waiting.push(Flush { last, until: Instant::now() + FLUSH_TIME, reply });
    }

    /// See [`PauseLanes`].
    pub(in crate::leader) fn pause(
        &mut self,
        id: u64,
        lanes: Vec<Lane>,
        outbox: &mut Outbox,
    ) -> bool {
        let former = self.pauses.insert(id, Pause { lanes, until: Instant::now() + PAUSE_TIME });
        self.advance(outbox);
        former.is_some()
    }

    /// Must be called after each commit, and at least once per second.
    pub(super) fn advance(&mut self, outbox: &mut Outbox) {
        self.pauses.retain(|_, pause| !pause.lanes.is_empty() && Instant::now() < pause.until);
        outbox.pause(self.pauses.values().flat_map(|pause| &pause.lanes).copied().collect());
        for flush in std::mem::take(&mut self.waiting) {
            if outbox.is_deleted(flush.last) {
                let _ = flush.reply.send(Ok((flush.last, Vec::new())));
            } else if flush.until <= Instant::now()
                && let Some(lanes) = outbox.find_slow_lanes(flush.last)
            {
                let _ = flush.reply.send(Ok((flush.last, lanes)));
            } else if !flush.reply.is_closed() {
                self.waiting.push(flush);
            }
        }
    }
}

impl Leader {
    /// Runs `read` while no message that was acknowledged before is on its way between two partitions: it is with its subscribers, or
    /// stays with its publisher. Fails with `Busy` if that is not certain, unless the disk is full. The flag is then false.
    pub(crate) async fn with_topics_flushed<T>(
        &self,
        read: impl Future<Output = Result<T, HubError>>,
    ) -> Result<(T, bool), HubError> {
        if !self.facts().topic_access.load().has_rules() {
            return Ok((read.await?, true));
        }
        let id = rand::random();
        let flushes = self.device_partitions().map(|partition| async move {
            let flush = timeout(2 * LEADER_TIME, self.call(FlushOutbox { partition, last: None }));
            let (_, lanes) = flush.await.map_err(|_| HubError::Busy)??;
            if lanes.is_empty() {
                return Ok(None);
            }
            self.call(PauseLanes { partition, id, lanes }).await.map(|_| Some(partition))
        });
        let flushed = join_all(Vec::from_iter(flushes)).await;
        let paused = Vec::from_iter(flushed.iter().flatten().flatten().copied());
        // A full disk stops the outboxes of its node, and must not prevent a backup.
        let is_disk_full = self.facts().condition.disk.check_telemetry().is_err();
        let is_flushed = flushed.iter().all(Result::is_ok);
        let error = flushed.into_iter().find_map(Result::err).filter(|_| !is_disk_full);
        let result = match error {
            Some(error) => Err(error),
            None => read.await,
        };
        let resumes = paused
            .into_iter()
            .map(|partition| self.call(PauseLanes { partition, id, lanes: Vec::new() }));
        let has_lasted =
            join_all(Vec::from_iter(resumes)).await.iter().all(|reply| *reply == Ok(true));
        result.and_then(|value| has_lasted.then_some((value, is_flushed)).ok_or(HubError::Busy))
    }
}
