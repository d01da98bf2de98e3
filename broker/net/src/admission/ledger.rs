//! The numbers behind a [`Gate`](super::Gate): pending connections by age and source, and other connections by
//! identity.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};

use ironhub_domain::device::GroupTag;
use ironhub_domain::device_log::Cause;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Limits, PENDING, is_enrollment, is_policy};

/// Most connections that were told to close but still exist. They close as soon as their worker runs. Above this
/// number, new connections are refused until then.
const CLOSING_MAX: usize = 256;

/// An enrollment group may have this many times the places that remain free: 7/8 of those that other clients leave.
const GROUP_FACTOR: usize = 7;
/// A group with fewer connections is not the reason if memory is low.
const LARGE_GROUP_MIN: usize = 1000;

/// The source of a connection: an IPv4 address or an IPv6 network of 64 bits, because an IPv6 client can use all
/// addresses of its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source(IpAddr);

impl Source {
    /// The source to which an address belongs.
    pub fn of(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & (u128::MAX << 64);
                IpAddr::V6(Ipv6Addr::from_bits(network))
            }
            address => address,
        })
    }
}

/// Why a connection is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The node is stopping.
    Stopping,
    /// The node has reached its memory limit.
    Memory,
    /// The node has reached its limit of connections.
    Full,
    /// The address has too many connections without a login.
    Address,
}

impl Refused {
    /// The cause and its detail, for the device log.
    pub(crate) fn cause(self) -> (Cause, &'static str) {
        match self {
            Self::Stopping => (Cause::HubStopping, ""),
            Self::Memory => (Cause::Throttled, "the node has reached its memory limit"),
            Self::Full => (Cause::TooManyConnections, "the node has no room for more"),
            Self::Address => {
                (Cause::TooManyConnections, "too many of this address have not logged in")
            }
        }
    }

    /// The reason in metrics and logs.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::Memory => "memory",
            Self::Full => "full",
            Self::Address => "address",
        }
    }
}

#[derive(Debug)]
struct Pending {
    source: Option<Source>,
    since: Instant,
    /// Tells the connection to close. Dropped at login.
    close: oneshot::Sender<()>,
}

#[derive(Debug)]
pub(super) struct Ledger {
    limits: Limits,
    /// All connections that exist, including those that were told to close.
    open: usize,
    /// Connections that were told to close.
    closing: usize,
    next: u64,
    /// Sorted by number, so the oldest is the first.
    pending: BTreeMap<u64, Pending>,
    by_source: HashMap<Source, BTreeSet<u64>>,
    /// The number of pending connections of each source, with the source. The last entry has the most.
    largest: BTreeSet<(usize, Source)>,
    /// Number of connections by the hash of their identity.
    identities: HashMap<u64, usize>,
    /// The connections of all enrollments.
    enrolled: usize,
    /// The connections of the devices of each enrollment group, also while they register.
    groups: HashMap<GroupTag, BTreeMap<u64, Weak<super::Entry>>>,
}

