//! The device log: the recent connects, disconnects and refusals that a node has seen (docs/TROUBLESHOOTING.md).
//!
//! The log has three pools with separate limits, so that one kind of entry cannot push out another: problems of registered
//! devices, problems of all other clients, and routine connects and disconnects. Repeats are counted in one entry.

mod cause;
mod client;
mod diagnosis;
mod pool;
#[cfg(test)]
mod tests;
mod text;

use core::net::IpAddr;

use serde_json::{Value, json};

use crate::ids::{DeviceId, IdentityId};
use crate::time::UnixMs;
use pool::Pool;

pub use cause::Cause;
pub use client::{Client, Protocol};
pub use diagnosis::diagnose_login;

/// Maximum number of problems of all registered devices together. An entry needs up to 600 bytes.
const PROBLEMS_MAX: usize = 10_000;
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

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Connected,
    Disconnected,
    ConnectionRefused,
    /// The hub has not stored a message.
    MessageRefused,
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
            Self::MessageDelayed => "message_delayed",
            Self::RequestRefused => "request_refused",
        }
    }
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

    fn address(&self) -> Option<IpAddr> {
        self.client.map(|client| client.address.ip().to_canonical())
    }

    /// Ignores the port and the detail, which differ from attempt to attempt.
    fn repeats(&self, other: &Self) -> bool {
        (self.event, self.cause) == (other.event, other.cause)
            && self.identity == other.identity
            && self.address() == other.address()
            && self.client.map(|it| it.protocol) == other.client.map(|it| it.protocol)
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

impl Entry {
    /// The entry as the REST API returns it, without its node.
    pub fn to_json(&self) -> Value {
        let Report { event, cause, identity, client, .. } = &self.report;
        let module = identity.as_ref().and_then(|it| it.module.as_ref());
        json!({
            "time": self.last.iso8601(),
            "firstTime": self.first.iso8601(),
            "count": self.count,
            "event": event.label(),
            "cause": cause.label(),
            "problem": cause.is_problem(),
            "message": self.report.message(),
            "fix": cause.fix(),
            "deviceId": identity.as_ref().map(|it| it.device.as_str()),
            "moduleId": module.map(|it| it.as_str()),
            "address": self.report.address().map(|it| it.to_string()),
            "port": client.map(|it| it.address.port()),
            "protocol": client.map(|it| it.protocol.label()),
        })
    }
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
            Self::Device(device) => report.identity.as_ref().is_some_and(|it| it.device == *device),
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
    routine: Pool<DeviceId>,
    strangers: Pool<Option<IpAddr>>,
    device_warnings: WarningLimit,
    stranger_warnings: WarningLimit,
    sequence: u64,
}

impl Default for DeviceLog {
    fn default() -> Self {
        Self {
            problems: Pool::new(PROBLEMS_MAX, PER_DEVICE_MAX),
            routine: Pool::new(ROUTINE_MAX, PER_DEVICE_MAX),
            strangers: Pool::new(STRANGERS_MAX, PER_ADDRESS_MAX),
            device_warnings: WarningLimit::default(),
            stranger_warnings: WarningLimit::default(),
            sequence: 0,
        }
    }
}

impl DeviceLog {
    /// Adds a report. `is_registered` is whether the device that it names is in the registry.
    pub fn add(&mut self, report: Report, is_registered: bool, now: UnixMs) -> Option<Warning> {
        self.sequence += 1;
        let sequence = self.sequence;
        let entry = Entry { report, count: 1, first: now, last: now, sequence, warned: None };
        let identity = entry.report.identity.as_ref().filter(|_| is_registered);
        let Some(device) = identity.map(|identity| identity.device.clone()) else {
            let entry = self.strangers.add(entry.report.address(), entry)?;
            return self.stranger_warnings.admit(entry, now);
        };
        // A connect after a problem shows that the problem is solved, so it must stay as long as the problem.
        let is_routine = !entry.report.cause.is_problem() && !self.problems.contains(&device);
        let pool = if is_routine { &mut self.routine } else { &mut self.problems };
        self.device_warnings.admit(pool.add(device, entry)?, now)
    }

    /// Returns the newest `max` entries of a selection, oldest first.
    pub fn read(&self, selection: &Selection, max: usize) -> Vec<Entry> {
        let all = self.problems.iter().chain(self.routine.iter()).chain(self.strangers.iter());
        let mut entries: Vec<&Entry> = all.filter(|it| selection.contains(&it.report)).collect();
        entries.sort_unstable_by_key(|entry| entry.sequence);
        let skipped = entries.len().saturating_sub(max);
        entries.into_iter().skip(skipped).cloned().collect()
    }
}
