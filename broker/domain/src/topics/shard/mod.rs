//! The sessions, subscriptions and queues of one partition, on its leader.
//!
//! The shard changes its state in memory, and returns the changed rows as a [`Commit`]. Nothing leaves it before that is durable. If a
//! commit fails, the shard is dropped, and the next one [loads](TopicShard::load) the rows.
//!
//! | module | subject |
//! | --- | --- |
//! | `connections`, `operations` | connects and resumes; the PUBLISH, SUBSCRIBE and other packets of a client |
//! | `outbox`, `intake` | envelopes to and from the shards |
//! | `session`, `subscriptions`, `delivery` | the life of a session, its filters, and the messages to its client |
//! | `expiry` | messages that may have expired during a stop of the hub |
//! | `quota`, `throttle`, `turns`, `allowance` | the limits of each owner, and its share of the work |
//! | `group`, `retained` | shared subscriptions; retained messages for new subscriptions |
//! | `recovery` | groups and their members after a partition has lost writes |

mod allowance;
mod changes;
mod connections;
mod delivery;
mod expiry;
mod filter_tree;
mod group;
mod inspection;
mod intake;
mod load;
mod messages;
mod operations;
mod outbox;
mod queue;
mod quota;
mod recovery;
mod retained;
mod route_set;
mod session;
mod subscriptions;
mod throttle;
mod turns;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use self::allowance::{Allowances, Work};
use self::changes::Changes;
pub use self::changes::Commit;
use self::connections::Candidate;
use self::filter_tree::Filters;
use self::intake::Incoming;
use self::messages::MessageStore;
pub use self::outbox::{Forward, Outbox};
use self::quota::Quotas;
use self::retained::RetainedReads;
pub use self::route_set::RouteSet;
use self::session::Session;
use self::turns::Turns;
use super::{
    AccessList, ChannelId, ConnectionId, Input, Lane, Output, Owner, Serial, SessionKey,
    ShardCounters, TopicMessage, TopicRow, TopicSettings,
};
use crate::HubError;
use crate::clock_history::{ClockVersion, Expiry};
use crate::device::rate_limit::Volume;
use crate::event::Origin;
use crate::ids::{IdentityId, PartitionId};
use crate::partition::Stream;
use crate::time::RunningMs;

/// The cost after which a commit gets no further step. The largest step has 3.2 MB, and a command 4 MiB.
const COMMIT_COST_MAX: usize = 768 << 10;
/// The cost of one receiver of a message.
const RECEIVER_COST: usize = 16;
/// Time for which a change may stay unwritten if its loss only repeats a message with QoS 1, in milliseconds.
const LAZY_MS: u64 = 1000;

/// Does a small piece of work. Returns `false` if no work remains.
type Step = fn(&mut TopicShard) -> Result<bool, HubError>;

/// The kinds of work, and their shares of a commit. Sessions can send more than arrives, so only slow clients get a backlog.
const STEPS: [(Step, usize); 6] = [
    (TopicShard::take_input, 256 << 10),
    (TopicShard::take_connect, 256 << 10),
    (TopicShard::take_envelope, 192 << 10),
    (TopicShard::take_retained_page, 128 << 10),
    (TopicShard::run_session, 512 << 10),
    (TopicShard::compact, 256 << 10),
];

/// The parts of the hub that a shard reads.
pub trait Host {
    /// Reads one of [`Commit::bodies`].
    fn load_body(&self, message: Serial) -> Result<TopicMessage, HubError>;
    /// The generation id of a device or module in this partition, if it exists and is enabled.
    fn find_generation(&self, identity: &IdentityId) -> Result<Option<String>, HubError>;
    /// Judges a deadline that was set in an earlier run of the hub.
    fn check_expiry(&self, deadline: RunningMs, run: u32) -> Expiry;
    /// Reserves room within the limits of retained messages, until the result is dropped. Returns `None` if there is none.
    fn reserve_retained(&self, owner: &Owner, message: &TopicMessage) -> Option<Box<dyn Any>>;
    /// Encodes a message for the event logs to which it is routed. Fails if a route selects it and it is too large.
    fn route(
        &self,
        origin: &Origin,
        client_id: &str,
        message: &TopicMessage,
    ) -> Result<Vec<(Stream, Bytes)>, HubError>;
}

#[derive(Clone, Default)]
pub struct Conditions {
    pub now: RunningMs,
    /// See [`HubTime::run`](crate::time::HubTime::run).
    pub run: u32,
    pub clock: ClockVersion,
    pub access: Arc<AccessList>,
    pub settings: TopicSettings,
    pub device_rate: Volume,
    /// For this shard, in bytes.
    pub memory_max: usize,
    /// Publishers then wait.
    pub is_disk_full: bool,
    /// Time for a connection to resume after its channel or its leader is lost.
    pub patience_ms: u64,
    /// The work for one [`Lane`] after which its other messages are postponed. The waiting forwards share it. A receiver costs 80.
    pub lane_cost_max: usize,
    /// Whether this commit has a time slice of the thread. Otherwise, each lane gets only a small allowance of work, and compactions
    /// wait; see [`TopicShard::wants_slice`].
    pub has_slice: bool,
}