impl Ledger {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            open: 0,
            closing: 0,
            next: 0,
            pending: BTreeMap::new(),
            by_source: HashMap::new(),
            largest: BTreeSet::new(),
            identities: HashMap::new(),
            enrolled: 0,
            groups: HashMap::new(),
        }
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }

    /// Adds a pending connection. Returns its number, and the channel that tells it to close.
    pub(super) fn admit(
        &mut self,
        source: Option<Source>,
        now: Instant,
    ) -> Result<(u64, oneshot::Receiver<()>), Refused> {
        if self.closing >= CLOSING_MAX {
            return Err(Refused::Full);
        }
        if let Some(source) = source {
            self.make_room_for(source, now)?;
        }
        let full = self.open - self.closing >= self.limits.connections
            || self.pending.len() >= self.limits.pending;
        if full {
            let oldest = self.pending.first_key_value().map(|(number, _)| *number);
            self.displace_if_old(oldest, now)
                .or_else(|| self.displace_from_largest(source))
                .ok_or(Refused::Full)?;
        }
        let (close, closing) = oneshot::channel();
        let number = self.next;
        self.next += 1;
        self.open += 1;
        self.pending.insert(number, Pending { source, since: now, close });
        if let Some(source) = source {
            self.add_to_source(source, number);
        }
        Ok((number, closing))
    }

    /// Sets the source of a pending connection.
    pub(super) fn set_source(
        &mut self,
        number: u64,
        source: Source,
        now: Instant,
    ) -> Result<(), Refused> {
        self.make_room_for(source, now)?;
        if let Some(pending) = self.pending.get_mut(&number) {
            pending.source = Some(source);
            self.add_to_source(source, number);
        }
        Ok(())
    }

    fn make_room_for(&mut self, source: Source, now: Instant) -> Result<(), Refused> {
        let Some(numbers) = self.by_source.get(&source) else { return Ok(()) };
        if numbers.len() < self.limits.pending_per_address {
            return Ok(());
        }
        let oldest = numbers.first().copied();
        self.displace_if_old(oldest, now).ok_or(Refused::Address)
    }

    fn displace_if_old(&mut self, number: Option<u64>, now: Instant) -> Option<()> {
        let number = number?;
        let since = self.pending.get(&number)?.since;
        (now.duration_since(since) >= self.limits.protected_time).then(|| self.displace(number))
    }

    /// Makes room for a connection from `source`, by closing one of the source with the most pending connections. Only
    /// if that source has clearly more of them; then even young connections are closed.
    fn displace_from_largest(&mut self, source: Option<Source>) -> Option<()> {
        let held = source.and_then(|source| self.by_source.get(&source)).map_or(0, BTreeSet::len);
        let (most, largest) = self.largest.last()?;
        if *most < held + 2 {
            return None;
        }
        let oldest = self.by_source.get(largest)?.first().copied()?;
        self.displace(oldest);
        Some(())
    }

    fn add_to_source(&mut self, source: Source, number: u64) {
        let numbers = self.by_source.entry(source).or_default();
        self.largest.remove(&(numbers.len(), source));
        numbers.insert(number);
        self.largest.insert((numbers.len(), source));
    }

    /// Tells a pending connection to close.
    pub(super) fn displace(&mut self, number: u64) {
        if let Some(pending) = self.remove_pending(number) {
            self.closing += 1;
            // The receiver no longer exists if the connection has already ended. Its slot is dropped then.
            let _ = pending.close.send(());
        }
    }

    /// Counts a connection for `identity` instead of `former`. Returns false if the identity has reached its limit, or if the
    /// connection is being closed.
    pub(super) fn log_in(&mut self, number: u64, former: u64, identity: u64) -> bool {
        let held = self.identities.get(&identity).copied().unwrap_or(0);
        if held >= self.most(identity) {
            return false;
        }
        if former != PENDING {
            self.log_out(former);
        } else if self.remove_pending(number).is_none() {
            return false;
        }
        self.identities.insert(identity, held + 1);
        self.enrolled += usize::from(is_enrollment(identity));
        true
    }

    /// Whether one more connection of a group leaves places and memory for other clients.
    pub(super) fn has_room(&self, group: GroupTag, is_memory_low: bool) -> bool {
        let held = self.groups.get(&group).map_or(0, BTreeMap::len);
        held < GROUP_FACTOR * self.limits.connections.saturating_sub(self.logged_in())
            && !(is_memory_low && self.is_large(held))
    }

    fn logged_in(&self) -> usize {
        self.open - self.closing - self.pending.len()
    }

    fn is_large(&self, held: usize) -> bool {
        held >= LARGE_GROUP_MIN && held > self.logged_in() / 2
    }

    /// The connections of the group that has most of all, if it has at least `least`. The newest is the first.
    pub(super) fn list_large_group(&self, least: usize) -> Vec<Weak<super::Entry>> {
        let large =
            self.groups.values().find(|group| group.len() >= least && self.is_large(group.len()));
        large.into_iter().flat_map(|group| group.values().rev().cloned()).collect()
    }

    pub(super) fn change_group(&mut self, entry: &Arc<super::Entry>, new: Option<GroupTag>) {
        let former = std::mem::replace(&mut *entry.group.lock(), new);
        if let Some(Entry::Occupied(mut held)) = former.map(|group| self.groups.entry(group)) {
            held.get_mut().remove(&entry.number);
            if held.get().is_empty() {
                held.remove();
            }
        }
        if let Some(new) = new {
            self.groups.entry(new).or_default().insert(entry.number, Arc::downgrade(entry));
        }
    }

    /// Returns whether a device or policy has more than half of its permitted connections.
    pub(super) fn is_crowded(&self, identity: u64) -> bool {
        !is_enrollment(identity)
            && self.identities.get(&identity).is_some_and(|held| *held > self.most(identity) / 2)
    }

    fn most(&self, identity: u64) -> usize {
        if is_enrollment(identity) {
            // These connections need as much memory as pending ones. An enrollment gets at most as many places as remain
            // free, so that it leaves room for the others.
            (self.limits.pending / 2).saturating_sub(self.enrolled)
        } else if is_policy(identity) {
            self.limits.per_policy
        } else {
            self.limits.per_device
        }
    }

    /// Removes a connection that ended without a login.
    pub(super) fn close_pending(&mut self, number: u64) {
        self.open -= 1;
        if self.remove_pending(number).is_none() {
            self.closing -= 1;
        }
    }

    /// Removes a connection of an identity that ended.
    pub(super) fn close(&mut self, identity: u64) {
        self.open -= 1;
        self.log_out(identity);
    }

    fn log_out(&mut self, identity: u64) {
        self.enrolled -= usize::from(is_enrollment(identity));
        if let Some(held) = self.identities.get_mut(&identity) {
            *held -= 1;
            if *held == 0 {
                self.identities.remove(&identity);
            }
        }
    }

    fn remove_pending(&mut self, number: u64) -> Option<Pending> {
        let pending = self.pending.remove(&number)?;
        if let Some(source) = pending.source
            && let Some(numbers) = self.by_source.get_mut(&source)
        {
            self.largest.remove(&(numbers.len(), source));
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_source.remove(&source);
            } else {
                self.largest.insert((numbers.len(), source));
            }
        }
        Some(pending)
    }
}
