//! How the hub's clock ran. Stored data must not expire because a clock is wrong, at the start or later.
//!
//! The hub cannot always know the time, but it knows for how long it has run. Therefore:
//!
//! 1. Only the running time deletes data: see [`RunningMs`] and [`ClockHistory::cautious_now`].
//! 2. The clock only holds back messages that may have expired while the hub was stopped: see
//!    [`ClockHistory::may_have_expired`] and [`ClockHistory::check_expiry`].

use serde_json::{Value, json};

use crate::c2d::Entry;
use crate::time::{HubTime, RunningMs, UnixMs};

/// Maximum number of stored spans. Of older ones, only the lowest offset remains.
const SPANS_MAX: usize = 100;
/// Time in which a machine that starts gets the time from its network, if it ever does.
const BOOT_MS: u64 = 10 * 60_000;
/// Stops and jumps of the clock up to this time are no reason for an alert, and delay no job.
const SHORT_MS: u64 = 10 * 60_000;
/// Time after a start in which the operator is asked to check the clock.
const ALERT_MS: u64 = 3_600_000;
/// A clock has returned to an earlier reading if it misses that reading by at most its jump divided by this number.
const RETURN_PRECISION: u64 = 100;
/// No version of the hub is older than 1 January 2026. An earlier time is the default of a machine without a battery.
pub const EARLIEST: UnixMs = UnixMs(1_767_225_600_000);

/// The readings of the hub's clock, in relation to the hub's running time. Stored in the system partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockHistory {
    /// For how long the hub has run, in milliseconds.
    running: u64,
    /// Oldest first. Empty before the first start.
    spans: Vec<Span>,
    /// The lowest offset of the spans that were removed.
    oldest_offset: Option<i64>,
}

/// A time in which the hub ran, and its clock did not jump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Span {
    /// See [`HubTime::run`].
    run: u32,
    /// The running time at its start.
    from: u64,
    /// The clock minus the running time. With right clocks, it is the start of the hub plus all its stops.
    offset: i64,
    source: TimeSource,
}

/// The origin of a clock's time, from the least to the most reliable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeSource {
    /// The machine has no time yet, so the clock continues where it stopped.
    LastStop = 0,
    /// A clock that may be wrong.
    #[default]
    Clock = 1,
    /// A time server has set the clock.
    TimeServer = 2,
}

/// Whether a message of a free topic has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    Valid,
    /// It may have expired during a stop, and a time server will probably tell soon.
    Pending,
    /// It has expired during a stop, unless the clock is wrong.
    Unconfirmed,
    Expired,
}

/// Changes whenever the hub judges its stops differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockVersion {
    span: Span,
    is_starting: bool,
}

/// The clock of the machine on which the hub starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MachineClock {
    pub time: UnixMs,
    /// A time server has set it.
    pub is_synchronized: bool,
    /// For how long the machine has run, in milliseconds, if its clock stands still while it is off.
    pub uptime_without_battery: Option<u64>,
}

impl MachineClock {
    /// Whether the machine has just started, and may show the time at which it stopped.
    pub fn is_unset(&self) -> bool {
        !self.is_synchronized && self.uptime_without_battery.is_some_and(|up| up < BOOT_MS)
    }
}

impl ClockHistory {
    /// The form in which the history is stored.
    pub fn to_json(&self) -> Value {
        let spans =
            self.spans.iter().map(|span| (span.run, span.from, span.offset, span.source as u8));
        json!([self.running, spans.collect::<Vec<_>>(), self.oldest_offset])
    }

    /// Reads the result of [`to_json`](Self::to_json).
    pub fn from_json(stored: Value) -> serde_json::Result<Self> {
        let (running, spans, oldest_offset): (_, Vec<_>, _) = serde_json::from_value(stored)?;
        let spans = spans.into_iter().map(|(run, from, offset, source)| {
            let source = match source {
                0u8 => TimeSource::LastStop,
                2 => TimeSource::TimeServer,
                _ => TimeSource::Clock,
            };
            Span { run, from, offset, source }
        });
        Ok(Self { running, spans: spans.collect(), oldest_offset })
    }

