//! The device log: the recent connects, disconnects and refusals that a node has seen (docs/start/troubleshooting.md).
//!
//! The log has four pools with separate limits, so that one kind of entry cannot push out another: problems for each
//! [`Standing`], and routine connects and disconnects. Repeats are counted in one entry.

mod cause;
mod client;
mod diagnosis;
mod pool;
#[cfg(test)]
mod tests;
mod text;

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use crate::device::trouble::Trouble;
use crate::ids::{DeviceId, IdentityId};
use crate::time::UnixMs;
use pool::Pool;

pub use cause::Cause;
pub use client::{Client, Protocol};
pub use diagnosis::diagnose_login;
pub use text::may_be_secret;

/// Maximum number of problems of all devices that have logged in. An entry needs up to 600 bytes.
const PROBLEMS_MAX: usize = 5_000;
/// Maximum number of problems of clients that only claim to be a registered device.
const CLAIMS_MAX: usize = 5_000;
/// Maximum number of problems of clients that name no registered device.
const STRANGERS_MAX: usize = 2_000;
/// Maximum number of connects and disconnects of devices without problems. Small, because every hub reaches it.
const ROUTINE_MAX: usize = 2_000;
/// Maximum number of entries of a device and its modules in a pool.
const PER_DEVICE_MAX: usize = 20;
/// Maximum number of entries of an address. Many devices can share one address.
const PER_ADDRESS_MAX: usize = 200;
/// A repeated problem is reported again after this time, in milliseconds. It is also the period of [`WARNINGS_MAX`].
const WARNING_PERIOD_MS: u64 = 60_000;
/// Maximum number of warnings in a period, both for registered devices and for all other clients.
const WARNINGS_MAX: u32 = 20;

/// Maximum number of troubles between two reports, which is more than the logins that a node can refuse in this time.
const TROUBLES_MAX: usize = 100_000;

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Connected,
    Disconnected,
    ConnectionRefused,
    /// The hub has not stored a message.
    MessageRefused,
    /// A subscriber will not get a message.
    MessageDropped,
    /// The hub makes the device wait.
    MessageDelayed,
    /// The hub has refused something other than telemetry, such as a subscription or a twin update.
    RequestRefused,
}

impl Event {
    /// The stable name in the REST API.
    pub fn label(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Disconnected => "disconnected",
            Self::ConnectionRefused => "connection_refused",
            Self::MessageRefused => "message_refused",
            Self::MessageDropped => "message_dropped",
            Self::MessageDelayed => "message_delayed",
            Self::RequestRefused => "request_refused",
        }
    }
}

/// Whether the identity in a report is proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The client has proved it.
    LoggedIn,
    /// Its device is registered, but anybody who knows the id can cause such a report.
    Claimed,
    /// The report has no identity, or its device is not registered.
    Unknown,
}

/// Something that happened to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub event: Event,
    pub cause: Cause,
    /// The identity that the client has or claims.
    pub identity: Option<IdentityId>,
    pub client: Option<Client>,
    /// Free of secrets and control characters, and of limited length.
    detail: Box<str>,
}

impl Report {
    /// `detail` may contain text from the client.
    pub fn new(event: Event, cause: Cause, detail: &str) -> Self {
        Self { event, cause, identity: None, client: None, detail: text::sanitize(detail) }
    }

    pub fn with_identity(self, identity: impl Into<Option<IdentityId>>) -> Self {
        Self { identity: identity.into(), ..self }
    }

    pub fn with_client(self, client: impl Into<Option<Client>>) -> Self {
        Self { client: client.into(), ..self }
    }

    /// The cause in plain words, with the values that it concerns.
    pub fn message(&self) -> String {
        match &*self.detail {
            "" => self.cause.summary().to_owned(),
            detail => format!("{} ({detail})", self.cause.summary()),
        }
    }

    fn device(&self) -> Option<&DeviceId> {
        self.identity.as_ref().map(|identity| &identity.device)
    }

    /// The client's address without its port.
    pub fn address(&self) -> Option<IpAddr> {
        self.client.map(|client| client.address.ip().to_canonical())
    }

    /// Ignores the port and the detail, which differ from attempt to attempt, and the names of unknown modules.
    fn repeats(&self, other: &Self) -> bool {
        (self.event, self.cause) == (other.event, other.cause)
            && self.device() == other.device()
            && (self.identity == other.identity || self.cause == Cause::UnknownModule)
            && self.address() == other.address()
            && self.client.map(|client| client.protocol)
                == other.client.map(|client| client.protocol)
    }
}

/// The newest of equal reports, and their number.
#[derive(Clone, Debug)]
pub struct Entry {
    pub report: Report,
    pub count: u64,
    pub first: UnixMs,
    pub last: UnixMs,
    /// The order of the last reports of all entries.
    sequence: u64,
    /// When the hub last wrote a warning about this entry.
    warned: Option<UnixMs>,
}

/// Selects entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// The problems of all clients.
    Problems,
    /// The entries of a device and its modules, also if it is not registered.
    Device(DeviceId),
    Address(IpAddr),
    /// The problems of clients that named no device, such as failed TLS handshakes.
    Unidentified,
}

