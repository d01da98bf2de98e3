//! Decides which connections are admitted, with limits in total, for connections without a login, and per identity.
//!
//! A connection is *pending* until its client has authenticated, in any protocol. Pending connections have a deadline,
//! and limits in total and per source address. If there is no room for a new connection, the oldest pending one is
//! closed, unless it is younger than [`LOGIN_TIME_FAIR`]: during a reconnect storm, clients need the time to finish
//! their logins. Young connections are not protected if their address has more pending connections than the address of
//! the new one. Connections with a login are never closed to make room.
//!
//! The key of an enrollment group is valid for any number of ids. Connections for provisioning therefore count for their
//! enrollment, have a common limit, and end after [`ENROLLED_TIME_MAX`]. The devices that a group has created leave room
//! for other clients, too.

mod acceptance;
mod connection_memory;
mod expired;
mod ledger;
mod login;
mod memory;
mod probes;
mod sharing;

use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use ironhub_domain::device::GroupTag;
use ironhub_domain::ids::IdentityId;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, Sleep, sleep};

use crate::background::Ticket;
use crate::budget::ANONYMOUS_BYTES;
use acceptance::Acceptance;
use connection_memory::ConnectionMemory;
use ledger::Ledger;

pub use connection_memory::Held;
pub(super) use expired::Expired;
pub(super) use ledger::Refused;
pub use ledger::Source;
pub use login::Login;
pub use memory::ClientMemory;
pub use probes::ProbeLane;
pub use sharing::BulkTransfer;

/// Most pending connections, even if the open-file limit permits more. Each may need some tens of kilobytes.
const PENDING_MAX: usize = 16 * 1024;
/// Pending connections that are possible with any memory limit.
const PENDING_MIN: usize = 64;
/// Pending connections younger than this are not closed to make room. A login takes a few round trips.
const LOGIN_TIME_FAIR: Duration = Duration::from_secs(2);
/// The protocols have their own login deadlines, after which the client gets a readable answer. This deadline is later
/// by this time.
const LOGIN_TIME_EXTRA: Duration = Duration::from_secs(2);
/// HTTP requests that one connection may send before one of them is authenticated.
const ANONYMOUS_REQUESTS_MAX: u32 = 100;
/// Lifetime of a connection for provisioning. A throttled device can wait for its retry, which takes up to 5 minutes.
const ENROLLED_TIME_MAX: Duration = Duration::from_secs(600);
/// Connections of the admin listener that are not probes. Scrapers need a few.
const ADMIN_CONNECTIONS_MAX: usize = 64;
/// See [`Limits::protected_time`], for the admin listener.
const ADMIN_TIME_FAIR: Duration = Duration::from_millis(500);

/// Limits on the number of connections. Each is at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// All connections.
    pub connections: usize,
    /// Pending connections.
    pub pending: usize,
    /// Pending connections from one IPv4 address or one IPv6 network of 64 bits.
    pub pending_per_address: usize,
    /// Connections of one device and its modules.
    pub per_device: usize,
    /// Connections of one shared access policy.
    pub per_policy: usize,
    /// Time from accept to login; `None` for listeners without login.
    pub login_time: Option<Duration>,
    /// Pending connections younger than this are not closed to make room for others of the same address.
    pub protected_time: Duration,
}

impl Limits {
    /// Limits of the listeners for devices and services. At most half of all connections may be pending, at most a
    /// quarter may be pending from one address, and at most a quarter may belong to one device.
    pub fn new(
        connections: usize,
        pending_per_address: usize,
        per_device: usize,
        login_time: Duration,
    ) -> Self {
        let half = (connections / 2).max(1);
        let pending = half.min(PENDING_MAX);
        Self {
            connections: connections.max(1),
            pending,
            pending_per_address: pending_per_address.clamp(1, pending.div_ceil(2)),
            per_device: per_device.clamp(1, (connections / 4).max(1)),
            per_policy: half,
            login_time: Some(login_time),
            protected_time: LOGIN_TIME_FAIR,
        }
    }

    /// Lowers the limits of pending connections, so that together they use at most a quarter of this memory (in bytes).
    pub fn within_memory(self, bytes: u64) -> Self {
        let places = usize::try_from(bytes / 4).unwrap_or(usize::MAX) / ANONYMOUS_BYTES;
        let pending = self.pending.min(places.max(PENDING_MIN));
        let pending_per_address = self.pending_per_address.min(pending.div_ceil(2));
        Self { pending, pending_per_address, ..self }
    }

