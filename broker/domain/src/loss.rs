//! Data that the hub had acknowledged and no longer has. Each loss is a problem until the operator dismisses it
//! (docs/operations/losses.md).

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::monitor::Problem;
use crate::time::UnixMs;

/// Time for which a dismissed loss stays stored, so that a repeated report does not bring it back.
const DISMISSED_MS: u64 = 30 * 86_400_000;

/// The kind of data that was lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LossKind {
    /// Acknowledged writes are missing on all replicas.
    #[default]
    Writes,
    /// Events were deleted before a reader had them.
    Events,
}

impl LossKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Writes, Self::Events];

    /// The name in JSON and in the labels of metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Writes => "writes",
            Self::Events => "events",
        }
    }

    /// The name of its problem in the status.
    pub fn problem_name(self) -> &'static str {
        match self {
            Self::Writes => "WritesLost",
            Self::Events => "EventsLost",
        }
    }
}

/// Reports lost items. A report can be repeated, because each number of a source counts once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LossReport {
    /// With `subject`, it selects the loss.
    pub kind: LossKind,
    /// The affected reader, partition or node.
    pub subject: String,
    /// The origin of `numbers`, such as a partition. Its reports must arrive in ascending order.
    pub source: String,
    /// The numbers of the lost items. If they are unknown, a range of one that starts at the time of the loss.
    pub numbers: Range<u64>,
    /// One sentence. `{}` stands for the number of items since the last dismissal.
    pub summary: String,
    /// The next step for the operator.
    pub advice: String,
}

impl LossReport {
    /// The id of its loss. It is safe in a path and in a shell, although clients choose some subjects.
    pub fn id(&self) -> String {
        hex::encode(&Sha256::digest(format!("{}/{}", self.kind.label(), self.subject))[..6])
    }
}

/// A loss, as `GET /losses` lists it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "as in `LossReport`")]
pub struct Loss {
    pub id: String,
    pub kind: LossKind,
    pub subject: String,
    /// The items since the last dismissal.
    pub count: u64,
    pub summary: String,
    pub advice: String,
    /// The first report since the last dismissal.
    pub since: UnixMs,
    /// The last report or dismissal.
    pub last: UnixMs,
}

impl Loss {
    /// Its entry in the status.
    pub fn problem(&self) -> Problem {
        let advice = format!("{} Then run `ironhub loss dismiss {}`.", self.advice, self.id);
        let name = self.kind.problem_name();
        Problem {
            loss_id: Some(self.id.clone()),
            ..Problem::new(name, &self.subject, &self.summary, advice.trim(), self.since)
        }
    }
}

/// The document of a loss.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredLoss {
    loss: Loss,
    /// For each source, the end of the numbers that were counted.
    ends: BTreeMap<String, u64>,
}

impl StoredLoss {
    /// Adds a report. Returns `None` if it has no new number.
    pub fn with_report(mut self, report: &LossReport, now: UnixMs) -> Option<Self> {
        let end = self.ends.entry(report.source.clone()).or_default();
        let added = report.numbers.end.saturating_sub(report.numbers.start.max(*end));
        if added == 0 {
            return None;
        }
        *end = report.numbers.end;
        let count = self.loss.count.saturating_add(added);
        // Clients choose some names that follow in the sentence.
        let summary = report.summary.replacen("{}", &count.to_string(), 1);
        self.loss = Loss {
            id: report.id(),
            kind: report.kind,
            subject: report.subject.clone(),
            count,
            summary,
            advice: report.advice.clone(),
            since: self.open().map_or(now, |loss| loss.since),
            last: now,
        };
        Some(self)
    }

    /// Ends the problem. Further items begin a new one.
    pub fn dismissed(self, now: UnixMs) -> Self {
        Self { loss: Loss { count: 0, last: now, ..self.loss }, ..self }
    }

    /// The loss, unless it is dismissed.
    pub fn open(&self) -> Option<&Loss> {
        (self.loss.count > 0).then_some(&self.loss)
    }

    /// Whether the document can be deleted.
    pub fn is_obsolete(&self, now: UnixMs) -> bool {
        self.open().is_none() && now.0.saturating_sub(self.loss.last.0) > DISMISSED_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(source: &str, numbers: Range<u64>) -> LossReport {
        let summary = "{} events".into();
        LossReport { source: source.into(), numbers, summary, ..LossReport::default() }
    }

    #[test]
    fn each_number_of_a_source_counts_once() {
        let mut stored = StoredLoss::default();
        for (source, numbers, count) in
            [("0", 5..10, 5), ("0", 5..10, 5), ("0", 5..12, 7), ("1", 5..6, 8), ("0", 20..21, 9)]
        {
            let next = stored.clone().with_report(&report(source, numbers), UnixMs(count));
            stored = next.unwrap_or(stored);
            let loss = stored.open().unwrap();
            assert_eq!((loss.summary.clone(), loss.since), (format!("{count} events"), UnixMs(5)));
        }
    }

    #[test]
    fn only_new_numbers_bring_a_dismissed_loss_back() {
        let stored = StoredLoss::default().with_report(&report("0", 0..9), UnixMs(1)).unwrap();
        assert!(!stored.is_obsolete(UnixMs(u64::MAX)));
        let stored = stored.dismissed(UnixMs(2));
        assert_eq!(stored.open(), None);
        assert!(!stored.is_obsolete(UnixMs(3)) && stored.is_obsolete(UnixMs(3 + DISMISSED_MS)));
        assert_eq!(stored.clone().with_report(&report("0", 0..9), UnixMs(3)), None);
        let again = stored.with_report(&report("0", 0..11), UnixMs(4)).unwrap();
        assert_eq!(again.open().map(|loss| (loss.count, loss.since)), Some((2, UnixMs(4))));
    }
}