impl Selection {
    fn contains(&self, report: &Report) -> bool {
        match self {
            Self::Problems => report.cause.is_problem(),
            Self::Device(device) => report.device() == Some(device),
            Self::Address(address) => report.address() == Some(address.to_canonical()),
            Self::Unidentified => report.identity.is_none(),
        }
    }
}

/// A report that the hub must write to its own log.
#[derive(Clone, Debug)]
pub struct Warning {
    pub entry: Entry,
    /// Number of warnings that the rate limit has dropped since the previous one.
    pub suppressed: u64,
}

/// Limits the rate of warnings.
#[derive(Default)]
struct WarningLimit {
    since: UnixMs,
    written: u32,
    suppressed: u64,
}

impl WarningLimit {
    fn admit(&mut self, entry: &mut Entry, now: UnixMs) -> Option<Warning> {
        if !entry.report.cause.is_problem() || entry.warned.is_some_and(|at| is_recent(at, now)) {
            return None;
        }
        if !is_recent(self.since, now) {
            self.since = now;
            self.written = 0;
        }
        if self.written == WARNINGS_MAX {
            self.suppressed += 1;
            return None;
        }
        self.written += 1;
        entry.warned = Some(now);
        Some(Warning { entry: entry.clone(), suppressed: std::mem::take(&mut self.suppressed) })
    }
}

/// The clock can also be set back.
fn is_recent(time: UnixMs, now: UnixMs) -> bool {
    now.0.abs_diff(time.0) < WARNING_PERIOD_MS
}

/// The entries of a node.
pub struct DeviceLog {
    problems: Pool<DeviceId>,
    claims: Pool<DeviceId>,
    routine: Pool<DeviceId>,
    strangers: Pool<Option<IpAddr>>,
    device_warnings: WarningLimit,
    stranger_warnings: WarningLimit,
    sequence: u64,
    troubles: BTreeMap<IdentityId, Trouble>,
}

impl Default for DeviceLog {
    fn default() -> Self {
        Self {
            problems: Pool::new(PROBLEMS_MAX, PER_DEVICE_MAX),
            claims: Pool::new(CLAIMS_MAX, PER_DEVICE_MAX),
            routine: Pool::new(ROUTINE_MAX, PER_DEVICE_MAX),
            strangers: Pool::new(STRANGERS_MAX, PER_ADDRESS_MAX),
            device_warnings: WarningLimit::default(),
            stranger_warnings: WarningLimit::default(),
            sequence: 0,
            troubles: BTreeMap::new(),
        }
    }
}

impl DeviceLog {
    /// Adds a report. Returns the warning that is due for it.
    pub fn add(&mut self, report: Report, standing: Standing, now: UnixMs) -> Option<Warning> {
        self.sequence += 1;
        let sequence = self.sequence;
        let entry = Entry { report, count: 1, first: now, last: now, sequence, warned: None };
        let Some(device) = entry.report.device().filter(|_| standing != Standing::Unknown).cloned()
        else {
            let entry = self.strangers.add(entry.report.address(), entry)?;
            return self.stranger_warnings.admit(entry, now);
        };
        // A connect after a problem shows that the problem is solved, so it must stay as long as the problem.
        let pool = match (entry.report.cause.is_problem(), standing) {
            (true, Standing::LoggedIn) => &mut self.problems,
            (true, _) => &mut self.claims,
            (false, _) if self.problems.contains(&device) => &mut self.problems,
            (false, _) if self.claims.contains(&device) => &mut self.claims,
            (false, _) => &mut self.routine,
        };
        let entry = pool.add(device, entry)?;
        if self.troubles.len() < TROUBLES_MAX
            && let Some(trouble) = Trouble::of_entry(entry, standing)
        {
            self.troubles.extend(entry.report.identity.clone().map(|identity| (identity, trouble)));
        }
        self.device_warnings.admit(entry, now)
    }

    /// Returns the newest trouble of each identity since the last call.
    pub fn take_troubles(&mut self) -> BTreeMap<IdentityId, Trouble> {
        std::mem::take(&mut self.troubles)
    }

    /// The clients without a registered device that had a problem since this time: the label of the cause, and the id that the client
    /// has claimed, or else its address.
    pub fn list_strangers(&self, since: UnixMs) -> BTreeSet<(String, String)> {
        let entries = self
            .strangers
            .iter()
            .filter(|entry| entry.last >= since && entry.report.cause.is_problem());
        let named = entries.filter_map(|Entry { report, .. }| {
            let name = report
                .device()
                .map(ToString::to_string)
                .or_else(|| Some(report.address()?.to_string()))?;
            Some((report.cause.label().into(), name))
        });
        named.collect()
    }

    /// Returns the newest `max` entries of a selection, oldest first.
    pub fn read(&self, selection: &Selection, max: usize) -> Vec<Entry> {
        let pools = [&self.problems, &self.claims, &self.routine].into_iter();
        let mut entries: Vec<&Entry> = match selection {
            Selection::Device(device) => pools.flat_map(|pool| pool.get(device)).collect(),
            Selection::Unidentified => Vec::new(),
            Selection::Problems | Selection::Address(_) => pools.flat_map(Pool::iter).collect(),
        };
        entries.extend(self.strangers.iter());
        entries.retain(|entry| selection.contains(&entry.report));
        entries.sort_unstable_by_key(|entry| entry.sequence);
        let skipped = entries.len().saturating_sub(max);
        entries.into_iter().skip(skipped).cloned().collect()
    }
}