    /// Limits of the admin listener for all requests except probes. It has no login. Half of its places remain for other
    /// addresses, and a scraper has the time for its response.
    pub fn admin() -> Self {
        let all = ADMIN_CONNECTIONS_MAX;
        Self {
            connections: all,
            pending: all,
            pending_per_address: all / 2,
            per_device: all,
            per_policy: all,
            login_time: None,
            protected_time: ADMIN_TIME_FAIR,
        }
    }
}

/// The identity that a client has proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Identity<'a> {
    /// A device or one of its modules. They share a limit, because a device can create modules.
    Device(&'a str),
    /// A shared access policy.
    Policy(&'a str),
    /// The devices of an enrollment group, or of all individual enrollments, while they register.
    Enrollment(&'a str),
}

impl<'a> From<&'a IdentityId> for Identity<'a> {
    fn from(identity: &'a IdentityId) -> Self {
        Self::Device(identity.device.as_str())
    }
}

/// Admits connections to the listeners that share it.
#[derive(Debug)]
pub struct Gate {
    login_time: Option<Duration>,
    ledger: Mutex<Ledger>,
    hasher: RandomState,
    closed: watch::Sender<bool>,
    acceptance: Acceptance,
    memory: Arc<ClientMemory>,
}

impl Gate {
    /// A gate without connections.
    pub fn new(limits: Limits) -> Arc<Self> {
        Self::within(limits, Arc::default())
    }

    /// A gate that counts the memory of its clients, and refuses new connections while the node has no memory for them.
    pub fn within(limits: Limits, memory: Arc<ClientMemory>) -> Arc<Self> {
        let gate = Arc::new(Self {
            login_time: limits.login_time,
            ledger: Mutex::new(Ledger::new(limits)),
            hasher: RandomState::new(),
            closed: watch::Sender::new(false),
            acceptance: Acceptance::default(),
            memory,
        });
        gate.memory.gate.get_or_init(|| Arc::downgrade(&gate));
        gate
    }

    /// Refuses all connections from now on, and ends the accept loops.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    /// Waits for [`Gate::close`].
    pub(super) async fn wait_for_close(&self) {
        // The sender exists as long as the gate.
        let _ = self.closed.subscribe().wait_for(|closed| *closed).await;
    }

    /// The last two bits are the kind of the identity. They are never 0, so that no identity is [`PENDING`].
    fn hash(&self, identity: Identity<'_>) -> u64 {
        let kind = match identity {
            Identity::Enrollment(_) => 1,
            Identity::Device(_) => 2,
            Identity::Policy(_) => 3,
        };
        self.hasher.hash_one(identity) & !3 | kind
    }

    /// Number of connections that exist now.
    pub fn open(&self) -> usize {
        self.ledger.lock().open()
    }

    /// Admits a connection from `address`, or from a load balancer that has yet to name the address (`None`).
    pub(super) fn admit(self: &Arc<Self>, address: Option<IpAddr>) -> Result<Slot, Refused> {
        if *self.closed.borrow() {
            return Err(Refused::Stopping);
        }
        if self.memory.is_exhausted() {
            return Err(Refused::Memory);
        }
        let source = address.map(Source::of);
        let (number, closing) = self.ledger.lock().admit(source, Instant::now())?;
        let admitted = Instant::now();
        let deadline = self.login_time.map(|time| Box::pin(sleep(time + LOGIN_TIME_EXTRA)));
        let entry = Entry {
            gate: self.clone(),
            number,
            source: AtomicU64::new(self.hasher.hash_one(source)),
            identity: AtomicU64::new(PENDING),
            group: Mutex::default(),
            requests: AtomicU32::new(0),
            bulk_transfers: AtomicU8::new(0),
            is_surplus: AtomicBool::new(false),
            login_ms: AtomicU32::new(0),
            observation: self.acceptance.observation(),
            memory: ConnectionMemory::default(),
        };
        let pending = Pending { admitted, deadline, closing, received: 0 };
        Ok(Slot {
            entry: Arc::new(entry),
            pending: Some(Box::new(pending)),
            closing: None,
            lifetime: None,
            ticket: None,
        })
    }
}

/// Replaces the hash of an identity before login.
const PENDING: u64 = 0;

/// Whether this is the hash of a policy.
fn is_policy(identity: u64) -> bool {
    identity & 3 == 3
}

/// Whether this is the hash of an enrollment.
fn is_enrollment(identity: u64) -> bool {
    identity & 3 == 1
}

/// Whether a connection that counts for `current` may log in as `new`. A device can register and then send messages on one
/// HTTP connection.
fn may_replace(current: u64, new: Identity<'_>) -> bool {
    current == PENDING || is_enrollment(current) && !matches!(new, Identity::Enrollment(_))
}

/// The gate's state of one connection.
#[derive(Debug)]
struct Entry {
    gate: Arc<Gate>,
    number: u64,
    /// Hash of the client's address.
    source: AtomicU64,
    /// Hash of the identity that logged in, or [`PENDING`]. Changes only while the ledger is locked.
    identity: AtomicU64,
    /// Changes with the identity.
    group: Mutex<Option<GroupTag>>,
    requests: AtomicU32,
    /// See [`Login::begin_bulk_transfer`]. A connection has only a few requests at a time.
    bulk_transfers: AtomicU8,
    /// At login, the identity had more than half of its permitted connections.
    is_surplus: AtomicBool,
    /// See [`Login::allow`]. In milliseconds.
    login_ms: AtomicU32,
    /// See [`Acceptance`].
    observation: u64,
    memory: ConnectionMemory,
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.memory.is_reported() {
            self.gate.memory.remove(self.identity.load(Ordering::Relaxed), self);
        }
    }
}