pub struct TopicShard {
    partition: PartitionId,
    counters: ShardCounters,
    are_counters_changed: bool,
    sessions: BTreeMap<Serial, Box<Session>>,
    keys: BTreeMap<SessionKey, Serial>,
    /// `None` is the end of the channel.
    inputs: VecDeque<(ChannelId, Option<(ConnectionId, Input)>)>,
    /// The new connections, and their order. Those that have left are only in the latter.
    candidates: BTreeMap<ConnectionId, Candidate>,
    connects: Turns<ConnectionId>,
    incoming: VecDeque<Incoming>,
    /// The forwards that wait for a time slice.
    deferred: VecDeque<Incoming>,
    ended_forwards: u64,
    /// The highest term and round in the forwards of each source.
    source_rounds: BTreeMap<PartitionId, (u64, u32)>,
    compaction_due: Option<RunningMs>,
    /// The kind of work that begins the next commit without a time slice, and the next one with it.
    first_steps: [usize; 2],
    context: Context,
}

/// The state that the sessions of a shard share.
struct Context {
    host: Box<dyn Host>,
    conditions: Conditions,
    changes: Changes,
    messages: MessageStore,
    outbox: Outbox,
    filters: Filters,
    subscription_count: usize,
    routes: RouteSet,
    quotas: Quotas,
    allowances: Allowances,
    retained: RetainedReads,
    connections: BTreeMap<ConnectionId, Serial>,
    /// The sessions that have work.
    ready: Turns<Serial>,
    /// The sessions that wait for the outbox, for routes or for a time slice.
    blocked: Vec<Serial>,
    timers: BTreeSet<(RunningMs, Serial)>,
    /// A read that failed at the end of a session. It cancels the commit, which would drop the message.
    failure: Option<HubError>,
}

impl Context {
    fn after(&self, milliseconds: u64) -> RunningMs {
        RunningMs(self.conditions.now.0 + milliseconds)
    }

    fn send(&mut self, channel: ChannelId, connection: ConnectionId, output: Output) {
        self.changes.commit.outputs.push((channel, connection, output));
    }
}

impl TopicShard {
    pub fn outbox(&mut self) -> &mut Outbox {
        &mut self.context.outbox
    }

    pub fn routes(&mut self) -> &mut RouteSet {
        &mut self.context.routes
    }

    /// Whether the shard has ever had a session or a message.
    pub fn is_used(&self) -> bool {
        self.context.changes.last() > Serial::default() || !self.counters.positions.is_empty()
    }

    /// The partition whose outbox can have earlier envelopes of these sessions; see [`ShardCounters::partition`].
    pub fn awaited_parent(&self) -> Option<PartitionId> {
        Some(self.counters.partition).filter(|parent| *parent != self.partition)
    }

    /// Takes the [slow lanes](Outbox::find_slow_lanes) of the parent. Only these still wait for it.
    pub fn note_parent_flushed(&mut self, slow_lanes: Vec<Lane>) {
        if slow_lanes.is_empty() {
            (self.counters.partition, self.are_counters_changed) = (self.partition, true);
        }
        self.context.outbox.note_parent_flushed(slow_lanes);
    }

    /// The time at which [`Self::work`] has something to do without further input. It can be in the past.
    pub fn due(&self) -> Option<RunningMs> {
        let context = &self.context;
        let has_intake = !self.incoming.is_empty() || context.retained.has_pages();
        if has_intake
            || !self.inputs.is_empty()
            || self.connects.lanes().any(|lane| context.allowances.remains(Work::Connects, lane))
            || !context.ready.is_empty()
            || context.changes.has_garbage()
            || context.messages.is_journal_full()
        {
            return Some(RunningMs(0));
        }
        let timer = context.timers.first().map(|(due, _)| *due);
        // `wants_slice` reports an overdue one.
        let compaction = self.next_compaction().filter(|due| *due > context.conditions.now);
        [timer, compaction, context.routes.due()].into_iter().flatten().min()
    }

    fn next_compaction(&self) -> Option<RunningMs> {
        self.context.messages.due().into_iter().chain(self.compaction_due).min()
    }

    /// Whether there is work that needs a [time slice](Conditions::has_slice), or soon will. It does not count for [`Self::due`].
    pub fn wants_slice(&self) -> bool {
        !self.deferred.is_empty()
            || !self.connects.is_empty()
            || self.context.allowances.wants_slice()
            || self.context.retained.wants_slice(&self.context.allowances)
            || self.next_compaction().is_some_and(|due| due <= self.context.conditions.now)
    }

