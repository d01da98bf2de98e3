//! Limits the requests of provisioning that wait on this node for a leader.

use std::collections::HashMap;

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PerPartition;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::suspects::Suspects;

/// Places of all requests with valid credentials. A group may use half, which is enough for ten seconds at the default rate.
const PLACES_MAX: usize = 4096;

/// A request needs one place, and another one for each of these bytes. All together have at most 16 MiB.
const PLACE_BYTES: usize = 4096;

/// Requests without valid credentials that ask the leader of one partition at the same time.
const LOOKUPS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct WaitingRoom {
    /// The places in use, by the share of their enrollment.
    places: Mutex<HashMap<String, usize>>,
    /// One for each device partition, so that one without a leader does not block the others.
    lookups: PerPartition<Semaphore>,
    pub(super) suspects: Suspects,
}

impl WaitingRoom {
    pub(super) fn lookups(&self, partition: PartitionId) -> &Semaphore {
        self.lookups.get_or_init(partition, || Semaphore::new(LOOKUPS_MAX))
    }

    /// Takes the places for a request until the result is dropped. A share gets at most as many as remain free.
    pub(super) fn try_enter<'a>(&'a self, share: &'a str, bytes: usize) -> Option<Visit<'a>> {
        let count = 1 + bytes / PLACE_BYTES;
        let mut places = self.places.lock();
        let used: usize = places.values().sum();
        if used + places.get(share).unwrap_or(&0) + count > PLACES_MAX {
            return None;
        }
        *places.entry(share.to_owned()).or_default() += count;
        Some(Visit { room: self, share, count })
    }
}

/// The places of one request.
pub(super) struct Visit<'a> {
    room: &'a WaitingRoom,
    share: &'a str,
    count: usize,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        let mut places = self.room.places.lock();
        if let Some(own) = places.get_mut(self.share) {
            *own -= self.count;
            if *own == 0 {
                places.remove(self.share);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_leaves_room_for_others_whatever_the_size_of_its_requests() {
        let room = WaitingRoom::default();
        let fill =
            |share, bytes| std::iter::from_fn(|| room.try_enter(share, bytes)).collect::<Vec<_>>();
        let visits = [fill("a", 63 * 1024), fill("b", 0), fill("c", 0)];
        assert_eq!(visits.each_ref().map(Vec::len), [128, 1024, 512]);
        drop(visits);
        assert!(room.places.lock().is_empty());
    }
}
