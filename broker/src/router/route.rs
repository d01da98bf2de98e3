//! The sessions of this node by partition, and the tasks that move them to each new leader.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ironhub_api::requests::device::Authenticate;
use ironhub_api::session::{CloseReason, OpenSession};
use ironhub_api::views::Connected;
use ironhub_api::{Place, Request};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{DoublingPhase, KeyHash, PerPartition, Split};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::disconnects::Disconnects;
use super::live_session::{LiveSession, Resumed};
use crate::leader::Leader;
use crate::leader::context::Budget;
use crate::leader::dispatch::calls::{HANDOVER_TIME, LEADER_TIME, RETRY_PAUSE};
use crate::links::{Target, ToLeader};
use crate::metrics::leaders::count_resume;

/// Sessions of a partition that are resumed at the same time. Each one reads its device from disk, and the sessions that are
/// back already must not wait behind all others.
const RESUMES_MAX: usize = 64;
/// The same unless a request waits for one of the remaining sessions.
const IDLE_RESUMES_MAX: usize = 16;
/// Waiting sessions for which the pause before the next attempt grows by [`RETRY_PAUSE`], because each attempt lists them.
const SESSIONS_PER_PAUSE: usize = 2_000;
/// Interval between checks whether the former leader has replied.
const REPLY_CHECK: Duration = Duration::from_millis(2);

/// Time for which the sessions of a partition wait for its split, which takes longer the more records it has.
pub(super) const SPLIT_TIME: Duration = Duration::from_secs(60);

/// The sessions of all partitions.
pub(super) struct SessionTable {
    pub(super) leader: Leader,
    /// Time after which a session without a leader is closed.
    patience: Duration,
    routes: PerPartition<PartitionSessions>,
}

impl SessionTable {
    pub(super) fn start(leader: Leader, patience: Duration) -> Arc<Self> {
        let table = Arc::new(Self { leader, patience, routes: PerPartition::default() });
        PartitionId::devices(table.leader.state().layout().first)
            .for_each(|partition| table.spawn(partition));
        table
    }

    pub(super) fn route(&self, partition: PartitionId) -> &PartitionSessions {
        self.routes.get_or_init(partition, || PartitionSessions {
            leader: self.leader.clone(),
            partition,
            budget: Arc::default(),
            patience: self.patience,
            sessions: Mutex::default(),
            disconnects: Disconnects::default(),
            urgent: Mutex::default(),
            wake: Notify::new(),
        })
    }

    /// Whether another leader can take over. Otherwise it is useless to wait.
    pub(super) fn may_move(&self) -> bool {
        self.leader.state().may_move()
    }

    /// Logs a session in, and tries again while the leader moves.
    pub(super) async fn open(
        &self,
        session: &Arc<LiveSession>,
        request: &OpenSession,
    ) -> Result<Connected, HubError> {
        let deadline = Instant::now() + LEADER_TIME;
        let place = Place::Device(&request.identity.device);
        loop {
            let (partition, target) =
                self.leader.find_leader(place, Authenticate::KIND, deadline).await?;
            let disconnects = &self.route(partition).disconnects;
            disconnects.report_early(&self.leader, partition, target.term, &request.identity).await;
            // Before the login, so that no new leader is told that this node has no more sessions.
            if !self.insert(session, partition, &target) {
                continue;
            }
            match session.open(partition, &target, request).await {
                Err(HubError::NoLeader { .. }) => self.remove(session),
                opened => {
                    if self.leader.state().links.leaders.get(partition) != Some(target) {
                        session.route().wake();
                    }
                    return opened;
                }
            }
            self.leader.pause(partition, &target, deadline).await?;
        }
    }

    /// Returns `false` if the device has just left the partition, because [`Self::hand_over`] may be past.
    fn insert(&self, session: &Arc<LiveSession>, partition: PartitionId, target: &Target) -> bool {
        let mut sessions = self.route(partition).sessions.lock();
        let is_there = self.leader.state().layout().partition_of(session.device) == partition;
        if is_there {
            session.assign(partition, Some(target.clone()));
            sessions.insert(Arc::as_ptr(session).addr(), session.clone());
        }
        is_there
    }

