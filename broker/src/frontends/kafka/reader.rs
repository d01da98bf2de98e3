//! Reads one partition for the fetches of a connection.
//!
//! A client that is told that its offset is out of range jumps to the end of the log, and loses events. So a reader knows nothing until
//! the leader has sent the counters of the log. From then on they only grow, and the replica on this node is just a faster source.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, MaybeDone, OptionFuture, maybe_done};
use ironhub_domain::HubError;
use ironhub_domain::event::Event;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::EventLog;
use kafka_protocol::ResponseError;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::leader::event_source::{EventSource, LAG_TIME, LeaderRead, RECENT_EVENTS, read_stored};
use crate::net::admission::{Held, Login};

/// Pause after the leader has failed.
const RETRY_TIME: Duration = Duration::from_millis(100);

type Update = Result<News, HubError>;

struct News {
    events: Vec<Event>,
    log: EventLog,
    _memory: Option<Held>,
}

impl From<EventLog> for News {
    fn from(log: EventLog) -> Self {
        Self { events: Vec::new(), log, _memory: None }
    }
}

pub(super) struct PartitionReader {
    source: Arc<dyn EventSource>,
    partition: PartitionId,
    /// The sequence number of the next event for the client.
    next: u64,
    /// The newest known counters.
    log: Option<EventLog>,
    replica: watch::Receiver<EventLog>,
    /// It outlives a fetch, so that an idle partition costs no request to its leader for each event of another one.
    update: MaybeDone<LocalBoxFuture<'static, Update>>,
    login: Login,
    /// The result of the last read.
    failure: Option<ResponseError>,
    /// The last read of the replica has failed.
    is_unreadable: bool,
    /// The first event after some that were missing in the last read.
    after_hole: Option<u64>,
}

impl PartitionReader {
    /// Returns `None` if there is no such partition.
    pub(super) fn new(
        source: Arc<dyn EventSource>,
        partition: PartitionId,
        next: u64,
        login: Login,
    ) -> Option<Self> {
        let replica = source.watch(partition)?;
        let mut reader = Self {
            source,
            partition,
            next,
            log: None,
            replica,
            update: MaybeDone::Gone,
            login,
            failure: None,
            is_unreadable: false,
            after_hole: None,
        };
        reader.update = maybe_done(reader.request_update(0));
        Some(reader)
    }

    pub(super) fn next(&self) -> u64 {
        self.next
    }

    pub(super) fn log(&self) -> Option<&EventLog> {
        self.log.as_ref()
    }

    /// The client has got the events up to this one.
    pub(super) fn advance(&mut self, last: &Event) {
        self.next = last.sequence + 1;
    }

    /// The counters of the log, or the error for the client. It retries after all errors except `OffsetOutOfRange`.
    pub(super) fn status(&self) -> Result<&EventLog, ResponseError> {
        match (&self.log, self.failure) {
            (Some(log), _) if !log.can_continue_at(self.next) => {
                Err(ResponseError::OffsetOutOfRange)
            }
            (Some(log), None) => Ok(log),
            (_, failure) => Err(failure.unwrap_or(ResponseError::NotLeaderOrFollower)),
        }
    }

