//! How the hub's clock ran. Stored data must not expire because a clock is wrong, at the start or later.
//!
//! The hub cannot always know the time, but it knows for how long it has run. Two rules follow from that:
//!
//! 1. Data is deleted after an age only if the hub has run for this time since ([`ClockHistory::cautious_now`]).
//! 2. A cloud-to-device message has a time at which it expires. If the clock was corrected since the message arrived, its
//!    expiry moves by the same difference ([`ClockHistory::deadlines`]). While the hub does not know for how long it was
//!    stopped, it neither delivers nor deletes messages that may have expired in the meantime.

use serde_json::{Value, json};

use crate::limits::C2D_TTL_MS_MAX;
use crate::time::UnixMs;

/// Stops up to this time count as running time. Also the interval in which the time is surely stored.
const SHORT_STOP_MS: u64 = 10 * 60_000;
/// A clock is considered right after it ran for this time without a correction. Machines that get the time from a network
/// usually have it within minutes.
const CONFIRMED_AFTER_MS: u64 = 3_600_000;
/// Maximum number of stored spans. Older ones are forgotten.
const SPANS_MAX: usize = 256;
/// Time in which a machine that starts sets its clock.
const BOOT_MS: u64 = 60_000;
/// Difference between the clocks of two nodes that does not count.
const CLOCKS_DIFFER_MS: u64 = 5000;
/// No version of the hub is older than 1 January 2026. An earlier time is the default of a machine without a battery.
pub const EARLIEST: UnixMs = UnixMs(1_767_225_600_000);

/// The readings of the hub's clock, in relation to the hub's running time. Stored in the system partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockHistory {
    /// For how long the hub has run, in milliseconds, plus a constant.
    running: u64,
    /// Oldest first. Empty before the first start.
    spans: Vec<Span>,
    /// The last start, while it is unknown for how long the hub was stopped before.
    unconfirmed: Option<Start>,
}

/// A time in which the clock ran without a jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    /// The running time at its start.
    from: u64,
    /// The clock minus the running time.
    offset: i64,
    /// The span began because the clock was corrected: it had been wrong since this running time. `None` if the span began
    /// with a start of the hub.
    wrong_since: Option<u64>,
}

impl Span {
    fn from_json(span: &Value) -> Option<Self> {
        Some(Self {
            from: span[0].as_u64()?,
            offset: span[1].as_i64()?,
            wrong_since: span[2].as_u64(),
        })
    }
}

/// A start after a stop of unknown duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Start {
    /// The running time.
    at: u64,
    /// The offset before the stop.
    offset: i64,
    source: TimeSource,
}

/// The source of the machine's time when the hub started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimeSource {
    /// A clock, which may be wrong.
    Clock = 0,
    /// It has none yet, and shows a time long ago.
    None = 1,
    /// It has no battery clock, and continued at the time of its last stop, or some time before.
    LastStop = 2,
}

/// Facts about the time of the machine when the hub starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartFacts {
    /// The time of the newest stored event. Used if the hub has no history yet.
    pub newest_event: Option<UnixMs>,
    /// The machine has no battery clock, and does not have the time from a network yet.
    pub has_no_time: bool,
    /// For how long the machine has run, in milliseconds.
    pub machine_up: u64,
}

impl ClockHistory {
    /// The form in which the history is stored.
    pub fn to_json(&self) -> Value {
        let spans = self.spans.iter().map(|span| json!([span.from, span.offset, span.wrong_since]));
        let start =
            self.unconfirmed.map(|start| json!([start.at, start.offset, start.source as u8]));
        json!({ "running": self.running, "spans": spans.collect::<Value>(), "unconfirmed": start })
    }

    /// Reads a stored history. Returns an empty one if there is none.
    pub fn from_json(stored: &Value) -> Self {
        let start = &stored["unconfirmed"];
        let source = match start[2].as_u64() {
            Some(1) => TimeSource::None,
            Some(2) => TimeSource::LastStop,
            _ => TimeSource::Clock,
        };
        let start = start[0].as_u64().zip(start[1].as_i64());
        Self {
            running: stored["running"].as_u64().unwrap_or(0),
            spans: stored["spans"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Span::from_json)
                .collect(),
            unconfirmed: start.map(|(at, offset)| Start { at, offset, source }),
        }
    }