    pub(super) fn remove(&self, session: &Arc<LiveSession>) {
        loop {
            let route = session.route();
            let mut sessions = route.sessions.lock();
            if session.route().partition == route.partition {
                return drop(sessions.remove(&Arc::as_ptr(session).addr()));
            }
        }
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = Arc<LiveSession>> {
        self.routes.iter().flat_map(|(_, route)| route.sessions())
    }

    /// Starts the task of a partition. It starts those of its children when they have all their sessions, and closes its own
    /// sessions when it is dropped.
    fn spawn(self: &Arc<Self>, partition: PartitionId) {
        let table = self.clone();
        self.leader.state().worker(partition).spawn(async move {
            let (route, state) = (table.route(partition), table.leader.state());
            let _sessions = scopeguard::guard((), |()| {
                for session in route.sessions() {
                    session.close(CloseReason::ShuttingDown);
                }
            });
            let splits = state.layout().splits_of(partition);
            for split in splits {
                tokio::select! {
                    biased;
                    () = state.wait_for_layout(|layout| layout.includes(split)) => {}
                    never = route.run() => match never {},
                }
                table.hand_over(split);
                table.spawn(split.child());
            }
        });
    }

    fn hand_over(&self, split: Split) {
        let child = split.child();
        let [mut from, mut to] = [split.parent, child].map(|id| self.route(id).sessions.lock());
        for (address, session) in
            from.extract_if(|_, session| session.device.partition(split.modulus) == child)
        {
            session.assign(child, None);
            to.insert(address, session);
        }
        from.shrink_to_fit();
        self.route(split.parent)
            .disconnects
            .hand_over(&self.route(child).disconnects, |identity| {
                KeyHash::of(identity.device.as_str()).partition(split.modulus) == child
            });
        let urgent = self.route(split.parent).urgent.lock().order.clone();
        urgent.into_iter().for_each(|device| self.route(child).prioritize(device));
    }
}

pub(super) struct PartitionSessions {
    leader: Leader,
    pub(super) partition: PartitionId,
    /// Limits the telemetry that waits for a leader, or for a reply from another node.
    pub(super) budget: Arc<Budget>,
    patience: Duration,
    /// By address. Locked before the state of a session.
    sessions: Mutex<HashMap<usize, Arc<LiveSession>>>,
    pub(super) disconnects: Disconnects,
    /// The devices for which a request waits. Nothing else is locked while this is.
    urgent: Mutex<UrgentDevices>,
    wake: Notify,
}

impl PartitionSessions {
    fn sessions(&self) -> Vec<Arc<LiveSession>> {
        self.sessions.lock().values().cloned().collect()
    }

    /// Makes the task look for sessions without a leader.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Lets the sessions of a device resume before the idle ones, which can take seconds in a large partition.
    pub(super) fn prioritize(&self, device: KeyHash) {
        self.urgent.lock().insert(device);
    }

    /// Yields the sessions in the order of their urgency at that moment.
    fn order(&self, sessions: Vec<Arc<LiveSession>>) -> impl Iterator<Item = Arc<LiveSession>> {
        let mut waiting = BTreeMap::new();
        for (number, session) in sessions.into_iter().enumerate() {
            if session.has_work() {
                self.prioritize(session.device);
            }
            waiting.insert((session.device, number), session);
        }
        std::iter::from_fn(move || self.urgent.lock().take_next(&mut waiting))
    }

    fn limit_resumes(&self) -> usize {
        if self.urgent.lock().order.is_empty() { IDLE_RESUMES_MAX } else { RESUMES_MAX }
    }

    /// Keeps the sessions attached to the leader.
    async fn run(&self) -> Infallible {
        let leaders = &self.leader.state().links.leaders;
        loop {
            let mut found = leaders.find(self.partition, self.patience).await;
            if found.is_none()
                && self.leader.state().layout().phase() == Some(DoublingPhase::Splitting)
            {
                found = leaders.find(self.partition, SPLIT_TIME).await;
            }
            let Some(target) = found else {
                self.give_up(&self.sessions());
                let _ = timeout(
                    self.patience,
                    leaders.wait_for(self.partition, |current| current.is_some()),
                )
                .await;
                continue;
            };
            tokio::select! {
                biased;
                () = leaders.wait_for(self.partition, |current| current != Some(&target)) => {}
                never = self.follow(&target) => match never {},
            }
        }
    }

    async fn follow(&self, target: &Target) -> Infallible {
        let (done, resumed) = oneshot::channel();
        let resume = async {
            self.resume_all(target).await;
            let _ = done.send(());
            loop {
                self.wake.notified().await;
                // A leader that refuses requests usually has a successor within this time.
                sleep(RETRY_PAUSE).await;
                self.resume_all(target).await;
            }
        };
        let report = async {
            self.disconnects.report(&self.leader, self.partition, target.term).await;
            let _ = resumed.await;
            self.report_resumed(target);
            self.disconnects.follow(&self.leader, self.partition).await
        };
        // In this order, no session can still end at the former leader after the report.
        tokio::select! {
            biased;
            never = resume => never,
            never = report => never,
        }
    }

