//! The table of the leaders that this node can reach.

use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::limits::PARTITIONS_MAX;
use ironhub_domain::partition::PerPartition;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Link;

/// The leader of a partition.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) term: u64,
    /// `None` if this node leads.
    pub(crate) link: Option<Arc<Link>>,
}

impl Target {
    fn is_behind(&self, link: Option<&Arc<Link>>) -> bool {
        self.link.as_ref().map(Arc::as_ptr) == link.map(Arc::as_ptr)
    }
}

/// The same leader behind a new link is another target, because the old link may have lost frames.
impl PartialEq for Target {
    fn eq(&self, other: &Self) -> bool {
        self.term == other.term && self.is_behind(other.link.as_ref())
    }
}

/// For each partition: its leader, or the time at which this node lost contact with the last one.
#[derive(Default)]
pub(crate) struct Leaders {
    partitions: PerPartition<watch::Sender<Result<Target, Instant>>>,
    changes: watch::Sender<()>,
}

impl Leaders {
    fn entry(&self, partition: PartitionId) -> &watch::Sender<Result<Target, Instant>> {
        self.partitions.get_or_init(partition, || watch::Sender::new(Err(Instant::now())))
    }

    /// The partitions that have had a leader, or were asked for.
    pub(crate) fn list(&self) -> impl Iterator<Item = PartitionId> {
        self.partitions.iter().map(|(partition, _)| partition)
    }

    /// Notes that the node behind `link` leads a partition in `term`, or no longer leads it.
    pub(crate) fn announce(
        &self,
        partition: PartitionId,
        term: Option<u64>,
        link: Option<&Arc<Link>>,
    ) {
        if !partition.exists(PARTITIONS_MAX) {
            return;
        }
        let has_changed = self.entry(partition).send_if_modified(|known| {
            *known = match (term, &*known) {
                // A former leader may not know yet that it was replaced.
                (Some(term), Ok(known)) if term < known.term => return false,
                (Some(term), _) => Ok(Target { term, link: link.cloned() }),
                (None, Ok(known)) if known.is_behind(link) => Err(Instant::now()),
                (None, _) => return false,
            };
            true
        });
        if has_changed {
            self.changes.send_replace(());
        }
    }

    /// Forgets the leaders behind a link that has ended.
    pub(super) fn withdraw(&self, link: &Arc<Link>) {
        self.list().for_each(|partition| self.announce(partition, None, Some(link)));
    }

    pub(crate) fn get(&self, partition: PartitionId) -> Option<Target> {
        self.entry(partition).borrow().clone().ok()
    }

    /// Notifies the receiver when the leader of any partition changes.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Waits until a partition has a leader. Returns `None` if it has had none for `patience`, also before this call.
    pub(crate) async fn find(&self, partition: PartitionId, patience: Duration) -> Option<Target> {
        let mut entry = self.entry(partition).subscribe();
        loop {
            let since = match &*entry.borrow_and_update() {
                Ok(target) => return Some(target.clone()),
                Err(since) => *since,
            };
            timeout_at(since + patience, entry.changed()).await.ok()?.ok()?;
        }
    }

    /// Waits until the leader of a partition, or its absence, meets a condition.
    pub(crate) async fn wait_for(
        &self,
        partition: PartitionId,
        condition: impl Fn(Option<&Target>) -> bool,
    ) {
        let mut entry = self.entry(partition).subscribe();
        // Cannot fail, because this table has the sender.
        let _ = entry.wait_for(|entry| condition(entry.as_ref().ok())).await;
    }

    /// Returns when a partition has had another leader than `former` for `grace`. Until then, `former` may still answer.
    pub(crate) async fn wait_for_successor(
        &self,
        partition: PartitionId,
        former: &Target,
        grace: Duration,
    ) {
        self.wait_for(partition, |target| target.is_some_and(|target| target != former)).await;
        tokio::time::sleep(grace).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_term_wins_and_only_its_link_withdraws_it() {
        let leaders = Leaders::default();
        let [old, new] = [(); 2].map(|()| Arc::new(Link::default()));
        let expected = Some(Target { term: 5, link: Some(new.clone()) });
        leaders.announce(PartitionId::System, Some(4), Some(&old));
        leaders.announce(PartitionId::System, Some(5), Some(&new));
        leaders.announce(PartitionId::System, Some(4), None);
        leaders.announce(PartitionId::System, None, None);
        leaders.withdraw(&old);
        assert!(leaders.get(PartitionId::System) == expected);
        leaders.withdraw(&new);
        assert!(leaders.get(PartitionId::System).is_none());
    }
}
