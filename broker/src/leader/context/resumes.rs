//! How far the nodes have attached their sessions to the leader of a partition. Only afterwards does the leader know who is
//! no longer connected.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ironhub_domain::ids::NodeId;
use parking_lot::Mutex;

use crate::partition::Partition;

/// Sessions that are resumed between two barriers.
const ROUND_SESSIONS: u64 = 256;

/// The progress of all nodes in one term.
pub(crate) struct Resumes {
    started: Mutex<Instant>,
    nodes: Mutex<BTreeMap<NodeId, Progress>>,
    are_awaited: AtomicBool,
    /// The number of attempts. Locked between two rounds.
    attempts: tokio::sync::Mutex<u64>,
}

#[derive(Clone, Copy)]
struct Progress {
    /// When the node last attached a session.
    at: Instant,
    /// The number of the link on which it has attached all its sessions. Later links have higher numbers.
    complete_on: Option<u64>,
}

impl Resumes {
    /// Sessions of a former leader `are_awaited` only if they can still exist.
    pub(super) fn new(are_awaited: bool) -> Self {
        Self {
            started: Instant::now().into(),
            nodes: Mutex::default(),
            are_awaited: are_awaited.into(),
            attempts: 0.into(),
        }
    }

    /// Counts the time from now on, because a new partition has just got its devices.
    pub(crate) fn restart(&self) {
        *self.started.lock() = Instant::now();
    }

    /// Lets sessions resume in rounds. A worker prefers the tasks that it has woken itself, 30 to 1, so a steady stream of
    /// resumes would hold up the acknowledgements of all its devices. The answer to a barrier waits behind them.
    pub(crate) async fn wait_for_turn(&self, partition: &Partition) {
        let mut attempts = self.attempts.lock().await;
        *attempts += 1;
        if attempts.is_multiple_of(ROUND_SESSIONS) {
            let _ = partition.read_barrier().await;
        }
    }

    pub(crate) fn note_session(&self, node: NodeId) {
        let at = Instant::now();
        self.nodes.lock().entry(node).or_insert(Progress { at, complete_on: None }).at = at;
    }

    pub(crate) fn note_complete(&self, node: NodeId, link: u64) {
        self.nodes.lock().insert(node, Progress { at: Instant::now(), complete_on: Some(link) });
    }

    /// Whether no more sessions can be expected from a node: it has attached all of them on this link or a later one, or none
    /// for `patience`. That time begins at `since`, or with the term.
    pub(crate) fn is_over(
        &self,
        node: NodeId,
        link: u64,
        since: Option<Instant>,
        patience: Duration,
    ) -> bool {
        let progress = self.nodes.lock().get(&node).copied();
        let last = progress.map(|progress| progress.at).max(since).unwrap_or(*self.started.lock());
        progress.is_some_and(|progress| progress.complete_on >= Some(link))
            || last.elapsed() >= patience
    }

    /// The time since the start of the term.
    pub(crate) fn age(&self) -> Duration {
        self.started.lock().elapsed()
    }

    pub(super) fn are_awaited(&self) -> bool {
        self.are_awaited.load(Ordering::Acquire)
    }

    pub(crate) fn stop_waiting(&self) {
        self.are_awaited.store(false, Ordering::Release);
    }
}