    fn report_resumed(&self, target: &Target) {
        match &target.link {
            Some(link) => drop(
                link.outbox()
                    .send(&ToLeader::Resumed { partition: self.partition, term: target.term }),
            ),
            None => {
                let node = self.leader.state().links.network.node();
                self.leader.logins().note_resumed(node, 0, self.partition, target.term);
            }
        }
    }

    /// Returns when this leader has all sessions that are not closed.
    async fn resume_all(&self, target: &Target) {
        let mut progress = Instant::now();
        let replies_end = progress + HANDOVER_TIME;
        loop {
            let mut waiting = self.sessions();
            waiting.retain(|session| session.detach_unless_at(target));
            if progress.elapsed() >= self.patience {
                return self.give_up(&waiting);
            }
            // An overloaded leader refuses all sessions, and further attempts would keep it overloaded.
            let pause = RETRY_PAUSE * (1 + (waiting.len() / SESSIONS_PER_PAUSE).min(20) as u32);
            let (mut waiting, mut resumes) = (self.order(waiting), FuturesUnordered::new());
            // Refusals in a row, and the time at which the refused sessions stop waiting for all others.
            let (mut refused, mut retry_at) = (0, None);
            loop {
                while resumes.len() < self.limit_resumes()
                    && refused < RESUMES_MAX
                    && retry_at.is_none_or(|at| Instant::now() < at)
                    && let Some(session) = waiting.next()
                {
                    resumes.push(self.resume(session, target, replies_end));
                }
                match timeout(self.patience, resumes.next()).await {
                    Ok(Some(Resumed::Yes | Resumed::Closed)) => {
                        progress = Instant::now();
                        refused = 0;
                    }
                    Ok(Some(Resumed::Later)) => {
                        refused += 1;
                        retry_at.get_or_insert(Instant::now() + 3 * pause);
                    }
                    Ok(None) if retry_at.is_none() => return,
                    Ok(None) | Err(_) => break,
                }
            }
            drop(resumes);
            sleep(pause).await;
        }
    }

    /// Waits until `replies_end` for the former leader first: telemetry that it has stored must not be sent again.
    async fn resume(
        &self,
        session: Arc<LiveSession>,
        target: &Target,
        replies_end: Instant,
    ) -> Resumed {
        while session.awaits_replies() && Instant::now() < replies_end {
            sleep(REPLY_CHECK).await;
        }
        let outcome = session.resume(target).await;
        match outcome {
            Resumed::Yes => count_resume("resumed"),
            Resumed::Closed => count_resume("closed"),
            Resumed::Later => {}
        }
        outcome
    }

    fn give_up(&self, sessions: &[Arc<LiveSession>]) {
        if !sessions.is_empty() {
            let sessions = sessions.len();
            tracing::warn!(
                partition = %self.partition,
                sessions,
                "no leader in time; closing the sessions"
            );
        }
        for session in sessions {
            count_resume("timeout");
            session.close(CloseReason::NodeLost);
        }
    }
}

/// A queue that has each device once.
#[derive(Default)]
struct UrgentDevices {
    order: VecDeque<KeyHash>,
    members: BTreeSet<KeyHash>,
}

impl UrgentDevices {
    fn insert(&mut self, device: KeyHash) {
        if self.members.insert(device) {
            self.order.push_back(device);
        }
    }

    /// A device stays urgent as long as it has a session in `waiting`.
    fn take_next<T>(&mut self, waiting: &mut BTreeMap<(KeyHash, usize), T>) -> Option<T> {
        while let Some(&device) = self.order.front() {
            if let Some((&key, _)) = waiting.range((device, 0)..=(device, usize::MAX)).next() {
                return waiting.remove(&key);
            }
            self.order.pop_front();
            self.members.remove(&device);
        }
        waiting.pop_first().map(|(_, session)| session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sessions_of_an_urgent_device_come_first_and_each_comes_once() {
        let names = ["a", "b", "c", "a", "b", "c"];
        for name in names {
            let mut waiting = (0..)
                .zip(names)
                .map(|(number, name)| ((KeyHash::of(name), number), name))
                .collect();
            let mut urgent = UrgentDevices::default();
            for name in ["elsewhere", name, "b", name] {
                urgent.insert(KeyHash::of(name));
            }
            let order = Vec::from_iter(std::iter::from_fn(|| urgent.take_next(&mut waiting)));
            assert_eq!(
                (&order[..2], order.len(), urgent.members.len()),
                (&[name; 2][..], names.len(), 0)
            );
        }
    }
}
