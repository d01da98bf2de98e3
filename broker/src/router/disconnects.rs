//! The sessions that have ended on this node, until their disconnects are stored. A leader has the waiting ones only in
//! memory, so its successor learns their reasons from here.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ironhub_api::requests::steps::ConfirmDisconnects;
use ironhub_api::session::EndedSession;
use ironhub_domain::HubError;
use ironhub_domain::ids::{IdentityId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock;
use crate::leader::Leader;

/// Sessions in one request.
const PAGE: usize = 256;
const CHECK_EVERY: Duration = Duration::from_secs(2);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The last session of each identity of one partition.
#[derive(Default)]
pub(super) struct Disconnects {
    /// Nothing else is locked while this is.
    sessions: Mutex<BTreeMap<IdentityId, EndedSession>>,
    added: Notify,
    /// The term of the last leader that knew all of them.
    reported: AtomicU64,
}

impl Disconnects {
    pub(super) fn insert(&self, ended: EndedSession) {
        let mut sessions = self.sessions.lock();
        if sessions.get(&ended.identity).is_none_or(|known| known.epoch < ended.epoch) {
            sessions.insert(ended.identity.clone(), ended);
        }
        self.added.notify_one();
    }

    /// Passes the sessions of the identities that a split has moved to their new partition.
    pub(super) fn hand_over(&self, to: &Self, has_moved: impl Fn(&IdentityId) -> bool) {
        let moved =
            Vec::from_iter(self.sessions.lock().extract_if(.., |identity, _| has_moved(identity)));
        moved.into_iter().for_each(|(_, ended)| to.insert(ended));
    }

    /// Returns when a new leader knows all of them.
    pub(super) async fn report(&self, leader: &Leader, partition: PartitionId, term: u64) {
        let mut after = None;
        while let Some((last, page)) = self.read_page(after.as_ref()) {
            match self.confirm(leader, partition, page).await {
                Ok(_) => after = Some(last),
                Err(_) => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
        self.reported.store(term, Ordering::Relaxed);
    }

    /// Before a login, which would otherwise overtake [`Self::report`], and end the last session as lost.
    pub(super) async fn report_early(
        &self,
        leader: &Leader,
        partition: PartitionId,
        term: u64,
        identity: &IdentityId,
    ) {
        if self.reported.load(Ordering::Relaxed) == term {
            return;
        }
        let ended = self.sessions.lock().get(identity).cloned();
        if let Some(ended) = ended {
            // After an error, the login matters more than the reason.
            let _ = Box::pin(self.confirm(leader, partition, vec![ended])).await;
        }
    }

    /// Forgets the disconnects that are stored.
    pub(super) async fn follow(&self, leader: &Leader, partition: PartitionId) -> Infallible {
        loop {
            while self.sessions.lock().is_empty() {
                self.added.notified().await;
            }
            clock::sleep_aligned(CHECK_EVERY).await;
            let mut after = None;
            // The leader stores them in the same order, so the pages after one without progress still wait, too.
            while let Some((last, page)) = self.read_page(after.as_ref())
                && self.confirm(leader, partition, page).await.is_ok_and(|stored| stored > 0)
            {
                after = Some(last);
            }
        }
    }

    /// Also returns the last identity of the page.
    fn read_page(&self, after: Option<&IdentityId>) -> Option<(IdentityId, Vec<EndedSession>)> {
        let sessions = self.sessions.lock();
        let rest =
            sessions.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let page = Vec::from_iter(rest.take(PAGE).map(|(_, ended)| ended.clone()));
        Some((page.last()?.identity.clone(), page))
    }

    /// Removes the sessions of the page whose disconnects are stored, and returns their number.
    async fn confirm(
        &self,
        leader: &Leader,
        partition: PartitionId,
        page: Vec<EndedSession>,
    ) -> Result<usize, HubError> {
        let node = leader.state().links.network.node();
        let request = ConfirmDisconnects { partition, node, sessions: page.clone() };
        let unsaved = BTreeSet::from_iter(leader.call(request).await?);
        let mut sessions = self.sessions.lock();
        let before = sessions.len();
        for ended in page {
            if !unsaved.contains(&ended.identity) && sessions.get(&ended.identity) == Some(&ended) {
                sessions.remove(&ended.identity);
            }
        }
        Ok(before - sessions.len())
    }
}
