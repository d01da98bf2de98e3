//! The task of a shard: passes requests to it, stores its commits one at a time, and then sends their outputs.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use ironhub_api::commands::TopicCommand;
use ironhub_api::records::Record;
use ironhub_domain::HubError;
use ironhub_domain::document::DocumentKind;
use ironhub_domain::ids::{NodeId, PartitionId};
use ironhub_domain::partition::RestoreTime;
use ironhub_domain::time::{RunningMs, UnixMs};
use ironhub_domain::topics::{
    ChannelId, Commit, Conditions, ConnectionId, EnvelopeContent, Forward, Input, RouteKey, Serial,
    SessionKey, TopicShard, name,
};
use ironhub_net::turns;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::calls::Calls;
use super::channels::Channels;
use super::flushes::Flushes;
use super::host::PartitionHost;
use super::slices::{self, Slices};
use super::{Job, MAILBOX_MAX, Reply};
use crate::leader::context::PartitionContext;
use crate::leader::dispatch::calls::RETRY_PAUSE;
use crate::leader::{Leader, run_blocking};
use crate::metrics::topics::{ShardGauges, StallGauge, count_commit};
use crate::partition::{commands, topics};
use crate::{clock, device_log};

/// Interval between checks of the channels, and between updates of the gauges.
const TICK: Duration = Duration::from_secs(1);
/// Inputs that can arrive during one commit before their senders wait. With a full disk, a commit can take any time.
const NEW_INPUTS_MAX: usize = 1024;
/// About 6,500 receivers, which take a few milliseconds.
const LANE_COST_MAX: usize = 512 << 10;
/// The time that a frontend needs for an output, mostly to write to its socket.
const OUTPUT_TIME: Duration = Duration::from_micros(10);
/// Enough for the largest messages, also on a small node with many partitions. With more, 32 shards would not fit into 1 GiB.
const MEMORY_MIN: usize = 16 << 20;

/// The sender of a forward. It also waits for the routes of the groups that its members have joined.
struct Forwarder {
    source: PartitionId,
    routes: Vec<RouteKey>,
    reply: Reply<Vec<Serial>>,
}

pub(in crate::leader) struct ShardTask {
    pub(in crate::leader) shard: TopicShard,
    pub(in crate::leader) channels: Channels,
    pub(in crate::leader) flushes: Flushes,
    leader: Leader,
    context: Arc<PartitionContext>,
    patience: Duration,
    /// Without the current facts, this node also refuses new channels.
    lacked_facts: bool,
    /// The number of splits that the partition has had. The next one begins with the end of the term.
    splits: usize,
    calls: Calls,
    slices: Slices,
    /// The inputs since the shard last worked, and the senders that wait for it.
    new_inputs: usize,
    senders: Vec<Reply<()>>,
    /// Of the forwards that are not stored yet, the oldest first.
    forwarders: Vec<Forwarder>,
    stored_forwarders: Vec<(Forwarder, Vec<Serial>)>,
    /// The requests that wait for the next commit.
    waiters: Vec<Reply<bool>>,
    gauges: ShardGauges,
    stall: StallGauge,
}

impl ShardTask {
    pub(super) async fn run(
        leader: Leader,
        context: Arc<PartitionContext>,
        patience: Duration,
        mut jobs: mpsc::Receiver<Job>,
    ) -> Result<Infallible, HubError> {
        let [mut accounts, mut rules] = [DocumentKind::Account, DocumentKind::TopicRules]
            .map(|kind| leader.state.watch_documents(kind));
        let mut task = Self::load(leader, context, patience).await?;
        let (mut storing, mut timer, mut tick) =
            (pin!(Fuse::terminated()), pin!(sleep(Duration::ZERO)), pin!(sleep(TICK)));
        loop {
            std::iter::from_fn(|| jobs.try_recv().ok())
                .take(MAILBOX_MAX)
                .for_each(|job| job(&mut task));
            task.advance_calls();
            let mut pause = None;
            if storing.is_terminated() {
                match task.work()? {
                    Next::Store(commit, waiters) => storing.set(
                        store(task.context.clone(), commit).map(|stored| (stored, waiters)).fuse(),
                    ),
                    Next::Wait(time) => pause = time,
                }
            }
            if pause == Some(Duration::ZERO) {
                yield_now().await;
            } else if let Some(due) = pause
                .map(|pause| Instant::now() + pause)
                .filter(|due| timer.is_elapsed() || *due < timer.deadline())
            {
                timer.as_mut().reset(due);
            }
            tokio::select! {
                biased;
                () = &mut tick, if task.shard.is_used() || !task.channels.is_empty() => {
                    task.tick();
                    tick.set(clock::sleep_aligned(TICK));
                }
                (stored, waiters) = &mut storing => task.finish(stored?, waiters),
                () = task.calls.next(&mut task.shard) => {}
                () = task.slices.granted() => {}
                job = jobs.recv() => job.ok_or(HubError::ShuttingDown)?(&mut task),
                () = async {}, if pause == Some(Duration::ZERO) => {}
                () = &mut timer, if pause.is_some() => {}
                _ = accounts.changed() => {}
                _ = rules.changed() => {}
            }
        }
    }