    /// Whether the log is known to have events for the client.
    pub(super) fn is_behind(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.next_sequence > self.next.max(log.first_sequence))
    }

    /// Returns when [`Self::read`] has news.
    pub(super) async fn wait(&mut self) {
        if !matches!(self.update, MaybeDone::Gone) {
            (&mut self.update).await;
        }
    }

    /// Returns the next events that this node has now, with a stored size of about `bytes`. If there are none, it requests
    /// `leader_bytes` of them for a later call.
    pub(super) async fn read(&mut self, bytes: usize, leader_bytes: usize) -> Vec<Event> {
        if self.wait().now_or_never().is_none() {
            return Vec::new();
        }
        let mut events = self.take_update();
        if events.is_empty() && self.log.is_some() && self.source.has_replica(self.partition) {
            events = self.read_replica(bytes).await;
        }
        if events.is_empty() {
            self.update = maybe_done(self.request_update(leader_bytes));
        }
        events
    }

    /// Takes over the first answer of the leader, after waiting for it.
    pub(super) async fn start(&mut self) {
        self.wait().await;
        self.take_update();
    }

    fn take_update(&mut self) -> Vec<Event> {
        Pin::new(&mut self.update)
            .take_output()
            .map(|update| self.accept(update, true))
            .unwrap_or_default()
    }

    async fn read_replica(&mut self, bytes: usize) -> Vec<Event> {
        let Self { partition, next, .. } = *self;
        let waiting = self.replica.borrow().next_sequence.saturating_sub(next);
        let events = match waiting {
            0 => return Vec::new(),
            1..=RECENT_EVENTS => self.source.read(partition, next, bytes),
            _ => {
                let source = self.source.clone();
                read_stored(move || source.read(partition, next, bytes)).await
            }
        };
        let log = *self.replica.borrow();
        // The leader helps out if this replica fails.
        self.is_unreadable = events.is_err();
        let is_only_replica = !self.source.has_other_nodes();
        self.accept(Ok(News { events: events.unwrap_or_default(), ..log.into() }), is_only_replica)
    }

    /// Returns the events that follow the position of the client without a hole. If the update `is_final`, no other replica can
    /// fill a hole, and the client passes it.
    fn accept(&mut self, update: Update, is_final: bool) -> Vec<Event> {
        let News { mut events, log: new, .. } = match update {
            Ok(update) => update,
            Err(error) => {
                let is_damaged = matches!(error, HubError::Internal(_));
                self.failure = Some(if is_damaged {
                    ResponseError::KafkaStorageError
                } else {
                    ResponseError::NotLeaderOrFollower
                });
                return Vec::new();
            }
        };
        let log = self.log.get_or_insert(new);
        if (new.generation(), new.next_sequence, new.first_sequence)
            > (log.generation(), log.next_sequence, log.first_sequence)
        {
            *log = new;
        }
        let mut expected = self.next;
        if let Some(first) = events.first().filter(|_| is_final && expected >= log.first_sequence) {
            // The first time, the events may have just expired, which the next counters will show.
            if self.after_hole.replace(first.sequence) == Some(first.sequence) {
                expected = first.sequence;
            }
        }
        let following = events.iter().take_while(|event| {
            let skipped = std::mem::replace(&mut expected, event.sequence + 1)..event.sequence;
            skipped.is_empty() || log.count(skipped) == 0
        });
        events.truncate(following.count());
        if !events.is_empty() || !self.is_behind() {
            self.failure = None;
        }
        events
    }

    /// Waits for a change of the replica, or for an answer of the leader.
    fn request_update(&self, bytes: usize) -> LocalBoxFuture<'static, Update> {
        let Self { partition, next, .. } = *self;
        let source = self.source.clone();
        let pause = OptionFuture::from(self.failure.map(|_| sleep(RETRY_TIME)));
        let Some(known) = self.log else {
            return Box::pin(async move {
                pause.await;
                match source.bounds(partition).await? {
                    // The client may have read from a follower that was ahead of the leader. The leader confirms its lead after it has
                    // read its counters, and has then applied all that was committed.
                    log if log.next_sequence < next => {
                        source.bounds(partition).await.map(News::from)
                    }
                    log => Ok(log.into()),
                }
            });
        };
        let login = self.login.clone();
        let mut replica = self.replica.clone();
        let has_replica = source.has_replica(partition);
        let (is_behind, is_unreadable) = (self.is_behind(), self.is_unreadable);
        let from_leader = async move {
            pause.await;
            if has_replica && !is_behind {
                sleep(LAG_TIME).await;
            }
            if let Some(read) = source.read_from_leader(partition, next, bytes) {
                return count_memory(read, login).await;
            }
            sleep(RETRY_TIME).await;
            if is_behind && is_unreadable {
                Err(HubError::Internal("the only replica cannot be read".into()))
            } else {
                Ok(known.into())
            }
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                true = replica.wait_for(|log| log.next_sequence > next.max(known.next_sequence)).map(|log| log.is_ok()),
                    if has_replica => Ok(known.into()),
                update = from_leader => update,
            }
        })
    }
}

/// Runs a read in a task, so that its events count for the client when they arrive, even if it never fetches again.
async fn count_memory(read: LeaderRead, login: Login) -> Update {
    let mut task = JoinSet::from_iter([async move {
        let (events, log) = read.await?;
        let bytes =
            events.iter().map(|event| size_of::<Event>() + event.message.counted_size()).sum();
        Ok(News { events, log, _memory: Some(login.hold(bytes)) })
    }]);
    task.join_next().await.and_then(Result::ok).unwrap_or(Err(HubError::ShuttingDown))
}
