//! Finds the segment files of each event log again, after damage has destroyed the only index of them.
//!
//! The counters of a log say where its last row ends, and each row says where the one before it ends. So the files of a log form a
//! chain, which is followed from its end.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use ironhub_cluster::log::Disk;
use ironhub_cluster::storage::{SegmentOptions, StateStore, StorageError, UnindexedFiles};
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::EventLog;
use ironhub_domain::time::UnixMs;

use super::backup::read_event_logs;
use super::keys;
use super::row::{RowBatches, RowHeader};

/// A sequence number and an offset.
type Position = (u64, u64);

/// The rows of a file up to one with which a log can end.
#[derive(Clone, Copy)]
struct FilePart {
    file: u64,
    start: Position,
    end: Position,
    /// The first sequence number, the time and a hash of the last row.
    last_row: (u64, UnixMs, u64),
}

/// Rebuilds the index of a partition that has events but no index. Returns whether it did. Events without a file become a
/// [hole](super::hole).
pub(crate) fn rebuild(
    records: &dyn StateStore,
    disk: &dyn Disk,
    options: SegmentOptions,
    partition: PartitionId,
) -> Result<bool, StorageError> {
    let Some(mut files) = UnindexedFiles::of(records, partition.group())? else { return Ok(false) };
    let mut logs = read_event_logs(records, partition)?;
    logs.retain(|_, log| !log.is_empty());
    if logs.is_empty() {
        return Ok(false);
    }
    tracing::warn!(%partition, "rebuilding the index of the segment files");
    let mut whole = BTreeMap::<u64, FilePart>::new();
    // The newest file of a log can have later rows, which the log will apply again.
    let mut parts = Vec::new();
    files.read(disk, options, &mut |file, number, value| {
        let Some(mut part) = describe_row(file, number, value) else { return };
        part.start = whole.get(&file).map_or(part.start, |earlier| earlier.start);
        whole.insert(file, part);
        if logs.values().any(|log| part.end == (log.next_sequence, log.next_offset)) {
            parts.push(part);
        }
    })?;
    parts.extend(whole.into_values());
    for (stream, log) in logs {
        let (chain, start) = follow_chain(&log, &parts);
        let key = keys::event_row(partition, stream, start.saturating_sub(1));
        let extents = chain
            .iter()
            .rev()
            .map(|part| (part.file, part.start.0.max(log.first_sequence)..part.last_row.0 + 1));
        files.add_stream(&key[..key.len() - size_of::<u64>()], extents);
        if start > log.first_sequence {
            files.report_missing(key);
        }
    }
    files.finish().map(|()| true)
}

fn describe_row(file: u64, number: u64, value: &[u8]) -> Option<FilePart> {
    let row = RowHeader::read(number, value).ok()?;
    let last = RowBatches::new(&row, value).last()?.ok()?;
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    Some(FilePart {
        file,
        start: (number, row.first_offset),
        end: (row.end(), last.first_offset + last.payload.len() as u64),
        last_row: (number, row.last_enqueued, hasher.finish()),
    })
}

/// The files of a log, the newest first, and the sequence number with which they begin.
fn follow_chain(log: &EventLog, parts: &[FilePart]) -> (Vec<FilePart>, u64) {
    let mut chain = Vec::new();
    let mut end = (log.next_sequence, log.next_offset);
    while end.0 > log.first_sequence {
        let gap = log.gaps.iter().find(|gap| gap.end_sequence == end.0);
        end = gap.map_or(end, |gap| (gap.start_sequence, gap.start_offset));
        let fitting = parts.iter().filter(|part| {
            part.end == end && (!chain.is_empty() || part.last_row.1 == log.last_enqueued)
        });
        // Logs that get the same events have equal files. If they differ, a guess could give an endpoint the events of another one.
        let longest = fitting.clone().min_by_key(|part| part.start);
        let Some(&part) =
            longest.filter(|one| fitting.clone().all(|other| other.last_row == one.last_row))
        else {
            break;
        };
        chain.push(part);
        end = part.start;
    }
    (chain, end.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_ends_where_no_file_or_different_ones_fit() {
        let part = |file, from: u64, to: u64, hash| FilePart {
            file,
            start: (from, from * 10),
            end: (to, to * 10),
            last_row: (to - 1, UnixMs(to), hash),
        };
        let log = EventLog {
            next_sequence: 9,
            next_offset: 90,
            last_enqueued: UnixMs(9),
            ..EventLog::default()
        };
        let [old, new] = [part(1, 0, 4, 0), part(2, 4, 9, 0)];
        for (parts, files, start) in [
            (vec![old, new, part(3, 0, 7, 0)], vec![2, 1], 0),
            (vec![old, new, part(3, 2, 4, 0)], vec![2, 1], 0),
            (vec![old, new, part(3, 0, 4, 1)], vec![2], 4),
            (vec![new], vec![2], 4),
            (vec![old], vec![], 9),
        ] {
            let (chain, found) = follow_chain(&log, &parts);
            assert_eq!((Vec::from_iter(chain.iter().map(|part| part.file)), found), (files, start));
        }
    }
}
