//! Free topics on the leaders: the I/O around [`ironhub_domain::topics`].
//!
//! [`task`] runs the shard of a device partition. The system leader stores the accounts and rules ([`access`]), the [`routes`] and the
//! [`retained`] messages.

mod access;
mod calls;
mod channels;
mod flushes;
mod host;
mod reservations;
mod retained;
mod routes;
mod slices;
mod task;

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::commands::TopicCommand;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PerPartition;
use ironhub_domain::time::UnixMs;
use ironhub_domain::topics::{RouteKey, Serial, SessionKey, WatchPage};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use self::reservations::Reservations;
pub(crate) use self::reservations::RetainedReservation;
use self::routes::KnownRoutes;
use self::task::ShardTask;
use super::Leader;
use super::context::PartitionContext;
use super::dispatch::calls::{LEADER_TIME, RETRY_PAUSE};

/// Requests that wait for a shard. Further callers wait for room.
const MAILBOX_MAX: usize = 1024;
/// Time for which a request waits for the start of a shard.
const START_TIME: Duration = Duration::from_millis(200);

type Job = Box<dyn FnOnce(&mut ShardTask) + Send>;
type Reply<T> = oneshot::Sender<Result<T, HubError>>;

/// The state of free topics that exists once on each node.
#[derive(Default)]
pub(in crate::leader) struct TopicState {
    /// Closed while this node does not lead the partition.
    mailboxes: PerPartition<watch::Sender<Option<mpsc::Sender<Job>>>>,
    routes: KnownRoutes,
    reservations: Arc<Mutex<Reservations>>,
}

impl Leader {
    /// Runs the shard of a partition on its worker thread, until dropped.
    pub(in crate::leader) async fn run_shard(
        &self,
        context: Arc<PartitionContext>,
        patience: Duration,
    ) {
        let id = context.id();
        let (mailbox, jobs) = mpsc::channel(MAILBOX_MAX);
        self.state.topics.mailboxes.get(id).send_replace(Some(mailbox));
        let (mut failed, failure) = oneshot::channel();
        let (leader, partition) = (self.clone(), context.partition().clone());
        self.state.worker(id).spawn_fn(move || {
            actix_rt::spawn(async move {
                let error = tokio::select! {
                    biased;
                    () = failed.closed() => return,
                    Err(error) = ShardTask::run(leader, context, patience, jobs) => error,
                };
                let _ = failed.send(error);
            });
        });
        let Ok(error) = failure.await else { return };
        // Usually the term is ending. Otherwise only a new one shows whether the last commit has taken effect.
        sleep(LEADER_TIME).await;
        tracing::error!(partition = %id, %error, "the free topics of this partition have stopped, and will be loaded again");
        while partition.end_term() == Err(HubError::Busy) {
            sleep(START_TIME).await;
        }
    }

    pub(in crate::leader) fn shard_of(&self, key: &SessionKey) -> PartitionId {
        self.state.layout().partition_of(key.place())
    }

    /// Runs a function in the task of a shard, and waits for its reply.
    pub(in crate::leader) async fn call_shard<T: Send + 'static>(
        &self,
        partition: PartitionId,
        job: impl FnOnce(&mut ShardTask, Reply<T>) + Send + 'static,
    ) -> Result<T, HubError> {
        let answer = async {
            let mut current = self.state.topics.mailboxes.get(partition).subscribe();
            let open = current
                .wait_for(|mailbox| mailbox.as_ref().is_some_and(|mailbox| !mailbox.is_closed()));
            let mailbox = timeout(START_TIME, open).await.ok()?.ok()?.clone()?;
            let (reply, answer) = oneshot::channel();
            mailbox.send(Box::new(|task| job(task, reply))).await.ok()?;
            answer.await.ok()
        };
        answer.await.unwrap_or(Err(HubError::NoLeader { partition }))
    }

    /// Like [`Self::call_shard`], for a function that replies at once.
    pub(in crate::leader) async fn ask_shard<T: Send + 'static>(
        &self,
        partition: PartitionId,
        job: impl FnOnce(&mut ShardTask) -> Result<T, HubError> + Send + 'static,
    ) -> Result<T, HubError> {
        self.call_shard(partition, |task, reply| drop(reply.send(job(task)))).await
    }

    /// Lets the numbers of free topics jump, because other partitions and nodes may know higher ones from a lost history.
    pub(in crate::leader) async fn skip_lost_topic_numbers(
        &self,
        partition: PartitionId,
        time: UnixMs,
    ) -> Result<(), HubError> {
        if partition == PartitionId::System {
            let command = TopicCommand::SkipRouteVersions { time };
            self.system()?.partition.commit(command.encode()).await?;
            self.spread_facts().await
        } else {
            let skip = move |task: &mut ShardTask, reply| task.skip_lost_serials(time, reply);
            self.call_shard(partition, skip).await.map(drop)
        }
    }

    /// As after a SUBACK, the watch misses no message after its first reply.
    pub(in crate::leader) async fn watch_topics(
        &self,
        key: SessionKey,
        after: Option<Serial>,
    ) -> Result<WatchPage, HubError> {
        let (partition, route) = (self.shard_of(&key), RouteKey::of_filter(&key.client_id));
        let page =
            self.ask_shard(partition, move |task| task.shard.watch(key, after, task.now())).await?;
        let routed = async {
            while !self
                .ask_shard(partition, move |task| Ok(task.shard.routes().is_active(route)))
                .await?
            {
                sleep(RETRY_PAUSE).await;
            }
            Ok(page)
        };
        timeout(LEADER_TIME, routed).await.unwrap_or(Err(HubError::Busy))
    }
}
