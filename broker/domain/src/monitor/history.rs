//! The figures of the last hour and of the last day.

use std::collections::BTreeMap;

use crate::time::UnixMs;

/// The names of the figures: connected devices; messages per second from devices, to destinations and to devices; problems
/// of clients per second; messages that wait for endpoints.
pub const FIGURES: [&str; 6] = ["connected", "received", "delivered", "sent", "refused", "waiting"];
/// Interval between two points of the last hour.
pub const STEP_MS: u64 = 10_000;

/// A value for each of [`FIGURES`].
pub type Figures = [f64; FIGURES.len()];

/// The length of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// In steps of 10 s.
    Hour,
    /// In steps of a minute.
    Day,
}

impl Span {
    /// The interval between two points.
    pub const fn step_seconds(self) -> u64 {
        match self {
            Self::Hour => STEP_MS / 1000,
            Self::Day => 60,
        }
    }

    /// The length.
    pub const fn seconds(self) -> u64 {
        match self {
            Self::Hour => 3600,
            Self::Day => 24 * 3600,
        }
    }
}

/// The figures over time. It needs about 0.2 MB.
#[derive(Default)]
pub struct History {
    /// For each span and each start of a step in seconds: the sums of the figures, and their number.
    steps: [BTreeMap<u64, (Figures, f64)>; 2],
}

impl History {
    /// Adds the figures of this moment, and forgets those that are too old.
    pub fn add(&mut self, now: UnixMs, figures: Figures) {
        for span in [Span::Hour, Span::Day] {
            let steps = &mut self.steps[span as usize];
            let start = now.0 / 1000 / span.step_seconds() * span.step_seconds();
            let (sums, count) = steps.entry(start).or_default();
            sums.iter_mut().zip(figures).for_each(|(sum, value)| *sum += value);
            *count += 1.0;
            steps.retain(|time, _| *time <= start && start - time < span.seconds());
        }
    }

    /// The start of each step in Unix seconds, with its means, rounded to two decimals. Steps without figures are missing.
    pub fn points(&self, span: Span) -> Vec<(u64, Figures)> {
        let steps = self.steps[span as usize].iter();
        steps
            .map(|(time, (sums, count))| {
                (*time, sums.map(|sum| (sum / count * 100.0).round() / 100.0))
            })
            .collect()
    }
}
