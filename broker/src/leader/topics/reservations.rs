//! Checks the limits of retained messages on the node of a publisher. A message counts from then on, although the replica on this node gets
//! it only later.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ironhub_cluster::storage::{StateStore, StorageError};
use ironhub_domain::topics::{Owner, RetainedUsage, TopicMessage, TopicSettings};

use crate::partition::topics::{read_retained, read_retained_usage};

/// Interval between searches for reservations that have ended. It is enough for a stored message to reach the replica.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// By how much a message raises a usage.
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
}

struct Reservation {
    /// For the hub, and for the owner.
    growth: [Growth; 2],
    size: usize,
    /// Exists while the message is on its way.
    message: Weak<TopicMessage>,
    was_gone: bool,
}

#[derive(Default)]
pub(super) struct Reservations {
    /// By owner and topic.
    all: BTreeMap<(String, String), Reservation>,
    /// By owner. That of the hub has an empty name.
    sums: BTreeMap<String, Growth>,
    swept: Option<Instant>,
    /// The usage of the hub when the stored messages were last removed.
    compared: RetainedUsage,
}

impl Reservations {
    pub(super) fn admit(
        &mut self,
        store: &dyn StateStore,
        settings: &TopicSettings,
        owner: &Owner,
        message: &Arc<TopicMessage>,
        reserves: bool,
    ) -> Result<bool, StorageError> {
        let (key, size) = ((owner.label(), message.topic.clone()), message.size());
        self.sweep();
        if message.payload.is_empty() {
            if reserves {
                self.set(key, None);
            }
            return Ok(true);
        }
        let former = read_retained(store, &message.topic)?;
        let growth = [former.as_ref(), former.as_ref().filter(|former| former.owner == key.0)]
            .map(|former| Growth::new(former.map(|former| former.message.size()), size));
        if growth == <[Growth; 2]>::default()
            || self.all.get(&key).is_some_and(|reserved| size <= reserved.size)
        {
            return Ok(true);
        }
        let limits = [None, Some(owner)].map(|owner| RetainedUsage::limit(owner, settings));
        while !self.has_room(store, &key, growth, limits)? {
            if !self.remove_stored(store)? {
                return Ok(false);
            }
        }
        if reserves {
            self.set(
                key,
                Some(Reservation {
                    growth,
                    size,
                    message: Arc::downgrade(message),
                    was_gone: false,
                }),
            );
        }
        Ok(true)
    }

    fn has_room(
        &self,
        store: &dyn StateStore,
        key: &(String, String),
        growth: [Growth; 2],
        limits: [RetainedUsage; 2],
    ) -> Result<bool, StorageError> {
        let replaced = self.all.get(key).map(|reserved| reserved.growth).unwrap_or_default();
        for (at, name) in ["", &key.0].into_iter().enumerate() {
            let (used, reserved) = (
                read_retained_usage(store, name)?,
                self.sums.get(name).copied().unwrap_or_default(),
            );
            let Growth { messages, bytes } = growth[at];
            if messages > 0
                && used.messages + reserved.messages - replaced[at].messages + messages
                    > limits[at].messages
                || bytes > 0
                    && used.bytes + reserved.bytes - replaced[at].bytes + bytes > limits[at].bytes
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn set(&mut self, key: (String, String), new: Option<Reservation>) {
        let [old, more] = [self.all.remove(&key).as_ref(), new.as_ref()]
            .map(|it| it.map(|it| it.growth).unwrap_or_default());
        for (at, name) in [String::new(), key.0.clone()].into_iter().enumerate() {
            let sum = self.sums.remove(&name).unwrap_or_default();
            let sum = Growth {
                messages: sum.messages + more[at].messages - old[at].messages,
                bytes: sum.bytes + more[at].bytes - old[at].bytes,
            };
            self.sums.extend((sum != Growth::default()).then_some((name, sum)));
        }
        self.all.extend(new.map(|new| (key, new)));
    }

    fn sweep(&mut self) {
        let pause = self.swept.map_or(Duration::MAX, |time| time.elapsed());
        if pause >= SWEEP_EVERY {
            self.swept = Some(Instant::now());
            let gone =
                self.all.iter_mut().filter(|(_, reserved)| reserved.message.strong_count() == 0);
            let ended = gone.filter_map(|(key, reserved)| {
                (std::mem::replace(&mut reserved.was_gone, true) || pause >= 2 * SWEEP_EVERY)
                    .then(|| key.clone())
            });
            Vec::from_iter(ended).into_iter().for_each(|key| self.set(key, None));
        }
    }

    /// Removes the reservations that count twice, or for a message that was stored and deleted. Returns whether there were any.
    fn remove_stored(&mut self, store: &dyn StateStore) -> Result<bool, StorageError> {
        let (usage, before) = (read_retained_usage(store, "")?, self.all.len());
        if std::mem::replace(&mut self.compared, usage) != usage {
            let all = self.all.iter().map(|(key, reserved)| {
                (key.clone(), reserved.size, reserved.message.strong_count() == 0)
            });
            for (key, size, is_gone) in Vec::from_iter(all) {
                if is_gone
                    || read_retained(store, &key.1)?
                        .is_some_and(|stored| stored.message.size() >= size)
                {
                    self.set(key, None);
                }
            }
        }
        Ok(self.all.len() < before)
    }
}