    async fn load(
        leader: Leader,
        context: Arc<PartitionContext>,
        patience: Duration,
    ) -> Result<Self, HubError> {
        let layout = leader.facts().layout.load_full();
        let mut loader = TopicShard::load(
            context.id(),
            (*layout).clone(),
            Box::new(PartitionHost { leader: leader.clone(), context: context.clone() }),
        );
        let mut next = Some(Serial::default());
        while let Some(first) = next {
            let context = context.clone();
            let rows = run_blocking(move || {
                context.read(|store, partition| topics::read_rows(store, partition, first))
            })
            .await??;
            next = rows.last().map(|(last, _)| Serial(last.0 + 1));
            rows.into_iter().for_each(|(key, row)| loader.add(key, row));
        }
        let conditions = loop {
            // A single node has lost its connections when it starts.
            let may_resume = leader.state.may_move()
                || context.partition().has_peers()
                || leader.facts().clock_seconds() > patience.as_secs();
            let patience = if may_resume { patience } else { Duration::ZERO };
            match read_conditions(&leader, context.id(), patience) {
                Some(conditions) => break conditions,
                None => sleep(RETRY_PAUSE).await,
            }
        };
        Ok(Self {
            shard: loader.finish(conditions),
            channels: Channels::default(),
            splits: layout.count_splits(context.id()),
            calls: Calls::new(leader.clone(), context.partition().clone()),
            slices: Slices::default(),
            new_inputs: 0,
            lacked_facts: false,
            senders: Vec::new(),
            forwarders: Vec::new(),
            stored_forwarders: Vec::new(),
            flushes: Flushes::default(),
            waiters: Vec::new(),
            gauges: ShardGauges::default(),
            stall: StallGauge::default(),
            leader,
            context,
            patience,
        })
    }

    pub(in crate::leader) fn now(&self) -> RunningMs {
        clock::topic_time().map(|time| time.running).unwrap_or_default()
    }

    fn work(&mut self) -> Result<Next, HubError> {
        let Some(conditions) = read_conditions(&self.leader, self.context.id(), self.patience)
        else {
            self.lacked_facts = true;
            return Ok(Next::Wait(Some(RETRY_PAUSE)));
        };
        if std::mem::take(&mut self.lacked_facts) {
            self.shard.await_resumes(&conditions);
        }
        let now = conditions.now;
        self.new_inputs = 0;
        self.senders.drain(..).for_each(|reply| drop(reply.send(Ok(()))));
        self.calls.start_subscriptions(&mut self.shard, now, true);
        let (commit, waiters) = (self.make_commit(conditions)?, std::mem::take(&mut self.waiters));
        self.calls.start_subscriptions(&mut self.shard, now, false);
        if !commit.rows.is_empty() {
            return Ok(Next::Store(commit, waiters));
        }
        self.finish(commit, waiters);
        // The running time can stand still, so the tick asks again.
        Ok(Next::Wait(
            self.shard
                .due()
                .map(|due| Duration::from_millis(due.0.saturating_sub(now.0)))
                .filter(|pause| *pause < TICK),
        ))
    }

    /// Uses a time slice if one is free, and otherwise asks for one if the shard needs it.
    fn make_commit(&mut self, conditions: Conditions) -> Result<Commit, HubError> {
        // A node does not know how many clients the other nodes have.
        let is_shared =
            turns::has_competition() || !self.leader.state.links.network.others().is_empty();
        let has_slice = self.slices.take() || !is_shared;
        let began = Instant::now();
        let commit = self.shard.work(Conditions { has_slice, ..conditions })?;
        if is_shared {
            slices::note_work(
                began.elapsed() + OUTPUT_TIME * commit.outputs.len() as u32,
                has_slice,
            );
        }
        // While it stores the commit of a slice, the shard could not use the next one.
        if self.shard.wants_slice() && (!has_slice || commit.rows.is_empty()) {
            self.slices.ask();
        }
        Ok(commit)
    }

    fn finish(&mut self, commit: Commit, waiters: Vec<Reply<bool>>) {
        count_commit(&commit);
        self.shard.outbox().note_stored();
        self.channels.send(commit.outputs);
        for (source, postponed) in commit.forwards {
            let oldest = self.forwarders.extract_if(.., |it| it.source == source).next();
            self.stored_forwarders.extend(oldest.map(|forwarder| (forwarder, postponed)));
        }
        commit.reports.into_iter().for_each(device_log::record);
        waiters.into_iter().for_each(|reply| drop(reply.send(Ok(true))));
    }

    fn advance_calls(&mut self) {
        self.flushes.advance(self.shard.outbox());
        self.calls.start_distribution(&mut self.shard);
        let routes = self.shard.routes();
        for (forwarder, postponed) in self
            .stored_forwarders
            .extract_if(.., |(it, _)| it.routes.iter().all(|key| routes.is_active(*key)))
        {
            let _ = forwarder.reply.send(Ok(postponed));
        }
    }