    /// Begins a new run. Afterwards, [`now`](Self::now) is the time from which the hub's clock continues.
    pub fn start(&mut self, machine: MachineClock) {
        /// Time in which a machine that starts restores its clock from a file.
        const RESTORE_MS: u64 = 60_000;
        let before = self.now().clock;
        let uptime = machine.uptime_without_battery.unwrap_or(0);
        let booted = UnixMs(machine.time.0.saturating_sub(uptime) + RESTORE_MS);
        let ran_since_boot = (booted..=machine.time).contains(&before);
        let (time, source) = if machine.time < EARLIEST && EARLIEST <= before {
            (before, TimeSource::LastStop)
        } else if machine.is_synchronized {
            (machine.time, TimeSource::TimeServer)
        } else if machine.is_unset() && !ran_since_boot {
            (machine.time, TimeSource::LastStop)
        } else {
            (machine.time, TimeSource::Clock)
        };
        self.push(self.latest().run + 1, time, source);
    }

    /// Notes that the hub has run for this time since the last call.
    pub fn advance(&mut self, milliseconds: u64) {
        self.running = self.running.saturating_add(milliseconds);
    }

    /// Notes that the clock was corrected and shows `time`.
    pub fn correct(&mut self, time: UnixMs, source: TimeSource) {
        self.push(self.latest().run, time, source);
    }

    /// Notes that a clock from this source shows the same time as the hub's.
    pub fn confirm(&mut self, source: TimeSource) {
        if let Some(span) = self.spans.last_mut() {
            span.source = span.source.max(source);
        }
    }

    /// The origin of the current time.
    pub fn source(&self) -> TimeSource {
        self.latest().source
    }

    /// The current time.
    pub fn now(&self) -> HubTime {
        let Span { run, offset, .. } = self.latest();
        HubTime { clock: self.at_offset(offset), running: RunningMs(self.running), run }
    }

    /// Whether the hub has not started and the clock has not changed between the two.
    pub fn has_same_spans(&self, other: &Self) -> bool {
        self.spans == other.spans
    }

    /// The time that decides between two clocks that differ: after a start, the one that continues the last run.
    pub fn expected_now(&self) -> UnixMs {
        let last_run = self.spans[..self.current_run()].last();
        let span = last_run.filter(|_| self.run_ms() < BOOT_MS).copied();
        self.at_offset(span.unwrap_or(self.latest()).offset)
    }

    /// The time for deleting data after `age` milliseconds. Data that was stored at least `age` before this time is as old as
    /// that, even if the clock was wrong. The time in which the hub was stopped does not count.
    pub fn cautious_now(&self, age: u64) -> UnixMs {
        let first =
            self.spans.iter().rposition(|span| span.from.saturating_add(age) <= self.running);
        let offsets = self.spans[first.unwrap_or(0)..].iter().map(|span| span.offset);
        let removed = self.oldest_offset.filter(|_| first.is_none());
        self.at_offset(offsets.chain(removed).min().unwrap_or(0))
    }

    /// The time for starting jobs. It follows a long jump forward only after ten minutes, because the clock may be wrong.
    pub fn steady_now(&self) -> UnixMs {
        let now = self.now().clock;
        let cautious = self.cautious_now(BOOT_MS);
        if now.0 - cautious.0 > SHORT_MS { cautious } else { now }
    }

    /// Whether a message must not be delivered, although the running time has not reached its deadline. A correction of the
    /// clock can release it again.
    pub fn may_have_expired(&self, entry: &Entry) -> bool {
        let is_overdue = entry.has_absolute_expiry
            && self.source() == TimeSource::TimeServer
            && entry.expires <= self.now().clock;
        let stopped = self.stopped_since(entry.run);
        is_overdue || stopped.is_none_or(|ms| entry.deadline.0 <= self.running.saturating_add(ms))
    }

    /// The milliseconds until a message of a free topic expires, whose deadline was set in `run`. The known stops since then count,
    /// and the running time that crashes have lost.
    pub fn time_left(&self, deadline: RunningMs, run: u32) -> u64 {
        let stopped = self.stopped_since(run).unwrap_or(0);
        deadline.0.saturating_sub(self.running.saturating_add(stopped))
    }