    /// Does the work that fits one commit. The previous commit must be durable. After an error, the shard must be dropped.
    pub fn work(&mut self, conditions: Conditions) -> Result<Commit, HubError> {
        let has_slice = conditions.has_slice;
        self.wake_sessions(conditions);
        if has_slice {
            self.context.allowances.begin_slice();
            self.context.retained.has_slice = true;
            self.resume_forwards();
        }
        self.evict();
        let first = std::mem::take(&mut self.first_steps[usize::from(has_slice)]);
        for at in (first..STEPS.len()).chain(0..first) {
            let (step, share) = STEPS[at];
            if self.context.changes.cost >= COMMIT_COST_MAX {
                self.first_steps[usize::from(has_slice)] = at;
                break;
            }
            let end = COMMIT_COST_MAX.min(self.context.changes.cost + share);
            while self.context.changes.cost < end && step(self)? {}
        }
        self.context.allowances.end_slice();
        self.defer_forwards();
        self.context.failure.take().map_or_else(|| Ok(self.take_commit()), Err)
    }

    fn wake_sessions(&mut self, conditions: Conditions) {
        let context = &mut self.context;
        let before = std::mem::replace(&mut context.conditions, conditions);
        context.quotas.sweep(&context.conditions);
        context.messages.limit_journal(context.conditions.memory_max);
        if !Arc::ptr_eq(&before.access, &context.conditions.access) {
            self.sessions.values_mut().for_each(|session| session.request_review(context));
        }
        if before.clock != context.conditions.clock {
            self.sessions.values_mut().for_each(|session| session.review_held(context));
        }
        let has_wanted_slice = context.conditions.has_slice && context.allowances.wants_slice();
        if context.outbox.take_progress() | context.routes.take_progress() | has_wanted_slice {
            for serial in std::mem::take(&mut context.blocked) {
                self.sessions
                    .get_mut(&serial)
                    .into_iter()
                    .for_each(|session| session.unblock(context));
            }
        }
        while let Some(&(_, serial)) =
            context.timers.first().filter(|(due, _)| *due <= context.conditions.now)
        {
            context.timers.pop_first();
            self.sessions
                .get_mut(&serial)
                .into_iter()
                .for_each(|session| session.on_timer(context));
        }
    }

    fn run_session(&mut self) -> Result<bool, HubError> {
        let Some(serial) = self.context.ready.pop() else { return Ok(false) };
        let Some(session) = self.sessions.get_mut(&serial) else { return Ok(true) };
        let before = self.context.changes.cost;
        session.run(&mut self.context)?;
        if let Some(successor) = session.take_successor() {
            // If the successor is refused, the session may be over.
            session.wake(&mut self.context);
            self.connect(successor)?;
        } else if session.is_over(&self.context) {
            self.remove_session(serial);
        }
        self.context.ready.spend(self.context.changes.cost - before);
        Ok(true)
    }

    fn add_session(&mut self, session: Session) -> Serial {
        let serial = session.serial;
        self.keys.insert(session.record.key.clone(), serial);
        self.sessions.insert(serial, Box::new(session));
        serial
    }

    fn remove_session(&mut self, serial: Serial) {
        if let Some(session) = self.sessions.remove(&serial) {
            self.keys.remove(&session.record.key);
            session.end(&mut self.context);
        }
    }

    fn compact(&mut self) -> Result<bool, HubError> {
        let Context { conditions, changes, messages, outbox, .. } = &mut self.context;
        if !conditions.has_slice && !messages.is_journal_full() {
            return Ok(false);
        }
        if messages.due().is_some_and(|due| due <= conditions.now) {
            messages.compact(changes, |session, message| {
                self.sessions.get(&session)?.queue.get(message)
            });
            return Ok(true);
        }
        Ok(self.compaction_due.is_some_and(|due| due <= conditions.now) && outbox.compact(changes))
    }

    fn take_commit(&mut self) -> Commit {
        let later = self.context.after(LAZY_MS);
        let Context { conditions, changes, messages, outbox, .. } = &mut self.context;
        for session in std::mem::take(&mut changes.sessions)
            .iter()
            .filter_map(|serial| self.sessions.get(serial))
        {
            changes.put(session.serial, session.to_row(), 0);
        }
        outbox.write(changes);
        messages.write_journal(conditions.now, changes);
        changes.collect_garbage();
        if std::mem::take(&mut self.are_counters_changed) || !changes.commit.rows.is_empty() {
            // These are not worth a write of their own.
            outbox.trim(changes);
            messages.trim(changes);
            self.counters.last = changes.last();
            changes.put(ShardCounters::KEY, TopicRow::Counters(self.counters.clone()), 0);
        }
        self.compaction_due =
            outbox.has_outdated_rows().then(|| self.compaction_due.unwrap_or(later));
        changes.cost = 0;
        std::mem::take(&mut changes.commit)
    }
}
