//! Limits the memory and the disk space of a shard, and the share of each owner.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::messages::Entry;
use super::throttle::Waiters;
use super::{COMMIT_COST_MAX, Conditions, Context, TopicShard};
use crate::device::rate_limit::{Usage, Volume};
use crate::partition::KeyHash;
use crate::time::RunningMs;
use crate::topics::limits::{LARGE_WILLS_BYTES_MAX, SMALL_WILL_BYTES};
use crate::topics::{DropReason, EndReason, Lane, Owner, SessionRecord, Will};

/// Interval between searches for owners that can be forgotten, in milliseconds.
const SWEEP_MS: u64 = 10_000;

/// The use of one owner, which its sessions share. It outlasts them, so that a reconnect resets no limit.
#[derive(Default)]
pub(super) struct Quota {
    pub(super) sessions: Cell<usize>,
    /// Of sessions, wills and subscriptions.
    memory: Cell<usize>,
    /// Its retained messages in the outbox that are not stored as such yet.
    pub(super) unprepared: Cell<usize>,
    /// The sum of [`excess_of`] its wills.
    pub(super) will_bytes: Cell<usize>,
    pub(super) lane: Lane,
    /// The same for an owner and the groups that it has founded.
    payer: KeyHash,
    pub(super) shared_subscriptions: Cell<usize>,
    /// The number of filters for each set of levels with `+`.
    pub(super) patterns: RefCell<BTreeMap<u32, usize>>,
    rate: RefCell<Usage>,
    pub(super) waiters: RefCell<Waiters>,
    is_of_device: bool,
    /// The members of groups pay for their memory. They could otherwise fill one partition from all others.
    is_of_groups: bool,
}

impl Quota {
    pub(super) fn rate_max(&self, conditions: &Conditions) -> Volume {
        if self.is_of_device {
            conditions.device_rate
        } else {
            Volume { messages: conditions.settings.messages_per_minute_max, bytes: 0 }
        }
    }

    pub(super) fn count_rate(&self, volume: Volume, conditions: &Conditions) {
        self.rate.borrow_mut().add(volume, self.rate_max(conditions), conditions.now.0);
    }

    /// Whether the owner has used the allowance of this number of minutes.
    fn has_used(&self, minutes: u64, conditions: &Conditions) -> bool {
        self.rate.borrow().exceeds(minutes, self.rate_max(conditions), conditions.now.0)
    }

    pub(super) fn exceeds_rate(&self, conditions: &Conditions) -> bool {
        self.has_used(1, conditions)
    }

    /// Only work that is counted after it has passed the throttle can cause this: wills, and pages of retained messages.
    pub(super) fn far_exceeds_rate(&self, conditions: &Conditions) -> bool {
        self.has_used(2, conditions)
    }

    /// A will can wait neither for the rate nor for room in the outbox.
    pub(super) fn admits_will(&self, will: &Will, conditions: &Conditions) -> bool {
        !self.far_exceeds_rate(conditions)
            && (excess_of(will) == 0 || self.will_bytes.get() < LARGE_WILLS_BYTES_MAX)
    }
}

pub(super) fn excess_of(will: &Will) -> usize {
    will.message.size().saturating_sub(SMALL_WILL_BYTES)
}

#[derive(Default)]
pub(super) struct Quotas {
    clients: usize,
    sweep_at: RunningMs,
    owners: BTreeMap<String, Rc<Quota>>,
    memory: usize,
    /// The most that one owner gets, and the part of `memory` by which owners exceed it.
    share: usize,
    excess: usize,
}

impl Quotas {
    pub(super) fn find(&self, owner: &Owner) -> Rc<Quota> {
        let name = owner.label();
        self.owners
            .get(&name)
            .cloned()
            .unwrap_or_else(|| Rc::new(Quota { lane: Lane::of(&name), ..Quota::default() }))
    }

    /// The number of sessions of accounts and devices.
    pub(super) fn clients(&self) -> usize {
        self.clients
    }

    pub(super) fn add_session(
        &mut self,
        SessionRecord { key, founder, .. }: &SessionRecord,
    ) -> Rc<Quota> {
        let quota = self.owners.entry(key.owner.label() + founder).or_insert_with_key(|name| {
            Rc::new(Quota {
                lane: Lane::of(name),
                payer: KeyHash::of(if founder.is_empty() { name } else { founder }),
                is_of_device: matches!(key.owner, Owner::Device(_)),
                is_of_groups: key.owner == Owner::Group,
                ..Quota::default()
            })
        });
        quota.sessions.update(|count| count + 1);
        self.clients += usize::from(key.owner.is_client());
        quota.clone()
    }

    pub(super) fn remove_session(&mut self, owner: &Owner, quota: &Quota) {
        quota.sessions.update(|count| count - 1);
        self.clients -= usize::from(owner.is_client());
    }

    pub(super) fn sweep(&mut self, conditions: &Conditions) {
        let share = conditions.memory_max / 2 / 4 * 3;
        if std::mem::replace(&mut self.share, share) != share {
            let clients = self.owners.values().filter(|quota| !quota.is_of_groups);
            self.excess = clients.map(|quota| quota.memory.get().saturating_sub(share)).sum();
        }
        if self.sweep_at <= conditions.now {
            self.sweep_at = RunningMs(conditions.now.0 + SWEEP_MS);
            self.owners
                .retain(|_, quota| Rc::strong_count(quota) > 1 || quota.has_used(0, conditions));
        }
    }