    /// Continues when the hub starts. `now` is the clock of the machine. Returns the time from which the hub's clock runs.
    pub fn start(&mut self, now: UnixMs, facts: StartFacts) -> UnixMs {
        let is_new = self.spans.is_empty() && facts.newest_event.is_none();
        if self.spans.is_empty() {
            // Before the first start, the times of the events are all that is known.
            self.running = facts.newest_event.unwrap_or(now).0;
            self.spans.push(Span { from: 0, offset: 0, wrong_since: None });
        }
        let before = self.now();
        let up_since = UnixMs(now.0.saturating_sub(facts.machine_up) + BOOT_MS);
        let ran_since_boot = up_since <= before && before.0 <= now.0 + CLOCKS_DIFFER_MS;
        let (now, source) = if now < EARLIEST && now < before {
            (before, TimeSource::None)
        } else if facts.has_no_time
            && facts.machine_up < SHORT_STOP_MS
            && !(is_new || ran_since_boot)
        {
            (now, TimeSource::LastStop)
        } else {
            (now, TimeSource::Clock)
        };
        let offset = self.expected_offset();
        let has_jumped = !self.adjust(now);
        if has_jumped && before < EARLIEST {
            // The clock was wrong until now.
            self.push(now, Some(0));
            self.unconfirmed = None;
        } else if has_jumped {
            self.push(now, None);
        }
        if before >= EARLIEST && (source != TimeSource::Clock || has_jumped && now > before) {
            self.unconfirmed = Some(Start { at: self.running, offset, source });
        }
        if source == TimeSource::Clock {
            self.note_plausible_time();
        }
        now
    }

    /// Notes that the machine shows a time that could be right.
    pub fn note_plausible_time(&mut self) {
        let stopped = self.expected_now().0.abs_diff(self.now().0);
        if let Some(start) = &mut self.unconfirmed
            && start.source == TimeSource::None
        {
            start.source = TimeSource::Clock;
        }
        // The clock continues the last run.
        self.unconfirmed
            .take_if(|start| start.source == TimeSource::Clock && stopped <= SHORT_STOP_MS);
    }

    /// Notes that the hub has run for this time since the last call.
    pub fn advance(&mut self, milliseconds: u64) {
        self.running = self.running.saturating_add(milliseconds);
        self.unconfirmed.take_if(|start| self.running - start.at >= CONFIRMED_AFTER_MS);
    }

    /// Notes that the clock was corrected and shows `now`.
    pub fn correct(&mut self, now: UnixMs) {
        if !self.adjust(now) {
            self.push(now, Some(self.unconfirmed.map_or(0, |start| start.at)));
        }
        if let Some(start) = &mut self.unconfirmed {
            start.source = TimeSource::Clock;
        }
        self.note_plausible_time();
    }

    /// Notes that the clock is right, according to a time server.
    pub fn confirm(&mut self) {
        self.unconfirmed = None;
    }

    /// The time for which the hub was stopped according to its clock, if this is not confirmed yet.
    pub fn unconfirmed_ms(&self) -> Option<u64> {
        self.unconfirmed.map(|_| self.now().0.saturating_sub(self.expected_now().0))
    }

    /// Whether the clock has not jumped between the two.
    pub fn has_same_jumps(&self, other: &Self) -> bool {
        self.spans == other.spans && self.unconfirmed == other.unconfirmed
    }

    /// Whether all messages expire exactly at their stored expiry time, because the clock was never corrected or in doubt.
    pub fn has_exact_deadlines(&self) -> bool {
        self.unconfirmed.is_none() && self.spans.iter().all(|span| span.wrong_since.is_none())
    }

    /// The time of the hub's clock.
    pub fn now(&self) -> UnixMs {
        self.at_offset(self.spans.last().map_or(0, |span| span.offset))
    }

    /// The time if the last stop was short. The same as [`now`](Self::now) once the clock is confirmed.
    pub fn expected_now(&self) -> UnixMs {
        self.at_offset(self.expected_offset())
    }

    /// The time for deleting data after `age` milliseconds. Data that was stored at least `age` before this time is as old as
    /// that, even if the clock was wrong. The time in which the hub was stopped does not count.
    pub fn cautious_now(&self, age: u64) -> UnixMs {
        let from = self.running.saturating_sub(age);
        let first = self.spans.iter().rposition(|span| span.from <= from).unwrap_or(0);
        let offsets = self.spans[first..].iter().map(|span| span.offset);
        self.at_offset(offsets.min().unwrap_or(0))
    }

