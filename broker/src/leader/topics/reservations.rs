//! Checks the limits of retained messages on the node of a publisher. A message counts from then on, until it is stored.
//!
//! It reserves room also if it replaces a stored message, because that one can be deleted in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;

use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::topics::{Owner, RetainedUsage, TopicMessage, TopicSettings};
use parking_lot::Mutex;

use crate::partition::topics::{read_retained_summary, read_retained_usage};

/// More reservations are not counted exactly, because that needs a read for each. It is above the limit of a device.
const RECOUNT_MAX: u64 = 256;
/// The name under which the usage of all owners is counted.
const HUB: &str = "";

/// An owner and a topic.
type ReservationKey = (String, String);

/// By how much messages raise a usage.
#[derive(Clone, Copy, Default, PartialEq)]
struct Growth {
    messages: u64,
    bytes: u64,
}

impl Growth {
    fn new(former: Option<usize>, size: usize) -> Self {
        Self {
            messages: former.is_none().into(),
            bytes: size.saturating_sub(former.unwrap_or(0)) as u64,
        }
    }

    /// Returns that for the hub, and that for the owner.
    fn read(
        store: &dyn StateStore,
        (owner, topic): &ReservationKey,
        size: usize,
    ) -> Result<[Self; 2], StorageError> {
        let former = read_retained_summary(store, topic)?;
        let own = former.as_ref().filter(|former| former.owner == *owner);
        Ok([former.as_ref(), own].map(|former| Self::new(former.map(|it| it.size), size)))
    }

    fn replace(self, old: Self, new: Self) -> Self {
        Self {
            messages: self.messages + new.messages - old.messages,
            bytes: self.bytes + new.bytes - old.bytes,
        }
    }
}

/// The messages of an owner that are on their way to one topic.
#[derive(Clone, Copy, Default)]
struct Arriving {
    /// From [`Growth::read`].
    growth: [Growth; 2],
    /// Of the largest one.
    size: usize,
    count: usize,
}

/// Keeps room for a message until it is dropped. The default keeps none.
#[derive(Default)]
pub(crate) struct RetainedReservation(Option<(Arc<Mutex<Reservations>>, ReservationKey)>);

impl Drop for RetainedReservation {
    fn drop(&mut self) {
        let Some((shared, key)) = self.0.take() else { return };
        let mut reservations = shared.lock();
        let others = reservations
            .all
            .get(&key)
            .filter(|all| all.count > 1)
            .map(|all| Arriving { count: all.count - 1, ..*all });
        reservations.set(key, others);
    }
}

/// The reservations of an owner, or of the hub.
#[derive(Clone, Copy, Default)]
struct Reserved {
    /// If they replace nothing.
    at_most: Growth,
    /// Valid while the stored usage equals `counted_at`.
    exact: Growth,
    counted_at: Option<RetainedUsage>,
}

#[derive(Default)]
pub(super) struct Reservations {
    all: BTreeMap<ReservationKey, Arriving>,
    sums: BTreeMap<String, Reserved>,
}

impl Reservations {
    /// Returns `None` if there is no room.
    pub(super) fn reserve(
        shared: &Arc<Mutex<Self>>,
        store: &dyn StateStore,
        settings: &TopicSettings,
        owner: &Owner,
        message: &TopicMessage,
    ) -> Result<Option<RetainedReservation>, StorageError> {
        if message.payload.is_empty() {
            return Ok(Some(RetainedReservation::default()));
        }
        let (key, size, mut reservations) =
            ((owner.label(), message.topic.clone()), message.size(), shared.lock());
        let mut arriving = reservations.all.get(&key).copied().unwrap_or_default();
        let (growth, is_reserved) = (Growth::read(store, &key, size)?, size <= arriving.size);
        for (at, owner) in [(1, Some(owner)), (0, None)] {
            let limit = RetainedUsage::limit(owner, settings);
            if !reservations.has_room(store, &key, at, growth[at], limit, is_reserved)? {
                return Ok(None);
            }
        }
        if !is_reserved {
            (arriving.growth, arriving.size) = (growth, size);
        }
        reservations.set(key.clone(), Some(Arriving { count: arriving.count + 1, ..arriving }));
        Ok(Some(RetainedReservation(Some((shared.clone(), key)))))
    }

    /// `at` is 0 for the hub, and 1 for the owner.
    fn has_room(
        &mut self,
        store: &dyn StateStore,
        key: &ReservationKey,
        at: usize,
        growth: Growth,
        limit: RetainedUsage,
        is_reserved: bool,
    ) -> Result<bool, StorageError> {
        if growth == Growth::default() {
            return Ok(true);
        }
        let name = [HUB, &key.0][at];
        let used = read_retained_usage(store, name)?;
        let fits = |more: Growth| {
            (growth.messages == 0 || used.messages + more.messages <= limit.messages)
                && (growth.bytes == 0 || used.bytes + more.bytes <= limit.bytes)
        };
        // Other nodes do not know the reservation, and may have taken its room.
        if is_reserved {
            return Ok(fits(growth));
        }
        let Reserved { at_most, counted_at, .. } = self.sum(name);
        if fits(at_most.replace(Growth::default(), growth)) {
            return Ok(true);
        }
        // Only the owner's own count then, so that a rough figure cannot take the room of others.
        if at_most.messages > RECOUNT_MAX {
            return Ok(fits(self.sum(&key.0).at_most.replace(Growth::default(), growth)));
        }
        if counted_at != Some(used) {
            self.recount(store, name, used)?;
        }
        let replaced = self.all.get(key).map(|earlier| earlier.growth[at]).unwrap_or_default();
        Ok(fits(self.sum(name).exact.replace(replaced, growth)))
    }

    fn sum(&self, name: &str) -> Reserved {
        self.sums.get(name).copied().unwrap_or_default()
    }

    fn set(&mut self, key: ReservationKey, new: Option<Arriving>) {
        let old = self.all.remove(&key);
        for (at, name) in [HUB, &key.0].into_iter().enumerate() {
            let [old, new] = [&old, &new].map(|it| {
                it.as_ref()
                    .map(|it| (Growth::new(None, it.size), it.growth[at]))
                    .unwrap_or_default()
            });
            let sum = self.sums.entry(name.into()).or_default();
            sum.at_most = sum.at_most.replace(old.0, new.0);
            sum.exact = sum.exact.replace(old.1, new.1);
            if sum.at_most.messages == 0 {
                self.sums.remove(name);
            }
        }
        self.all.extend(new.map(|new| (key, new)));
    }

    /// Compares the reservations of an owner, or all, with the stored messages again.
    fn recount(
        &mut self,
        store: &dyn StateStore,
        name: &str,
        used: RetainedUsage,
    ) -> Result<(), StorageError> {
        let selected = self
            .all
            .range((name.to_owned(), String::new())..)
            .take_while(|(key, _)| name == HUB || key.0 == name);
        for (key, old) in Vec::from_iter(selected.map(|(key, old)| (key.clone(), *old))) {
            let growth = Growth::read(store, &key, old.size)?;
            self.set(key, Some(Arriving { growth, ..old }));
        }
        if let Some(sum) = self.sums.get_mut(name) {
            sum.counted_at = Some(used);
        }
        Ok(())
    }
}
