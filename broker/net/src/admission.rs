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

mod expired;
mod ledger;
mod memory;
mod probes;

use std::collections::{BTreeMap, HashSet};
use std::future::{Future, poll_fn};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ironhub_domain::HubError;
use ironhub_domain::device::GroupTag;
use ironhub_domain::ids::IdentityId;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep};

use crate::background::{Ticket, note_device_turn};
use crate::budget::ANONYMOUS_BYTES;
use crate::metrics::connections;
use crate::turns::{self, Group, Kind};
use ledger::Ledger;
use memory::STEP_BYTES;

pub(super) use expired::Expired;
pub(super) use ledger::Refused;
pub use ledger::Source;
pub use memory::ClientMemory;
pub use probes::ProbeLane;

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
/// This many files of the console count as one request. A browser that does not trust the certificate loads them all for each page.
const FILES_PER_REQUEST: u32 = 10;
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
    /// An account for free topics. It has the limits of a policy, because it can have many clients, but the time of a device.
    Account(&'a str),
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

    /// The last three bits are the kind of the identity. They are never 0, so that no identity is [`PENDING`].
    fn hash(&self, identity: Identity<'_>) -> u64 {
        let kind = match identity {
            Identity::Enrollment(_) => 1,
            Identity::Device(_) => 2,
            Identity::Policy(_) => 3,
            Identity::Account(_) => 7,
        };
        self.hasher.hash_one(identity) & !7 | kind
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
/// Most addresses whose refusals are remembered.
const ADDRESSES_MAX: usize = 1000;
/// Time in which a protocol can tell its client why the connection closes. A stream of an adapter checks every second.
const CLOSE_TIME: Duration = Duration::from_secs(2);
/// Bytes that a client may send before its login. The streams of an adapter can have 2 MB on their way.
const ANONYMOUS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Whether this is the hash of a policy or an account, which have the same limits.
fn is_policy(identity: u64) -> bool {
    identity & 3 == 3
}

fn is_account(identity: u64) -> bool {
    identity & 7 == 7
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

/// Reports a connection's login to its gate. Cheap to clone; without a gate, as in tests, it accepts everything.
#[derive(Clone, Debug, Default)]
pub struct Login(Option<Arc<Entry>>);

/// The handle by which the protocols tell the gate who their client is.
impl Login {
    /// Counts the connection for `identity` from now on. Only the first login of a connection has an effect, unless it
    /// is that of an enrollment.
    ///
    /// Errors: `Busy` if the identity has reached its limit, or if this connection is being closed.
    pub fn complete(&self, identity: Identity<'_>) -> Result<(), HubError> {
        self.complete_in(identity, None)
    }

    /// Like [`Login::complete`], and also counts the connection for an enrollment group, which has a limit, too.
    pub fn complete_in(
        &self,
        identity: Identity<'_>,
        group: Option<GroupTag>,
    ) -> Result<(), HubError> {
        let Some(entry) = &self.0 else { return Ok(()) };
        self.note_acceptance(identity);
        if !may_replace(entry.identity.load(Ordering::Relaxed), identity) {
            return Ok(());
        }
        let hash = entry.gate.hash(identity);
        let mut ledger = entry.gate.ledger.lock();
        // HTTP/2 requests of one connection may log in at the same time.
        let former = entry.identity.load(Ordering::Relaxed);
        if !may_replace(former, identity) {
            return Ok(());
        }
        let has_room = group.is_none_or(|group| ledger.has_room(group, entry.gate.memory.is_low()));
        if !has_room || !ledger.log_in(entry.number, former, hash) {
            // A device that registers continues with the limits of a pending connection.
            if !is_enrollment(hash) {
                connections::count_refusal("identity");
            }
            return Err(HubError::Busy);
        }
        ledger.change_group(entry, group);
        entry.is_surplus.store(ledger.is_crowded(hash), Ordering::Relaxed);
        entry.identity.store(hash, Ordering::Relaxed);
        drop(ledger);
        crate::turns::note_login(self.source());
        if entry.memory.reported.swap(0, Ordering::Relaxed) != 0 {
            entry.gate.memory.remove(former, entry);
        }
        // Requests that logged in at the same time may wait for a long time.
        entry.report(entry.memory.bytes.load(Ordering::Relaxed));
        Ok(())
    }

    /// Whether a device or a service has logged in. Only their work may continue after the connection has ended.
    pub fn is_complete(&self) -> bool {
        let identity = self.0.as_ref().map(|entry| entry.identity.load(Ordering::Relaxed));
        identity.is_none_or(|identity| identity != PENDING && !is_enrollment(identity))
    }

    /// Sets the time from accept to login, for protocols that allow more time than the gate.
    pub fn allow(&self, time: Duration) {
        if let Some(entry) = &self.0 {
            let ms = u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
            entry.login_ms.store(ms, Ordering::Relaxed);
        }
    }

    /// Whether HTTP should close the connection after its response. The Java SDK opens a connection for each request
    /// and does not close it, so idle connections would soon reach the limit of a device.
    pub fn is_surplus(&self) -> bool {
        self.0.as_ref().is_some_and(|entry| entry.is_surplus.load(Ordering::Relaxed))
    }

    /// Counts an HTTP request. Closes the connection if it sent too many requests before its login.
    pub fn request(&self) {
        self.count_request(FILES_PER_REQUEST);
    }

    /// Like [`Self::request`], for a file of the console.
    pub fn request_file(&self) {
        self.count_request(1);
    }

    fn count_request(&self, weight: u32) {
        let Some(entry) = &self.0 else { return };
        if entry.identity.load(Ordering::Relaxed) == PENDING
            && entry.requests.fetch_add(weight, Ordering::Relaxed)
                >= ANONYMOUS_REQUESTS_MAX * FILES_PER_REQUEST
        {
            entry.gate.ledger.lock().displace(entry.number);
        }
    }

    /// Sets the address that a load balancer named for this connection.
    pub(crate) fn set_address(&self, address: IpAddr) -> Result<(), Refused> {
        let Some(entry) = &self.0 else { return Ok(()) };
        let source = Source::of(address);
        entry.source.store(entry.gate.hasher.hash_one(Some(source)), Ordering::Relaxed);
        entry.gate.ledger.lock().set_source(entry.number, source, Instant::now())
    }
}

/// Filled only between the switch to a new authority and the end of the old one.
#[derive(Debug, Default)]
struct Acceptance {
    /// The number of the current observation: odd while it lasts, and even between two of them. Connections that are
    /// admitted meanwhile have verified the certificate, because TLS sessions end when it changes.
    observation: AtomicU64,
    /// Hashes of devices.
    devices: Mutex<HashSet<u64>>,
    /// Refused handshakes by address.
    refusals: Mutex<BTreeMap<IpAddr, u64>>,
}

/// Which devices accept the server certificate of the hub's new certificate authority, as far as the hub can know it.
impl Acceptance {
    fn observation(&self) -> u64 {
        self.observation.load(Ordering::Relaxed)
    }
}

fn is_observed(observation: u64) -> bool {
    !observation.is_multiple_of(2)
}

impl Gate {
    /// Begins to observe which devices accept the current certificate, or ends it.
    pub fn observe_certificate(&self, begin: bool) {
        let Acceptance { observation, devices, refusals } = &self.acceptance;
        let is_active = is_observed(observation.load(Ordering::Relaxed));
        // Numbers are not used again, so that earlier connections do not count.
        observation.fetch_add(if is_active == begin { 2 } else { 1 }, Ordering::Relaxed);
        devices.lock().clear();
        refusals.lock().clear();
    }

    /// Whether this device has logged in since the observation began.
    pub fn has_accepted_certificate(&self, device: &str) -> bool {
        self.acceptance.devices.lock().contains(&self.hash(Identity::Device(device)))
    }

    /// Addresses whose clients refused the certificate since the observation began, with the number of attempts.
    pub fn certificate_refusals(&self) -> BTreeMap<IpAddr, u64> {
        self.acceptance.refusals.lock().clone()
    }
}

impl Login {
    fn observed_entry(&self) -> Option<&Entry> {
        self.0.as_deref().filter(|entry| is_observed(entry.observation))
    }

    /// Registers a login on a connection whose client has accepted the certificate.
    fn note_acceptance(&self, identity: Identity<'_>) {
        let Some(entry) = self.observed_entry() else { return };
        let acceptance = &entry.gate.acceptance;
        if matches!(identity, Identity::Device(_)) && entry.observation == acceptance.observation()
        {
            acceptance.devices.lock().insert(entry.gate.hash(identity));
        }
    }

    /// Registers a client that refused the certificate.
    pub(crate) fn note_refusal(&self, address: IpAddr) {
        let Some(entry) = self.observed_entry() else { return };
        let mut refusals = entry.gate.acceptance.refusals.lock();
        if refusals.len() < ADDRESSES_MAX || refusals.contains_key(&address) {
            *refusals.entry(address).or_default() += 1;
        }
    }
}

/// The count of a connection.
#[derive(Debug, Default)]
struct ConnectionMemory {
    bytes: AtomicUsize,
    /// The count that [`ClientMemory`] has. Changes only while that is locked.
    reported: AtomicUsize,
    must_close: AtomicBool,
    /// Wakes the task of the connection, which never changes.
    task: OnceLock<Waker>,
}

/// The memory of one connection, as its protocol reports it.
impl ConnectionMemory {
    fn is_reported(&self) -> bool {
        self.reported.load(Ordering::Relaxed) != 0
    }

    fn must_close(&self) -> bool {
        self.must_close.load(Ordering::Relaxed)
    }

    fn close(&self) {
        self.must_close.store(true, Ordering::Relaxed);
        if let Some(task) = self.task.get() {
            task.wake_by_ref();
        }
    }
}

impl Entry {
    /// Reports the count if it has changed by a step.
    fn report(self: &Arc<Self>, bytes: usize) {
        let reported = self.memory.reported.load(Ordering::Relaxed);
        if bytes < reported.saturating_add(STEP_BYTES) && bytes >= reported / 2 {
            return;
        }
        let identity = self.identity.load(Ordering::Relaxed);
        // Before the login, a connection has a small limit of its own.
        if identity != PENDING {
            self.gate.memory.update(identity, self);
        }
    }
}

impl Login {
    /// Sets the memory that the connection uses, in bytes. For protocols that know the sum.
    pub fn set_memory(&self, bytes: usize) {
        let Some(entry) = &self.0 else { return };
        entry.memory.bytes.store(bytes, Ordering::Relaxed);
        entry.report(bytes);
    }

    /// Counts memory until the result is dropped. For protocols with several requests at a time.
    pub fn hold(&self, bytes: usize) -> Held {
        let mut held = Held { login: self.clone(), bytes: 0 };
        held.add(bytes);
        held
    }

    /// The bytes that the connections of this identity may still use together. 0 while the node is near its memory limit.
    pub fn memory_room(&self) -> usize {
        let Some(entry) = &self.0 else { return usize::MAX };
        entry.gate.memory.room_of(entry.identity.load(Ordering::Relaxed))
    }

    /// Whether the connection must close because its identity uses too much memory. The task of the connection is woken
    /// when this changes.
    pub fn must_close(&self) -> bool {
        self.0.as_ref().is_some_and(|entry| entry.memory.must_close())
    }

    /// Waits until [`Login::must_close`]. Only for the task of the connection.
    pub async fn closing(&self) {
        poll_fn(|_| if self.must_close() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

/// Counted memory of a connection.
#[derive(Debug)]
pub struct Held {
    login: Login,
    bytes: usize,
}

impl Held {
    /// The counted memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts more memory.
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if let Some(entry) = &self.login.0 {
            entry.report(entry.memory.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes);
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if let Some(entry) = &self.login.0 {
            let before = entry.memory.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
            entry.report(before - self.bytes);
        }
    }
}

impl Slot {
    /// Ready when the connection must close because of its memory, and its protocol has not closed it in time.
    fn poll_memory(&mut self, cx: &mut Context<'_>) -> Poll<Expired> {
        let memory = &self.entry.memory;
        memory.task.get_or_init(|| cx.waker().clone());
        if !memory.must_close() {
            return Poll::Pending;
        }
        let closing = self.closing.get_or_insert_with(|| {
            // The protocol may have looked before the change.
            cx.waker().wake_by_ref();
            Box::pin(sleep(CLOSE_TIME))
        });
        closing.as_mut().poll(cx).map(|()| Expired::Memory)
    }
}

/// Which connections share the time of a thread ([`turns`]).
impl Entry {
    /// The connections of an identity belong together, and those of an address without a login.
    fn group(&self) -> Group {
        match self.identity.load(Ordering::Relaxed) {
            PENDING => Group { hash: self.source.load(Ordering::Relaxed), kind: Kind::Stranger },
            // The last bits are flags.
            identity if is_account(identity) => Group { hash: identity >> 3, kind: Kind::Account },
            identity if is_policy(identity) => Group { hash: identity >> 3, kind: Kind::Policy },
            identity => Group { hash: identity >> 3, kind: Kind::Device },
        }
    }
}

impl Slot {
    /// Lets the session of this connection work, if it has time left.
    pub(crate) fn poll_turn<T>(
        &mut self,
        context: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.entry.bulk_transfers.load(Ordering::Relaxed) > 0 {
            return self.ticket.get_or_insert_default().poll(context, work);
        }
        let group = self.entry.group();
        if self.pending.is_none() && group.kind != Kind::Policy {
            note_device_turn();
            turns::note_client_turn(group.hash);
        }
        let result = turns::poll(group, context, work);
        if let Some(pending) = &mut self.pending
            && self.entry.identity.load(Ordering::Relaxed) == PENDING
        {
            pending.received += turns::received_bytes();
            if pending.received > ANONYMOUS_BYTES_MAX {
                self.entry.gate.ledger.lock().displace(self.entry.number);
            }
        }
        result
    }
}

/// Keeps a connection in the [background](crate::background) until it is dropped.
pub struct BulkTransfer(Arc<Entry>);

impl Drop for BulkTransfer {
    fn drop(&mut self) {
        self.0.bulk_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Login {
    /// A hash of the client's address, or of its IPv6 network.
    pub(crate) fn source(&self) -> u64 {
        self.0.as_ref().map_or(0, |entry| entry.source.load(Ordering::Relaxed))
    }

    /// Moves this connection to the background, for example while it sends a large file.
    pub fn begin_bulk_transfer(&self) -> Option<BulkTransfer> {
        let entry = self.0.clone()?;
        entry.bulk_transfers.fetch_add(1, Ordering::Relaxed);
        Some(BulkTransfer(entry))
    }

    /// Starts a further task of this connection, which runs in the time of its identity.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        match self.0 {
            Some(_) => actix_rt::spawn(self.clone().share_time(Box::pin(task))),
            // Only the connections of a gate run on a worker thread.
            None => tokio::spawn(task),
        }
    }

    /// Runs a further task of this connection in the time of its identity.
    pub async fn share_time<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|context| match &self.0 {
            Some(entry) => {
                turns::poll(entry.group(), context, |context| task.as_mut().poll(context))
            }
            None => task.as_mut().poll(context),
        })
        .await
    }
}