/// A connection's slot at its gate, which is released on drop.
#[derive(Debug)]
pub(super) struct Slot {
    entry: Arc<Entry>,
    /// Freed at login, because most connections are idle for a long time afterwards.
    pending: Option<Box<Pending>>,
    /// Time limit for closing the connection.
    closing: Option<Pin<Box<Sleep>>>,
    /// The end of a connection for provisioning.
    lifetime: Option<Pin<Box<Sleep>>>,
    /// Created with the first bulk transfer.
    ticket: Option<Ticket>,
}

#[derive(Debug)]
struct Pending {
    admitted: Instant,
    deadline: Option<Pin<Box<Sleep>>>,
    /// Receives a value if the connection must close to make room. Closed without a value at login.
    closing: oneshot::Receiver<()>,
    /// Bytes that the client has sent.
    received: usize,
}

impl Slot {
    /// The handle by which the protocols report a login.
    pub(super) fn login(&self) -> Login {
        Login(Some(self.entry.clone()))
    }

    /// Ready when the connection must close because its client has not logged in, or uses too much memory.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<Expired> {
        let Some(pending) = &mut self.pending else { return self.poll_logged_in(cx) };
        if let Poll::Ready(displaced) = Pin::new(&mut pending.closing).poll(cx) {
            self.pending = None;
            return match displaced {
                Ok(()) => Poll::Ready(Expired::Displaced),
                Err(_) => self.poll_logged_in(cx),
            };
        }
        let Some(deadline) = &mut pending.deadline else { return Poll::Pending };
        while deadline.as_mut().poll(cx).is_ready() {
            let login_ms = self.entry.login_ms.load(Ordering::Relaxed).into();
            let until = pending.admitted + Duration::from_millis(login_ms) + LOGIN_TIME_EXTRA;
            if until <= deadline.deadline() {
                return Poll::Ready(Expired::Deadline);
            }
            deadline.as_mut().reset(until);
        }
        Poll::Pending
    }

    fn poll_logged_in(&mut self, cx: &mut Context<'_>) -> Poll<Expired> {
        if is_enrollment(self.entry.identity.load(Ordering::Relaxed)) {
            let lifetime = self.lifetime.get_or_insert_with(|| Box::pin(sleep(ENROLLED_TIME_MAX)));
            if lifetime.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Expired::Deadline);
            }
        }
        self.poll_memory(cx)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut ledger = self.entry.gate.ledger.lock();
        ledger.change_group(&self.entry, None);
        match self.entry.identity.load(Ordering::Relaxed) {
            PENDING => ledger.close_pending(self.entry.number),
            identity => ledger.close(identity),
        }
    }
}

#[cfg(test)]
mod tests;