    fn tick(&mut self) {
        self.channels.tick().into_iter().for_each(|lost| self.shard.close_channel(lost));
        self.gauges.set(self.shard.figures());
        self.stall.observe(self.shard.outbox());
    }
}

enum Next {
    /// With the requests that wait for it.
    Store(Commit, Vec<Reply<bool>>),
    Wait(Option<Duration>),
}

/// The requests.
impl ShardTask {
    pub(in crate::leader) fn open_channel(&mut self, node: NodeId) -> ChannelId {
        let (new, former) = self.channels.open(node);
        former.into_iter().for_each(|former| self.shard.close_channel(former));
        new
    }

    pub(in crate::leader) fn take_inputs(
        &mut self,
        channel: ChannelId,
        number: u64,
        inputs: Vec<(ConnectionId, Input)>,
        reply: Reply<()>,
    ) {
        self.new_inputs += inputs.len();
        match self
            .channels
            .count_inputs(channel, number)
            .map(|()| self.shard.receive(channel, inputs))
        {
            Ok(()) if self.new_inputs > NEW_INPUTS_MAX => self.senders.push(reply),
            result => drop(reply.send(result)),
        }
    }

    pub(in crate::leader) fn accept(&mut self, forward: Forward, reply: Reply<Vec<Serial>>) {
        if forward.splits != self.splits || self.shard.has_forward_from(forward.source) {
            // The source has given up its earlier call, and will repeat this one.
            self.shard.hurry(forward.source);
            return drop(reply.send(Err(HubError::Busy)));
        }
        if self.would_answer_former_copy(&forward) {
            return drop(reply.send(Err(HubError::Busy)));
        }
        let routes = forward.envelopes.iter().filter_map(|envelope| match &envelope.content {
            EnvelopeContent::Join { filter, .. } => {
                Some(RouteKey::of_filter(name::strip_share(filter)))
            }
            _ => None,
        });
        self.forwarders.push(Forwarder { source: forward.source, routes: routes.collect(), reply });
        self.shard.accept(forward);
    }

    /// The copies that a recovery replaces can still have a leader. They would take the answers to a review, and then be deleted.
    fn would_answer_former_copy(&self, forward: &Forward) -> bool {
        let known = || self.leader.state.links.leaders.get(forward.source);
        forward.envelopes.iter().any(|it| matches!(it.content, EnvelopeContent::Review(_)))
            && known().is_none_or(|leader| leader.term < forward.term)
    }

    pub(super) fn skip_lost_serials(&mut self, time: UnixMs, reply: Reply<bool>) {
        self.shard.skip_lost_serials(RestoreTime(time), &self.leader.facts().layout.load());
        self.waiters.push(reply);
    }

    pub(in crate::leader) fn delete_session(&mut self, key: SessionKey, reply: Reply<bool>) {
        if self.shard.delete_session(&key) {
            self.waiters.push(reply);
        } else {
            let _ = reply.send(Ok(false));
        }
    }
}

/// Returns `None` while this node may have outdated rules.
fn read_conditions(
    leader: &Leader,
    partition: PartitionId,
    patience: Duration,
) -> Option<Conditions> {
    let facts = Some(leader.facts()).filter(|_| leader.has_facts())?;
    let settings = facts.settings.load();
    // The shards also fit while one node is down. In a doubling, each keeps its memory until half of its sessions have left.
    let shards = (leader.state.layout().modulus_of(partition) as usize)
        .div_ceil(leader.state.links.network.others().len().max(1));
    let time = clock::topic_time()?;
    Some(Conditions {
        now: time.running,
        run: time.run,
        clock: clock::version(),
        access: facts.topic_access.load_full(),
        settings: settings.topics,
        device_rate: settings.device_rate,
        memory_max: (facts.condition.memory.limit() / shards).max(MEMORY_MIN),
        is_disk_full: facts.condition.disk.check_telemetry().is_err(),
        patience_ms: patience.as_millis() as u64,
        lane_cost_max: LANE_COST_MAX,
        has_slice: false,
    })
}

/// Returns the commit when it is durable. Until then, it keeps the bodies of its messages in memory.
async fn store(context: Arc<PartitionContext>, commit: Commit) -> Result<Commit, HubError> {
    let rows = commit
        .rows
        .iter()
        .map(|(key, row)| (*key, row.as_ref().map(|row| Bytes::from(row.encode()))));
    let bodies = commit
        .bodies
        .iter()
        .map(|(key, body)| (*key, body.as_ref().map(|body| Bytes::from(body.encode()))));
    let write = TopicCommand::Write { rows: rows.collect(), bodies: bodies.collect() }.encode();
    let command = if commit.events.is_empty() {
        write
    } else {
        commands::bundle(Some(&write), &commit.events)
    };
    loop {
        match context.submit(command.clone()).await {
            // These had no effect. A leader also refuses commands during a transfer, which can fail.
            Err(HubError::Busy | HubError::StorageFull | HubError::NoLeader { .. }) => {
                sleep(RETRY_PAUSE).await
            }
            result => return result.map(|_| commit),
        }
    }
}