    pub(super) fn charge(&mut self, quota: &Quota, bytes: usize) {
        self.set_memory(quota, quota.memory.get() + bytes);
    }

    pub(super) fn refund(&mut self, quota: &Quota, bytes: usize) {
        self.set_memory(quota, quota.memory.get() - bytes);
    }

    fn set_memory(&mut self, quota: &Quota, new: usize) {
        let old = quota.memory.replace(new);
        if !quota.is_of_groups {
            self.memory = self.memory + new - old;
            self.excess =
                self.excess + new.saturating_sub(self.share) - old.saturating_sub(self.share);
        }
    }
}

/// Half of the memory is for sessions and subscriptions, a quarter for queues, and at most a quarter for the outbox.
impl Context {
    /// One owner gets at most three quarters of the memory that other owners do not use. It can have more if the limit has shrunk, as
    /// after an uneven split. That excess does not count for the others.
    pub(super) fn has_memory(&self, quota: &Quota, bytes: usize) -> bool {
        let used = self.quotas.memory - self.quotas.excess;
        used + bytes + quota.memory.get() / 3 <= self.conditions.memory_max / 2
    }

    pub(super) fn has_outbox_room(&self, quota: &Quota) -> bool {
        !self.conditions.is_disk_full && self.outbox.has_room(quota, self.conditions.memory_max / 4)
    }

    /// Whether a session may have more than `count` messages in flight. These cannot be dropped, so each connection gets only its share of
    /// half the memory for queues when that is scarce.
    pub(super) fn has_flight_room(&self, count: usize) -> bool {
        let half = self.conditions.memory_max / 8;
        self.messages.memory() < half
            || count * self.connections.len() * 2 * size_of::<Entry>() < half
    }

    /// The bytes that the queues must free to be at 90 % of a limit that they exceed, and the part of each entry in it.
    fn find_excess(&self) -> Option<(usize, Weight)> {
        let limits: [(_, _, Weight); 2] = [
            (
                self.messages.disk_bytes(),
                self.conditions.settings.queued_bytes_max,
                Entry::disk_share,
            ),
            (self.messages.memory(), self.conditions.memory_max / 4, Entry::memory_share),
        ];
        limits
            .into_iter()
            .find(|(used, max, _)| used > max)
            // A session loses at most half of its queue at once, so a larger excess would reach the small ones.
            .map(|(used, max, weight)| ((used - max / 10 * 9).min(used / 4), weight))
    }
}

type Weight = fn(&Entry) -> usize;

/// The size to which the largest owners must shrink to free `excess` together.
fn find_level(mut totals: Vec<usize>, excess: usize) -> usize {
    totals.sort_unstable_by_key(|total| Reverse(*total));
    let mut sum = 0;
    let levels = totals.iter().zip(1..).map(|(total, count)| {
        sum += total;
        usize::saturating_sub(sum, excess) / count
    });
    levels.max().unwrap_or_default()
}

impl TopicShard {
    /// The size for [`Outbox::begin_forwards`](super::Outbox::begin_forwards).
    pub fn forward_bytes_max(&self) -> usize {
        self.context.conditions.memory_max / 8
    }

    /// Drops the oldest messages if the queues exceed a limit, beginning with the largest session of the largest owner.
    pub(super) fn evict(&mut self) {
        let Some((mut excess, weigh)) = self.context.find_excess() else { return };
        let (mut owners, mut sessions) = (BTreeMap::<_, (usize, usize)>::new(), Vec::new());
        for session in self.sessions.values_mut() {
            let weight = session.queue.iter().map(weigh).sum::<usize>();
            let (total, largest) = owners.entry(session.quota.payer).or_default();
            (*total, *largest) = (*total + weight, weight.max(*largest));
            sessions.extend((weight > 0).then_some((weight, session)));
        }
        // Small owners and sessions must not suffer for large ones. A remaining excess waits for the next commit.
        let level = find_level(owners.values().map(|(total, _)| *total).collect(), excess);
        sessions.retain(|(weight, session)| 2 * weight >= owners[&session.quota.payer].1);
        sessions.sort_by_cached_key(|(weight, session)| {
            Reverse((owners[&session.quota.payer], *weight))
        });
        for (weight, session) in sessions {
            if excess == 0 || self.context.changes.cost > COMMIT_COST_MAX {
                return;
            }
            let (total, _) = owners.entry(session.quota.payer).or_default();
            if *total <= level {
                continue;
            }
            let mut freed = 0;
            while freed < excess.min(weight.div_ceil(2)).min(*total - level)
                && self.context.changes.cost <= COMMIT_COST_MAX
                && let Some(entry) =
                    session.take_held(&mut self.context).or_else(|| session.take_waiting())
            {
                freed += weigh(&entry);
                session.drop_entry(entry, DropReason::PartitionFull, &mut self.context);
            }
            // Messages in flight have packet ids, which only the end of the session frees.
            if freed == 0 && session.done.is_empty() && session.record.key.owner.is_client() {
                (session.must_end, freed) = (Some(EndReason::OverQuota), weight);
            }
            session.wake(&mut self.context);
            (excess, *total) = (excess.saturating_sub(freed), total.saturating_sub(freed));
        }
    }
}
