//! Adds entries to the list of changes. Services can change thousands of devices in a second, so equal changes of one second share an entry.

use std::time::Duration;

use ironhub_api::replies::changes::HubChange;
use parking_lot::Mutex;

use super::Router;
use crate::clock;

const COLLECT_TIME: Duration = Duration::from_secs(1);

/// An entry has this many ids, and counts the others.
const IDS_MAX: usize = 100;

/// Its sentence names this many.
const NAMED_MAX: usize = 3;

/// While more entries are open, each request waits for its own.
const OPEN_MAX: usize = 256;

/// The entries that still collect ids.
pub(super) type OpenChanges = Mutex<Vec<OpenChange>>;

pub(super) struct OpenChange {
    pattern: HubChange,
    ids: Vec<String>,
    count: usize,
}

impl OpenChange {
    fn add(&mut self, ids: &[String]) {
        self.ids.extend_from_slice(&ids[..ids.len().min(IDS_MAX - self.ids.len())]);
        self.count += ids.len();
    }

    fn finish(self) -> HubChange {
        let mut names = self.ids[..self.ids.len().min(NAMED_MAX)].join(", ");
        if self.count > NAMED_MAX {
            names += &format!(" and {} more", self.count - NAMED_MAX);
        }
        HubChange {
            summary: self.pattern.summary.replacen("{}", &names, 1),
            ids: self.ids.join(","),
            ..self.pattern
        }
    }
}

impl Router {
    /// `pattern` has neither a time nor ids, and `{}` in its summary stands for the ids. A change that `may_wait` is stored later.
    pub(crate) async fn record_change(&self, pattern: HubChange, ids: &[String], may_wait: bool) {
        if may_wait && self.collect_change(&pattern, ids) {
            return;
        }
        let mut change = OpenChange { pattern, ids: Vec::new(), count: 0 };
        change.add(ids);
        self.leader.record_change(HubChange { time: clock::now(), ..change.finish() }).await;
    }

    /// Returns false if too many entries are open.
    fn collect_change(&self, pattern: &HubChange, ids: &[String]) -> bool {
        let mut open = self.open_changes.lock();
        let at = open.iter().position(|change| change.pattern == *pattern).unwrap_or(open.len());
        if at == OPEN_MAX {
            return false;
        }
        if at == open.len() {
            open.push(OpenChange { pattern: pattern.clone(), ids: Vec::new(), count: 0 });
            let (router, pattern, time) = (self.clone(), pattern.clone(), clock::now());
            tokio::spawn(async move {
                tokio::time::sleep(COLLECT_TIME).await;
                let change = router
                    .open_changes
                    .lock()
                    .extract_if(.., |change| change.pattern == pattern)
                    .next();
                if let Some(change) = change {
                    router.leader.record_change(HubChange { time, ..change.finish() }).await;
                }
            });
        }
        open[at].add(ids);
        true
    }
}
