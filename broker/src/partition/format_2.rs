//! Converts the backups of the data format 2, which development builds before version 0.1.0 wrote. All other records and the
//! events of that format are valid in version 0.1.
//!
//! That format has no running time: its queues have deadlines on the wall clock. The running time of the restored hub therefore begins
//! at the wall clock of the backup, so that locks and the keys of due queues keep their values.

use std::collections::BTreeMap;

use bytes::Bytes;
use ironhub_api::records::Record;
use ironhub_api::wire;
use ironhub_cluster::storage::StorageError;
use ironhub_domain::c2d::Queue;
use ironhub_domain::clock_history::TimeSource;
use ironhub_domain::document::{Document, DocumentKind};
use ironhub_domain::provisioning::Registration;
use ironhub_domain::time::RunningMs;
use serde::Deserialize;
use serde_json::json;

use super::keys::{self, KeyRange};
use super::record_source::{damage_error, decode};

/// The run of the hub to which all earlier runs are joined.
const RUN: u32 = 1;

/// Converts the history of the clock of a backup that was made at the time `created`.
pub(crate) fn convert_clock(text: &str, created: u64) -> serde_json::Result<String> {
    #[derive(Deserialize)]
    struct History {
        running: u64,
        spans: Vec<(u64, i64, Option<u64>)>,
    }
    let History { running, spans } = serde_json::from_str(text)?;
    let shift = created.wrapping_sub(running).cast_signed();
    let spans = spans.into_iter().map(|(from, offset, _)| {
        let from = from.saturating_add_signed(shift);
        (RUN, from, offset.saturating_sub(shift), TimeSource::Clock as u8)
    });
    Ok(json!([created, Vec::from_iter(spans), null]).to_string())
}

/// Converts the records of one backup.
#[derive(Default)]
pub(crate) struct RecordConverter {
    /// The registrations of each enrollment group so far, by the key of their counter.
    group_sizes: BTreeMap<Vec<u8>, u64>,
}

impl RecordConverter {
    /// Changes the rows in place. Appends counters, which replace those of earlier calls.
    pub(crate) fn convert(&mut self, rows: &mut Vec<(Bytes, Bytes)>) -> Result<(), StorageError> {
        let mut counters = BTreeMap::new();
        for (key, value) in rows.iter_mut() {
            let Some(partition) = keys::partition_of(key) else { continue };
            let is_in = |(from, to): KeyRange| from[..] <= key[..] && key[..] < to[..];
            if is_in(keys::c2d::queues(partition)) {
                let mut queue: Queue = decode(&*value)?;
                for entry in &mut queue.entries {
                    (entry.deadline, entry.run) = (RunningMs(entry.expires.0), RUN);
                }
                *value = queue.encode().into();
            } else if is_in(keys::documents(partition, DocumentKind::Registration)) {
                let mut document: Document = decode(&*value)?;
                let registration: Registration = wire::decode(document.body.clone())
                    .map_err(|error| damage_error("registration", error.why()))?;
                document.label = registration.enrollment.share().into();
                if !document.label.is_empty() {
                    let kind = DocumentKind::Registration;
                    let counter = keys::document_count(partition, kind, &document.label).bytes;
                    let size = self.group_sizes.entry(counter.clone()).or_default();
                    *size += 1;
                    counters.insert(counter, *size);
                }
                *value = document.encode().into();
            }
        }
        rows.extend(counters.into_iter().map(|(key, size)| (key.into(), size.encode().into())));
        Ok(())
    }
}
