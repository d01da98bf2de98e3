//! Counts the memory that clients use after their login, and decides which connections must close.
//!
//! Each identity has a limit over all its connections, and all clients together have one. Above them, the identity that
//! uses most loses its largest connections. A connection reports only changes of at least [`STEP_BYTES`], so an
//! ordinary device never takes the lock.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use super::{Entry, Gate, is_policy};
use crate::budget::CLIENT_BYTES;
use crate::metrics::connections;

/// Smallest change that a connection reports. Below this, its memory counts as zero.
pub(super) const STEP_BYTES: usize = 64 * 1024;
/// Part of the node's memory limit that all clients may use together. The count does not include the overhead of
/// the allocator and of TLS, and the hub needs memory, too.
const ALL_PART: usize = 4;
/// Part of this that one device may use, unless one connection is permitted more. A policy may use twice as much,
/// because many services and gateways can share it.
const IDENTITY_PART: usize = 4;
/// When the memory of the process runs out, only identities that use more than this lose connections.
const RELEASED_MIN: usize = CLIENT_BYTES / 2;
/// About the most that a connection can use without being counted, with its certificates and the buffers of TLS.
const UNCOUNTED_BYTES_MAX: usize = 2 * STEP_BYTES;

/// The memory of all clients of a node.
#[derive(Debug)]
pub struct ClientMemory {
    all: usize,
    per_identity: usize,
    accounts: Mutex<Accounts>,
    is_low: AtomicBool,
    is_exhausted: AtomicBool,
    pub(super) gate: OnceLock<Weak<Gate>>,
}

impl Default for ClientMemory {
    fn default() -> Self {
        Self::new(u64::MAX)
    }
}

impl ClientMemory {
    /// `memory_max` is the memory limit of the node in bytes.
    pub fn new(memory_max: u64) -> Self {
        let all = usize::try_from(memory_max).unwrap_or(usize::MAX) / ALL_PART;
        Self {
            all,
            per_identity: (all / IDENTITY_PART).max(2 * CLIENT_BYTES),
            accounts: Mutex::new(Accounts { limit: all, ..Accounts::default() }),
            is_low: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
            gate: OnceLock::new(),
        }
    }

    /// The bytes that all clients may use together.
    pub fn limit(&self) -> usize {
        self.all
    }

    /// The counted memory in bytes.
    pub fn bytes(&self) -> usize {
        self.accounts.lock().bytes
    }

    /// Sets whether the node is near its memory limit. A large enrollment group then gets no further connections.
    pub fn set_low(&self, is_low: bool) {
        self.is_low.store(is_low, Ordering::Relaxed);
    }

    pub(super) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// Sets whether the node has no memory for further clients. Returns whether this is a change.
    pub fn set_exhausted(&self, is_exhausted: bool) -> bool {
        self.is_exhausted.swap(is_exhausted, Ordering::Relaxed) != is_exhausted
    }

    /// Whether the node has no memory for further clients.
    pub fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Ordering::Relaxed)
    }

    /// Closes the largest connections of the identities that use most, until they have released `bytes`. If all clients
    /// together use less than half of their limit, the memory is in use for something else, and none closes. Returns
    /// the number of connections.
    pub fn release(&self, bytes: usize) -> usize {
        let mut closing = Vec::new();
        {
            let mut accounts = self.accounts.lock();
            let wanted = accounts.bytes.saturating_sub(bytes).max(accounts.limit / 2);
            accounts.close_largest(wanted, RELEASED_MIN, &mut closing);
        }
        close(&closing);
        closing.len()
    }

    /// Closes this `part` of the connections of an enrollment group that has most connections of the node, beginning with the
    /// largest. Each of them may be too small to be counted. None closes if they are too few to fill the memory for clients.
    /// Returns their number.
    pub fn release_group(&self, part: f64) -> usize {
        let Some(gate) = self.gate.get().and_then(Weak::upgrade) else { return 0 };
        let least = self.accounts.lock().limit / UNCOUNTED_BYTES_MAX;
        let mut group = gate.ledger.lock().list_large_group(least);
        let bytes = |entry: Arc<Entry>| entry.memory.bytes.load(Ordering::Relaxed);
        group.sort_by_cached_key(|entry| Reverse(entry.upgrade().map(bytes)));
        group.truncate((group.len() as f64 * part) as usize);
        close(&group);
        group.len()
    }

    /// The bytes that an identity may still use before connections must close.
    pub(super) fn room_of(&self, identity: u64) -> usize {
        let accounts = self.accounts.lock();
        let used = accounts.identities.get(&identity).map_or(0, |account| account.bytes);
        let own = (self.per_identity * users(identity)).saturating_sub(used);
        if self.is_low() { 0 } else { own.min(accounts.limit.saturating_sub(accounts.bytes)) }
    }

    /// Takes over the current count of a connection.
    pub(super) fn update(&self, identity: u64, entry: &Arc<Entry>) {
        let mut closing = Vec::new();
        {
            let mut accounts = self.accounts.lock();
            let bytes = entry.memory.bytes.load(Ordering::Relaxed);
            let bytes = if bytes < STEP_BYTES { 0 } else { bytes };
            entry.memory.reported.store(bytes, Ordering::Relaxed);
            let key = Arc::as_ptr(entry) as usize;
            accounts.remove(identity, key);
            if bytes == 0 || entry.memory.must_close() {
                return;
            }
            accounts.add(identity, key, Connection { bytes, entry: Arc::downgrade(entry) });
            accounts.close_over(identity, self.per_identity * users(identity), &mut closing);
            let limit = accounts.limit;
            accounts.close_largest(limit, 0, &mut closing);
        }
        // Without the lock, which a dropped connection takes.
        close(&closing);
    }

    /// Removes a connection that ended.
    pub(super) fn remove(&self, identity: u64, entry: &Entry) {
        self.accounts.lock().remove(identity, std::ptr::from_ref(entry) as usize);
    }
}

