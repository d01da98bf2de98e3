//! Metrics in the text format of Prometheus, and their changes.

use std::collections::BTreeMap;

use crate::time::UnixMs;

/// The values of all metrics at one moment.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    pub(super) time: UnixMs,
    /// By name. Each value has its labels as text.
    series: BTreeMap<String, Vec<(String, f64)>>,
}

impl Samples {
    /// Reads the hub's own metrics. Skips the buckets of histograms, and lines that it does not understand.
    pub fn parse(text: &str, time: UnixMs) -> Self {
        let mut series: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((key, value)) = line.rsplit_once(' ') else { continue };
            let (name, labels) = key.split_once('{').unwrap_or((key, ""));
            if let Ok(value) = value.parse::<f64>()
                && !name.ends_with("_bucket")
            {
                series.entry(name.to_owned()).or_default().push((labels.to_owned(), value));
            }
        }
        Self { time, series }
    }

    /// The sum over all labels. A missing metric counts as 0.
    pub(super) fn sum(&self, name: &str) -> f64 {
        self.series.get(name).into_iter().flatten().fold(0.0, |sum, (_, value)| sum + value)
    }

    /// The sums for each value of a label.
    pub(super) fn sums_by(&self, name: &str, label: &str) -> BTreeMap<&str, f64> {
        let mut sums = BTreeMap::new();
        for (labels, value) in self.series.get(name).into_iter().flatten() {
            let mut pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
            let text = pairs.find(|(key, _)| *key == label).map_or("", |(_, text)| text);
            *sums.entry(text.trim_matches(['"', '}'])).or_default() += value;
        }
        sums
    }
}

/// The metrics at the start and the end of a short time.
pub(super) struct Window<'a> {
    pub(super) before: &'a Samples,
    pub(super) now: &'a Samples,
}

impl Window<'_> {
    pub(super) fn seconds(&self) -> f64 {
        (self.now.time.0.saturating_sub(self.before.time.0) as f64 / 1000.0).max(1.0)
    }

    pub(super) fn increase(&self, counter: &str) -> f64 {
        (self.now.sum(counter) - self.before.sum(counter)).max(0.0)
    }

    /// The increase per second.
    pub(super) fn rate(&self, counter: &str) -> f64 {
        self.increase(counter) / self.seconds()
    }

    /// The increases for each value of a label, without those that have none.
    pub(super) fn increases_by(&self, counter: &str, label: &str) -> BTreeMap<&str, f64> {
        let before = self.before.sums_by(counter, label);
        let mut sums = self.now.sums_by(counter, label);
        sums.retain(|text, sum| {
            *sum -= before.get(text).unwrap_or(&0.0);
            *sum > 0.0
        });
        sums
    }

    /// The mean time of a synced write, if there was one.
    pub(super) fn write_seconds(&self) -> Option<f64> {
        let writes = self.increase("ironhub_raft_write_seconds_count");
        (writes > 0.0).then(|| self.increase("ironhub_raft_write_seconds_sum") / writes)
    }
}
