//! The calls of a shard to the system leader and to other shards. All but [`HurryForward`] are repeated until they succeed.

use std::future::pending;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ironhub_api::requests::topics::{
    ChangeRoutes, FlushOutbox, ForwardEnvelopes, HurryForward, ReadRetained, StoreRetained,
};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::{Lane, RetainedPage, RouteChange, Serial, TopicShard};
use tokio::time::sleep;

use crate::leader::dispatch::calls::{RETRY_PAUSE, confirm_lead};
use crate::leader::{Leader, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::{Partition, topics};

enum Answer {
    ParentFlushed {
        last: Serial,
        slow_lanes: Vec<Lane>,
    },
    Prepared(Serial),
    Forwarded {
        destination: PartitionId,
        round: u32,
        postponed: Option<Vec<Serial>>,
    },
    Hurried,
    /// The routes that the system partition has for this one.
    StoredRoutes(RouteChange),
    RoutesChanged {
        revision: u64,
    },
    Retained(Vec<RetainedPage>),
}

pub(super) struct Calls {
    leader: Leader,
    partition: Partition,
    running: FuturesUnordered<LocalBoxFuture<'static, Answer>>,
    has_started: bool,
    /// Of the routes. `None` while a call about them runs.
    revision: Option<u64>,
}

impl Calls {
    pub(super) fn new(leader: Leader, partition: Partition) -> Self {
        Self {
            leader,
            partition,
            running: FuturesUnordered::new(),
            has_started: false,
            revision: None,
        }
    }

    fn start(&self, call: impl AsyncFnOnce(Leader, Partition) -> Answer + 'static) {
        self.running.push(Box::pin(call(self.leader.clone(), self.partition.clone())));
    }

    /// Starts the calls for the outbox.
    pub(super) fn start_distribution(&mut self, shard: &mut TopicShard) {
        if let Some((last, messages)) = shard.outbox().begin_preparing() {
            self.start(async move |leader, partition| {
                if !messages.is_empty() {
                    repeat(|| {
                        leader.call(StoreRetained {
                            source: partition.id(),
                            messages: messages.clone(),
                        })
                    })
                    .await;
                }
                repeat(|| leader.wait_for_topic_routes()).await;
                Answer::Prepared(last)
            });
        }
        let state = &self.leader.state;

        let (routes, layout) = (state.topics.routes.table.read(), state.layout());
        let (term, bytes_max) = (self.partition.term(), shard.forward_bytes_max());
        for forward in shard.outbox().begin_forwards(&routes, &layout, term, bytes_max) {
            let (destination, round) = (forward.destination, forward.round);
            self.start(async move |leader, _| {
                let postponed = attempt(leader.call(ForwardEnvelopes { forward })).await;
                Answer::Forwarded { destination, round, postponed }
            });
        }
        for destination in shard.outbox().take_urgent() {
            self.start(async move |leader, partition| {
                attempt(leader.call(HurryForward { source: partition.id(), destination })).await;
                Answer::Hurried
            });
        }
    }

    /// Starts the calls for routes and retained messages. A hub without free topics makes none.
    pub(super) fn start_subscriptions(
        &mut self,
        shard: &mut TopicShard,
        now: RunningMs,
        is_durable: bool,
    ) {
        if shard.is_used() && !std::mem::replace(&mut self.has_started, true) {
            self.start(read_routes);
            self.start_flush(shard, None);
        }
        if let Some(revision) = self.revision
            && let Some(change) = shard.routes().begin_change(now, is_durable)
        {
            self.revision = None;
            self.start(async move |leader, partition| {
                let change = RouteChange { partition: partition.id(), revision, ..change };
                match attempt(leader.call(ChangeRoutes { change })).await {
                    Some(()) => Answer::RoutesChanged { revision: revision + 1 },
                    None => read_routes(leader, partition).await,
                }
            });
        }
        if let Some(queries) = shard.begin_retained_read() {
            self.start(async |leader, _| {
                Answer::Retained(
                    attempt(leader.call(ReadRetained { queries })).await.unwrap_or_default(),
                )
            });
        }
    }

    fn start_flush(&self, shard: &TopicShard, last: Option<Serial>) {
        if let Some(partition) = shard.awaited_parent() {
            self.start(async move |leader, _| {
                let (last, slow_lanes) =
                    repeat(|| leader.call(FlushOutbox { partition, last })).await;
                // A new subscriber may have got an outdated retained message from the parent, and needs its successor from here.
                repeat(|| leader.wait_for_topic_routes()).await;
                Answer::ParentFlushed { last, slow_lanes }
            });
        }
    }

    /// Waits for answers, and passes them to the shard. Cancel safe.
    pub(super) async fn next(&mut self, shard: &mut TopicShard) {
        let mut first = self.running.next().await;
        if first.is_none() {
            return pending().await;
        }
        while let Some(answer) =
            first.take().or_else(|| self.running.next().now_or_never().flatten())
        {
            match answer {
                Answer::ParentFlushed { last, slow_lanes } => {
                    shard.note_parent_flushed(slow_lanes);
                    self.start_flush(shard, Some(last));
                }
                Answer::Prepared(last) => shard.outbox().end_preparing(last),
                Answer::Forwarded { destination, round, postponed } => {
                    shard.outbox().end_forward(destination, round, postponed)
                }
                Answer::Hurried => {}
                Answer::StoredRoutes(stored) => {
                    self.revision = Some(stored.revision);
                    shard.routes().reset(stored.added);
                }
                Answer::RoutesChanged { revision } => {
                    self.revision = Some(revision);
                    shard.routes().end_change();
                }
                Answer::Retained(pages) => shard.end_retained_read(pages),
            }
        }
    }
}

/// The replica on this node may be behind. The next change is then refused.
async fn read_routes(leader: Leader, partition: Partition) -> Answer {
    let read = || async {
        let (store, id) = (leader.state.shared_store(), partition.id());
        let stored =
            run_blocking(move || topics::read_routes(&*store, id)).await?.map_err(hub_error)?;
        // A former leader must not get the revision of its successor.
        confirm_lead(&partition).await.map(|()| stored)
    };
    Answer::StoredRoutes(repeat(read).await)
}

/// Returns `None` after a failure and a pause.
async fn attempt<T>(call: impl Future<Output = Result<T, HubError>>) -> Option<T> {
    let result = call.await;
    if let Err(error) = &result {
        tracing::debug!(%error, "a call for free topics has failed, and will be repeated");
        sleep(RETRY_PAUSE).await;
    }
    result.ok()
}

async fn repeat<T, F: Future<Output = Result<T, HubError>>>(call: impl Fn() -> F) -> T {
    loop {
        if let Some(result) = attempt(call()).await {
            return result;
        }
    }
}