/// How many devices an identity counts for.
fn users(identity: u64) -> usize {
    if is_policy(identity) { 2 } else { 1 }
}

fn close(closing: &[Weak<Entry>]) {
    for entry in closing.iter().filter_map(Weak::upgrade) {
        connections::count_expiry("memory");
        entry.memory.close();
    }
}

/// The connections that use memory. Those that must close are not counted any longer.
#[derive(Debug, Default)]
struct Accounts {
    limit: usize,
    bytes: usize,
    /// By the hash of the identity.
    identities: HashMap<u64, Account>,
}

#[derive(Debug, Default)]
struct Account {
    bytes: usize,
    /// By the address of their entry.
    connections: HashMap<usize, Connection>,
}

#[derive(Debug)]
struct Connection {
    bytes: usize,
    entry: Weak<Entry>,
}

impl Accounts {
    fn add(&mut self, identity: u64, key: usize, connection: Connection) {
        let account = self.identities.entry(identity).or_default();
        self.bytes += connection.bytes;
        account.bytes += connection.bytes;
        account.connections.insert(key, connection);
    }

    fn remove(&mut self, identity: u64, key: usize) -> Option<Connection> {
        let account = self.identities.get_mut(&identity)?;
        let connection = account.connections.remove(&key)?;
        self.bytes -= connection.bytes;
        account.bytes -= connection.bytes;
        if account.connections.is_empty() {
            self.identities.remove(&identity);
        }
        Some(connection)
    }

    /// Closes connections of an identity until it uses at most `limit`.
    fn close_over(&mut self, identity: u64, limit: usize, closing: &mut Vec<Weak<Entry>>) {
        while let Some(account) = self.identities.get(&identity)
            && account.bytes > limit
        {
            let largest = account.connections.iter().max_by_key(|(_, connection)| connection.bytes);
            let Some(key) = largest.map(|(key, _)| *key) else { return };
            closing.extend(self.remove(identity, key).map(|connection| connection.entry));
        }
    }

    /// The policy or device that uses most, and its bytes. `None` if none uses more than `spared`.
    fn largest(&self, policies: bool, spared: usize) -> Option<(u64, usize)> {
        let accounts = self.identities.iter().map(|(id, account)| (*id, account.bytes));
        accounts
            .filter(|(id, bytes)| is_policy(*id) == policies && *bytes > spared)
            .max_by_key(|(_, bytes)| *bytes)
    }