    /// The earliest and the latest time at which a message expires, according to the present clock. In its queue it has the
    /// times `enqueued` and `expires` of the former clock. `absolute` is the expiry that the sender determined.
    pub fn deadlines(
        &self,
        enqueued: UnixMs,
        expires: UnixMs,
        absolute: impl FnOnce() -> Option<UnixMs>,
    ) -> (UnixMs, UnixMs) {
        let (stored, index) = self.stored_at(enqueued, expires.0.saturating_sub(enqueued.0));
        let corrections = self.spans[index..].windows(2).filter_map(|pair| {
            let is_affected = pair[1].wrong_since.is_some_and(|since| since < stored);
            is_affected.then(|| pair[1].offset - pair[0].offset)
        });
        // A message that arrived while the clock was ahead expires late rather than early.
        let delay = corrections.sum::<i64>().max(0);
        let mut latest = UnixMs(expires.0.saturating_add_signed(delay));
        let mut earliest = latest;
        if delay > 0
            && let Some(absolute) = absolute()
        {
            // The sender's time counts, unless the clock was set wrong just now.
            let corrected = self.spans.last().map_or(0, |span| self.running - span.from);
            let is_certain = corrected >= CONFIRMED_AFTER_MS;
            (earliest, latest) =
                (absolute, if is_certain { absolute } else { latest.max(absolute) });
        }
        if let Some(start) = self.unconfirmed.filter(|start| stored <= start.at) {
            let stopped = self.now().0.saturating_sub(self.expected_now().0);
            latest.0 = latest.0.saturating_add(stopped);
            if start.source != TimeSource::Clock {
                earliest = UnixMs(0);
            }
        }
        (earliest, latest)
    }

    /// The running time at which the clock last showed this time, and the index of its span.
    fn stored_at(&self, time: UnixMs, lifetime: u64) -> (u64, usize) {
        let places = self.spans.iter().enumerate().rev().map(|(index, span)| {
            let next = self.spans.get(index + 1);
            let end = next.map_or(self.running, |next| next.from);
            let running = time.0.saturating_add_signed(-span.offset);
            let stored = running.clamp(span.from, end);
            // A queue stays in the time of a wrong clock until it is empty. A new message gets this time if its right expiry
            // would be too far away, so such a clock continues until now.
            let behind = self.now().0.saturating_sub(self.at_offset(span.offset).0);
            let continues = next.is_some_and(|next| next.wrong_since.is_some())
                && lifetime.saturating_add(behind) > C2D_TTL_MS_MAX;
            let continued = if continues { self.running.saturating_sub(end) } else { 0 };
            // Other nodes learn of a correction a moment later.
            let tolerance = if running > end { continued + CLOCKS_DIFFER_MS } else { 0 };
            (running.abs_diff(stored).saturating_sub(tolerance), (stored, index))
        });
        // The hub may have run for some minutes after it stored the end of a span.
        places.min_by_key(|(distance, _)| *distance).map_or((0, 0), |(_, place)| place)
    }

    fn at_offset(&self, offset: i64) -> UnixMs {
        UnixMs(self.running.saturating_add_signed(offset))
    }

    fn expected_offset(&self) -> i64 {
        let last = self.spans.last().map_or(0, |span| span.offset);
        self.unconfirmed.map_or(last, |start| start.offset)
    }

    /// Absorbs a small difference without a new span. A step forward counts as running time. Returns false if the
    /// difference is too large.
    fn adjust(&mut self, now: UnixMs) -> bool {
        let before = self.now();
        let is_small = before.0.abs_diff(now.0) <= SHORT_STOP_MS;
        if is_small && now >= before {
            self.running += now.0 - before.0;
        } else if is_small && let Some(span) = self.spans.last_mut() {
            span.offset -= (before.0 - now.0).cast_signed();
        }
        is_small
    }

    fn push(&mut self, now: UnixMs, wrong_since: Option<u64>) {
        let offset = now.0.cast_signed().saturating_sub(self.running.cast_signed());
        self.spans.push(Span { from: self.running, offset, wrong_since });
        if self.spans.len() > SPANS_MAX {
            self.spans.remove(0);
            self.spans[0].from = 0;
        }
    }
}

#[cfg(test)]
mod tests;
