//! Decides when a hub can run on this node: while it leads the system partition.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use ironhub_cluster::NodeId;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::partition::Partition;

/// Time after which the hub starts without the partitions that have no leader yet. Elections take about a second.
const GATHER_TIME: Duration = Duration::from_secs(10);
/// When a partition has a leader again, the hub starts anew after this time, because others often follow.
const RETURN_TIME: Duration = Duration::from_secs(3);
/// Interval between checks whether one of these times is over.
const CHECK: Duration = Duration::from_millis(250);

/// The terms in which a node leads its partitions, in the order of the partitions. `None` for a partition without a leader, for
/// example because a majority of its replicas is lost.
pub(super) type Terms = Vec<Option<u64>>;

/// Watches the leadership of all partitions.
pub(super) struct Leadership {
    node: NodeId,
    partitions: Vec<Partition>,
    changed: Arc<Notify>,
    /// The newest term in which this node led the system partition, and when this was noticed.
    system: Cell<(u64, Instant)>,
}

impl Leadership {
    /// Starts to watch, on the current thread.
    pub(super) fn watch(node: NodeId, partitions: Vec<Partition>) -> Self {
        let changed = Arc::new(Notify::new());
        for partition in &partitions {
            let mut leadership = partition.leadership();
            let changed = changed.clone();
            actix_rt::spawn(async move {
                while leadership.changed().await.is_ok() {
                    changed.notify_one();
                }
            });
        }
        Self { node, partitions, changed, system: Cell::new((0, Instant::now())) }
    }

    /// The terms in which a hub can run here now, if it can.
    pub(super) fn terms(&self) -> Option<Terms> {
        let terms: Terms = self.partitions.iter().map(Partition::led_term).collect();
        let system = terms.first().copied().flatten()?;
        if self.system.get().0 != system {
            self.system.set((system, Instant::now()));
        }
        let is_late = self.system.get().1.elapsed() >= GATHER_TIME;
        let missing = self.partitions.iter().zip(&terms).filter(|(_, term)| term.is_none());
        // A new leader applies the log first, which can take long.
        let coming = missing
            .filter(|(partition, _)| partition.leadership().borrow().leader == Some(self.node));
        can_run(&terms, is_late, coming.count()).then_some(terms)
    }

    /// Waits until the hub that runs in the terms `known` must end, or until a hub can start. Returns the terms of the next one, if it
    /// can start now.
    pub(super) async fn wait_for_change(&self, known: Option<&Terms>) -> Option<Terms> {
        let mut returned: Option<Instant> = None;
        loop {
            let terms = self.terms();
            match known {
                None if terms.is_none() => {}
                None => return terms,
                Some(known)
                    if self.partitions.first().and_then(Partition::led_term) != known[0] =>
                {
                    return terms;
                }
                Some(known) => {
                    returned = match terms {
                        Some(terms) if has_returned(known, &terms) => {
                            let since = returned.unwrap_or_else(Instant::now);
                            if since.elapsed() >= RETURN_TIME {
                                return Some(terms);
                            }
                            Some(since)
                        }
                        Some(_) | None => None,
                    };
                }
            }
            // Whether the time is over or the leadership has changed, the loop looks again.
            let _ = timeout(CHECK, self.changed.notified()).await;
        }
    }
}

impl Leadership {
    /// Waits until this node leads other partitions than in the terms `known`, or leads them in other terms.
    pub(super) async fn differs(&self, known: &Terms) {
        while self.partitions.iter().map(Partition::led_term).eq(known.iter().copied()) {
            let _ = timeout(CHECK, self.changed.notified()).await;
        }
    }
}

/// Whether a hub can run with these partitions. `coming` is the number of partitions that this node is about to lead, and `is_late` says
/// whether the others had enough time. Without any device partition, a hub would be of no use.
fn can_run(terms: &Terms, is_late: bool, coming: usize) -> bool {
    let Some((Some(_), devices)) = terms.split_first() else { return false };
    let led = devices.iter().flatten().count();
    led == devices.len() || is_late && coming == 0 && led > 0
}

/// Whether a partition has a leader that the running hub does not use.
fn has_returned(known: &Terms, now: &Terms) -> bool {
    known.iter().zip(now).any(|(known, now)| now.is_some() && now != known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hub_runs_without_partitions_that_have_no_leader_for_long() {
        let led = Some(3);
        let lost = None;
        for (terms, is_late, coming, can) in [
            (vec![led, led, led], false, 0, true),
            (vec![led, led, lost], false, 0, false),
            (vec![led, led, lost], true, 0, true),
            (vec![led, led, lost], true, 1, false),
            (vec![led, lost, lost], true, 0, false),
            (vec![lost, led, led], true, 0, false),
            (vec![], true, 0, false),
        ] {
            assert_eq!(can_run(&terms, is_late, coming), can, "{terms:?} {is_late} {coming}");
        }
    }

    #[test]
    fn hub_starts_anew_for_a_partition_that_has_a_leader_again() {
        let known = vec![Some(3), Some(4), None];
        for (now, has) in [
            (vec![Some(3), Some(4), None], false),
            (vec![Some(3), None, None], false),
            (vec![Some(3), Some(5), None], true),
            (vec![Some(3), Some(4), Some(1)], true),
        ] {
            assert_eq!(has_returned(&known, &now), has, "{now:?}");
        }
    }
}
