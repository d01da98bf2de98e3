//! Adds entries to the list of changes. Services can change thousands of devices in a second, so equal changes of one second share an entry.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ironhub_api::replies::changes::HubChange;
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;
use parking_lot::Mutex;

use super::Router;
use crate::clock;
use crate::leader::ChangeEntry;

const COLLECT_TIME: Duration = Duration::from_secs(1);

/// An entry has up to this many ids. Further ones begin the next entry.
const IDS_MAX: usize = 100;

/// Its sentence names this many.
const NAMED_MAX: usize = 3;

/// While more entries are open, each request gets its own.
const OPEN_MAX: usize = 256;

/// The entries that still collect ids.
pub(super) type OpenChanges = Mutex<Vec<OpenChange>>;

pub(super) struct OpenChange {
    pattern: HubChange,
    ids: Vec<String>,
    time: UnixMs,
    opened: Instant,
    entry: ChangeEntry,
}

impl Router {
    /// Begins to store a change. The result resolves when all ids are in the list ([`ChangeEntry::wait`]), and can be dropped.
    /// `pattern` has neither a time nor ids, and `{}` in its summary stands for the ids.
    pub(crate) fn record_change(
        &self,
        pattern: &HubChange,
        ids: &[String],
        may_share: bool,
    ) -> impl Future<Output = ()> + use<> {
        let has_list = self.leader.cluster_version() >= ClusterVersion::V0_2;
        let parts = ids.chunks(IDS_MAX).filter(|_| has_list);
        let writes = Vec::from_iter(parts.map(|ids| self.add_ids(pattern, ids, may_share)));
        async { drop(join_all(writes).await) }
    }

    fn add_ids(
        &self,
        pattern: &HubChange,
        ids: &[String],
        may_share: bool,
    ) -> impl Future<Output = ()> + use<> {
        let mut open = self.open_changes.lock();
        open.retain(|change| change.opened.elapsed() < COLLECT_TIME && change.ids.len() < IDS_MAX);
        let shared = open.iter_mut().find(|change| {
            may_share && change.ids.len() + ids.len() <= IDS_MAX && change.pattern == *pattern
        });
        if let Some(change) = shared {
            change.ids.extend_from_slice(ids);
            change.entry.extend(fill_in(pattern, &change.ids, change.time));
            return change.entry.wait();
        }
        let time = clock::now();
        let entry = self.leader.open_change(fill_in(pattern, ids, time));
        let stored = entry.wait();
        if may_share && open.len() < OPEN_MAX {
            let (pattern, ids) = (pattern.clone(), ids.to_vec());
            open.push(OpenChange { pattern, ids, time, opened: Instant::now(), entry });
        }
        stored
    }
}

fn fill_in(pattern: &HubChange, ids: &[String], time: UnixMs) -> HubChange {
    let mut names = ids[..ids.len().min(NAMED_MAX)].join(", ");
    if ids.len() > NAMED_MAX {
        names += &format!(" and {} more", ids.len() - NAMED_MAX);
    }
    let summary = pattern.summary.replacen("{}", &names, 1);
    HubChange { time, summary, ids: ids.join(","), ..pattern.clone() }
}