    /// Judges a message of a free topic, whose deadline was set in `run`.
    pub fn check_expiry(&self, deadline: RunningMs, run: u32) -> Expiry {
        let was_synchronized =
            self.spans.iter().any(|span| (span.run, span.source) == (run, TimeSource::TimeServer));
        match self.stopped_since(run) {
            _ if deadline.0 <= self.running => Expiry::Expired,
            None => Expiry::Pending,
            Some(_) if self.time_left(deadline, run) > 0 => Expiry::Valid,
            Some(_) if !was_synchronized => Expiry::Unconfirmed,
            Some(_) if self.source() == TimeSource::TimeServer => Expiry::Expired,
            Some(stopped) if stopped > SHORT_MS && self.run_ms() < BOOT_MS => Expiry::Pending,
            Some(_) => Expiry::Unconfirmed,
        }
    }

    /// While it stays the same, a message that [`Self::check_expiry`] has not found valid stays so.
    pub fn version(&self) -> ClockVersion {
        ClockVersion { span: self.latest(), is_starting: self.run_ms() < BOOT_MS }
    }

    /// Whether the operator should check the clock: the hub has just started after a stop that seems long, or is unknown.
    pub fn is_doubtful(&self) -> bool {
        let run = self.latest().run;
        run > 1
            && self.run_ms() < ALERT_MS
            && self.source() != TimeSource::TimeServer
            && self.stopped_since(run - 1).is_none_or(|stopped| stopped > SHORT_MS)
    }

    /// For how many milliseconds the hub was stopped since a run; `None` while the machine waits for the time.
    ///
    /// The clock may have shown several times until then, and several in this run. In this run, the best fit from the most reliable
    /// source counts. Before it, the last reading counts that is not in the future, unless the clock has returned to an earlier one.
    /// A time server outdates all earlier readings.
    fn stopped_since(&self, run: u32) -> Option<u64> {
        if run >= self.latest().run {
            return Some(0);
        }
        let current = &self.spans[self.current_run()..];
        let best = current.iter().map(|span| span.source).max()?;
        if best == TimeSource::LastStop && self.run_ms() < BOOT_MS {
            return None;
        }
        let earlier = &self.spans[..self.spans.partition_point(|span| span.run <= run).max(1)];
        let confirmed = earlier.iter().rposition(|span| span.source == TimeSource::TimeServer);
        let earlier = &earlier[confirmed.unwrap_or(0)..];
        let stop_after = |before: &Span| {
            let readings = current.iter().filter(|span| span.source == best);
            readings.map(|now| now.offset.saturating_sub(before.offset)).min_by_key(distance)
        };
        let shortest = earlier.iter().filter_map(stop_after).min_by_key(distance)?;
        let last_run = earlier.chunk_by(|one, next| one.run == next.run).next_back()?;
        let by_last_reading = last_run
            .iter()
            .rev()
            .filter(|span| span.source != TimeSource::LastStop)
            .find_map(|span| u64::try_from(stop_after(span)?).ok())
            .filter(|stopped| distance(&shortest) > stopped / RETURN_PRECISION);
        Some(by_last_reading.unwrap_or(u64::try_from(shortest).unwrap_or(0)))
    }

    fn latest(&self) -> Span {
        self.spans.last().copied().unwrap_or_default()
    }

    /// The index of the first span of this run.
    fn current_run(&self) -> usize {
        let run = self.latest().run;
        self.spans.partition_point(|span| span.run < run)
    }

    /// The running time since the last start.
    fn run_ms(&self) -> u64 {
        self.spans.get(self.current_run()).map_or(0, |span| self.running.saturating_sub(span.from))
    }

    fn at_offset(&self, offset: i64) -> UnixMs {
        UnixMs(self.running.saturating_add_signed(offset))
    }

    fn push(&mut self, run: u32, time: UnixMs, source: TimeSource) {
        let offset = time.0.cast_signed().saturating_sub(self.running.cast_signed());
        self.spans.push(Span { run, from: self.running, offset, source });
        if self.spans.len() > SPANS_MAX {
            let removed = self.spans.remove(0).offset;
            self.oldest_offset = Some(self.oldest_offset.map_or(removed, |old| old.min(removed)));
        }
    }
}

fn distance(difference: &i64) -> u64 {
    difference.unsigned_abs()
}

#[cfg(test)]
mod tests;