    /// Closes connections until all clients together use at most `limit`. Devices lose theirs first, unless the
    /// policies use more than half: many devices together must not displace a service. Spares identities that use at
    /// most `spared`.
    fn close_largest(&mut self, limit: usize, spared: usize, closing: &mut Vec<Weak<Entry>>) {
        while self.bytes > limit {
            let policies = self.identities.iter().filter(|(id, _)| is_policy(**id));
            let of_policies: usize = policies.map(|(_, account)| account.bytes).sum();
            let from_policies = of_policies > self.bytes / 2;
            let largest = self.largest(from_policies, spared);
            let Some((identity, bytes)) = largest.or_else(|| self.largest(!from_policies, spared))
            else {
                return;
            };
            self.close_over(identity, bytes - 1, closing);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Identity, Limits, Slot};
    use super::*;

    const MB: usize = 1024 * 1024;

    /// A gate with limits of 64 MB for all clients and 16 MB for each.
    fn gate() -> (Arc<Gate>, Arc<ClientMemory>) {
        let memory = Arc::new(ClientMemory::new(256 * MB as u64));
        let limits = Limits::new(100, 100, 100, Duration::from_secs(30));
        (Gate::within(limits, memory.clone()), memory)
    }

    fn connect(gate: &Arc<Gate>, device: &str, bytes: usize) -> Slot {
        connect_as(gate, Identity::Device(device), bytes)
    }

    fn connect_as(gate: &Arc<Gate>, identity: Identity, bytes: usize) -> Slot {
        let slot = gate.admit(None).unwrap();
        slot.login().complete(identity).unwrap();
        slot.login().set_memory(bytes);
        slot
    }

    fn closed(slots: &[Slot]) -> Vec<bool> {
        slots.iter().map(|slot| slot.login().must_close()).collect()
    }

    #[tokio::test]
    async fn a_device_over_its_limit_loses_its_largest_connection() {
        let (gate, memory) = gate();
        let other = connect(&gate, "other", 15 * MB);
        let slots = [4, 8, 3, 2].map(|mb| connect(&gate, "d", mb * MB));
        assert_eq!(closed(&slots), [false, true, false, false]);
        assert!(!other.login().must_close());
        assert_eq!(memory.bytes(), 24 * MB);
        drop((slots, other));
        assert_eq!(memory.bytes(), 0);
    }

    #[tokio::test]
    async fn the_largest_client_makes_room_for_all() {
        let (gate, memory) = gate();
        let sizes = [9, 12, 10, 11, 10, 9];
        let slots: Vec<_> =
            (0..).zip(sizes).map(|(n, mb)| connect(&gate, &format!("d{n}"), mb * MB)).collect();
        assert_eq!(closed(&slots), [false; 6]);
        let last = connect(&gate, "small", 4 * MB);
        assert_eq!(closed(&slots), [false, true, false, false, false, false]);
        // The process needs more memory than the hub counts.
        assert_eq!(memory.release(MB), 1);
        assert_eq!(closed(&slots), [false, true, false, true, false, false]);
        assert!(!last.login().must_close());
    }

    #[tokio::test]
    async fn many_devices_displace_no_service() {
        let (gate, memory) = gate();
        let service = connect_as(&gate, Identity::Policy("service"), 20 * MB);
        let devices: Vec<_> =
            (0..12).map(|n| connect(&gate, &format!("d{n}"), (5 + n % 2) * MB)).collect();
        assert!(!service.login().must_close());
        assert!(memory.release(8 * MB) > 0 && !service.login().must_close());
        drop(devices);
        // Policies that use more than half lose the largest connection.
        let owner = connect_as(&gate, Identity::Policy("owner"), 24 * MB);
        let devices: Vec<_> = (0..5).map(|n| connect(&gate, &format!("d{n}"), 5 * MB)).collect();
        assert!(owner.login().must_close() && !service.login().must_close());
        assert_eq!(closed(&devices), [false; 5]);
    }

    #[tokio::test]
    async fn a_large_enrollment_group_loses_connections_that_are_not_counted() {
        for (memory_mb, expected) in [(256, 300), (1024, 0)] {
            let memory = Arc::new(ClientMemory::new(memory_mb * MB as u64));
            let limits = Limits::new(10_000, 100, 100, Duration::from_secs(30));
            let gate = Gate::within(limits, memory.clone());
            let other = connect(&gate, "other", STEP_BYTES - 1);
            let slots: Vec<_> = (0..1200).map(|_| gate.admit(None).unwrap()).collect();
            for (number, slot) in slots.iter().enumerate() {
                let group = ironhub_domain::device::GroupTag::of("group");
                slot.login().complete_in(Identity::Device(&number.to_string()), group).unwrap();
                slot.login().set_memory(1200 - number);
            }
            assert_eq!((memory.release(usize::MAX), memory.release_group(0.25)), (0, expected));
            assert_eq!(closed(&slots), (0..1200).map(|index| index < expected).collect::<Vec<_>>());
            assert!(!other.login().must_close());
        }
    }

    #[tokio::test]
    async fn memory_from_before_the_login_counts() {
        let (gate, memory) = gate();
        let slot = gate.admit(None).unwrap();
        let held = slot.login().hold(MB);
        assert_eq!(memory.bytes(), 0);
        slot.login().complete(Identity::Device("d")).unwrap();
        assert_eq!(memory.bytes(), MB);
        drop((held, slot));
        assert_eq!(memory.bytes(), 0);
    }

    #[tokio::test]
    async fn ordinary_clients_are_not_counted_and_never_closed() {
        let (gate, memory) = gate();
        let slots: Vec<_> =
            (0..100).map(|n| connect(&gate, &format!("d{n}"), STEP_BYTES - 1)).collect();
        assert_eq!((memory.bytes(), memory.release(usize::MAX)), (0, 0));
        let login = slots[0].login();
        let held = [login.hold(STEP_BYTES), login.hold(MB)];
        assert_eq!(memory.bytes(), MB + 2 * STEP_BYTES - 1);
        drop(held);
        assert_eq!(memory.bytes(), 0, "also not after one large message");
    }
}
