//! The sessions of this node in one partition, and the task that moves them to each new leader.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ironhub_api::Request;
use ironhub_api::requests::device::Authenticate;
use ironhub_api::session::{CloseReason, OpenSession};
use ironhub_api::views::Connected;
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::live_session::{LiveSession, Resumed};
use crate::leader::Leader;
use crate::leader::context::Budget;
use crate::leader::dispatch::calls::{HANDOVER_TIME, LEADER_TIME, RETRY_PAUSE};
use crate::links::{Target, ToLeader};
use crate::metrics::leaders::count_resume;

/// Sessions of a partition that are resumed at the same time. Each one reads its device from disk, and the sessions that are
/// back already must not wait behind all others.
const RESUMES_MAX: usize = 64;
/// Interval between checks whether the former leader has replied.
const REPLY_CHECK: Duration = Duration::from_millis(2);

pub(super) struct PartitionSessions {
    pub(super) leader: Leader,
    pub(super) partition: PartitionId,
    /// Limits the telemetry that waits for a leader, or for a reply from another node.
    pub(super) budget: Arc<Budget>,
    /// Time after which a session without a leader is closed.
    patience: Duration,
    /// By address.
    sessions: Mutex<HashMap<usize, Arc<LiveSession>>>,
    wake: Notify,
}

impl PartitionSessions {
    pub(super) fn new(leader: Leader, partition: PartitionId, patience: Duration) -> Arc<Self> {
        let sessions = Mutex::default();
        Arc::new(Self {
            leader,
            partition,
            budget: Arc::default(),
            patience,
            sessions,
            wake: Notify::new(),
        })
    }

    /// Whether another node can take over. Otherwise it is useless to wait.
    pub(super) fn may_move(&self) -> bool {
        self.leader.state().links.has_others()
    }

    /// Logs a session in, and tries again while the leader moves.
    pub(super) async fn open(
        &self,
        session: &Arc<LiveSession>,
        request: &OpenSession,
    ) -> Result<Connected, HubError> {
        let deadline = Instant::now() + LEADER_TIME;
        loop {
            let target =
                self.leader.find_leader(self.partition, Authenticate::KIND, deadline).await?;
            // Before the login, so that no new leader is told that this node has no more sessions.
            self.sessions.lock().insert(Arc::as_ptr(session).addr(), session.clone());
            match session.open(&target, request).await {
                Err(HubError::NoLeader { .. }) => self.remove(session),
                opened => {
                    if self.leader.state().links.leaders.get(self.partition) != Some(target) {
                        self.wake();
                    }
                    return opened;
                }
            }
            self.leader.pause(self.partition, &target, deadline).await?;
        }
    }

    pub(super) fn remove(&self, session: &Arc<LiveSession>) {
        self.sessions.lock().remove(&Arc::as_ptr(session).addr());
    }

    pub(super) fn sessions(&self) -> Vec<Arc<LiveSession>> {
        self.sessions.lock().values().cloned().collect()
    }

    /// Makes the task look for sessions without a leader.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Keeps the sessions attached to the leader. Closes them when it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let _sessions = scopeguard::guard((), |()| {
            for session in self.sessions() {
                session.close(CloseReason::ShuttingDown);
            }
        });
        let leaders = &self.leader.state().links.leaders;
        loop {
            let Some(target) = leaders.find(self.partition, self.patience).await else {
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
        self.resume_all(target).await;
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
        loop {
            self.wake.notified().await;
            // A leader that refuses requests usually has a successor within this time.
            sleep(RETRY_PAUSE).await;
            self.resume_all(target).await;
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
            let resumes =
                waiting.into_iter().map(|session| self.resume(session, target, replies_end));
            let mut resumes = stream::iter(resumes).buffer_unordered(RESUMES_MAX);
            let mut is_complete = true;
            loop {
                match timeout(self.patience, resumes.next()).await {
                    Ok(Some(Resumed::Yes | Resumed::Closed)) => progress = Instant::now(),
                    Ok(Some(Resumed::Later)) => is_complete = false,
                    Ok(None) if is_complete => return,
                    Ok(None) | Err(_) => break,
                }
            }
            drop(resumes);
            sleep(RETRY_PAUSE).await;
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
