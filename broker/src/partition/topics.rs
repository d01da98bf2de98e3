//! The records of free topics: the effect of each [`TopicCommand`], and the reads.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use ironhub_api::commands::TopicCommand;
use ironhub_api::records::Record;
use ironhub_cluster::storage::{StateStore, StateTx, StorageError};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::{Outcome, RestoreTime};
use ironhub_domain::topics::{
    Retained, RetainedPage, RetainedQuery, RetainedSummary, RetainedUsage, RouteChange, RouteKey,
    RouteTable, Serial, TopicMessage, TopicRow, name,
};

use super::keys::kind::TOPIC_ROUTE_STATE;
use super::keys::{all_of, topics as keys};
use super::record_source::{RecordSource, damage_error, decode};
use super::records::SYSTEM;

/// The size at which a read returns.
const READ_BYTES: usize = 512 << 10;
/// The time after which a read begins no further query. Deleted keys slow down a scan without adding to its size.
const READ_TIME: Duration = Duration::from_millis(10);
/// The size that counts for each row in addition to its own.
const ROW_BYTES: usize = 128;
/// A retained message that does not match counts with this part of its size.
const SKIPPED_PART: usize = 8;

/// A change of the routes, and their version after it.
pub(crate) type RouteUpdate = (u64, RouteChange);

pub(super) fn apply(
    command: TopicCommand,
    partition: PartitionId,
    updates: &mut Vec<RouteUpdate>,
    tx: &mut StateTx<'_>,
) -> Result<Outcome, StorageError> {
    match command {
        TopicCommand::Write { rows, bodies } => {
            rows.into_iter().for_each(|(serial, row)| {
                set(keys::row(partition, serial).bytes, row.map(Vec::from), tx)
            });
            bodies.into_iter().for_each(|(serial, body)| {
                set(keys::body(partition, serial).bytes, body.map(Vec::from), tx)
            });
        }
        TopicCommand::ChangeRoutes(change) => return change_routes(change, updates, tx),
        TopicCommand::Retain { source, messages } => {
            let key = keys::retained_position(source);
            let position = tx.read(&key)?.unwrap_or_default();
            tx.put(
                key.bytes,
                messages.last().map_or(position, |(last, _)| position.max(*last)).encode(),
            );
            let new = messages.iter().filter(|(serial, _)| *serial > position);
            let new = new.map(|(_, retained)| {
                (
                    retained.message.topic.as_str(),
                    Some(retained).filter(|it| !it.message.payload.is_empty()),
                )
            });
            replace_retained(new.collect(), |_| true, tx)?;
        }
        TopicCommand::DeleteRetained { topics, expired_at } => {
            let topics = topics.iter().map(|topic| (topic.as_str(), None));
            replace_retained(
                topics.collect(),
                |message| expired_at.is_none_or(|now| message.expires.is_some_and(|at| at <= now)),
                tx,
            )?;
        }
        TopicCommand::SkipRouteVersions { time } => {
            if let Some(mut version) = tx.read(&keys::routes_version())?
                && RestoreTime(time).raise_once(&mut version)
            {
                tx.put(keys::routes_version().bytes, version.encode());
                updates.push((version, RouteChange::default()));
            }
        }
    }
    Ok(Outcome::Done)
}

fn set(key: Vec<u8>, value: Option<Vec<u8>>, tx: &mut StateTx<'_>) {
    match value {
        Some(value) => tx.put(key, value),
        None => tx.delete(key),
    }
}

fn change_routes(
    change: RouteChange,
    updates: &mut Vec<RouteUpdate>,
    tx: &mut StateTx<'_>,
) -> Result<Outcome, StorageError> {
    let key = keys::route_state(change.partition);
    let mut state = tx.read(&key)?.unwrap_or_default();
    if state.revision != change.revision {
        return Ok(Outcome::Refused(HubError::PreconditionFailed {
            current: state.revision.to_string(),
        }));
    }
    state.revision += 1;
    state.is_complete |= change.is_complete;
    tx.put(key.bytes, state.encode());
    change.added.iter().for_each(|route| tx.put(keys::route(change.partition, *route), Vec::new()));
    change.removed.iter().for_each(|route| tx.delete(keys::route(change.partition, *route)));
    let version = tx.read(&keys::routes_version())?.unwrap_or(0) + 1;
    tx.put(keys::routes_version().bytes, version.encode());
    updates.push((version, change));
    Ok(Outcome::Done)
}

fn replace_retained(
    changes: BTreeMap<&str, Option<&Retained>>,
    may_replace: impl Fn(&RetainedSummary) -> bool,
    tx: &mut StateTx<'_>,
) -> Result<(), StorageError> {
    let mut usages = BTreeMap::new();
    for (topic, new) in changes {
        let old = tx.read(&keys::retained_summary(topic))?;
        if old.as_ref().is_some_and(|old| !may_replace(old)) {
            continue;
        }
        set(keys::retained(topic).bytes, new.map(Record::encode), tx);
        let new = new.map(Retained::summarize);
        set(keys::retained_summary(topic).bytes, new.as_ref().map(Record::encode), tx);
        for (retained, sign) in old.iter().zip([-1]).chain(new.iter().zip([1])) {
            for key in ["", &retained.owner].map(keys::retained_usage) {
                let stored = if usages.contains_key(&key.bytes) { None } else { tx.read(&key)? };
                usages.entry(key.bytes).or_insert(stored.unwrap_or_default()).count(retained, sign);
            }
        }
    }
    usages
        .into_iter()
        .for_each(|(key, usage)| set(key, (usage.messages > 0).then(|| usage.encode()), tx));
    Ok(())
}

/// Returns some rows from `first` on, and none at the end.
pub(crate) fn read_rows(
    store: &dyn StateStore,
    partition: PartitionId,
    first: Serial,
) -> Result<Vec<(Serial, TopicRow)>, StorageError> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    store.try_scan(&keys::rows_from(partition, first), |key, value| {
        rows.push((Serial(keys::last_number(key)), decode(value)?));
        bytes += ROW_BYTES + value.len();
        Ok(if bytes < READ_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(rows)
}

pub(crate) fn read_body(
    store: &dyn StateStore,
    partition: PartitionId,
    serial: Serial,
) -> Result<TopicMessage, StorageError> {
    store
        .read(&keys::body(partition, serial))?
        .ok_or_else(|| damage_error("queued message", "missing"))
}

pub(crate) fn read_routes_version(store: &dyn StateStore) -> Result<u64, StorageError> {
    Ok(store.read(&keys::routes_version())?.unwrap_or(0))
}

/// Returns the routes of a partition as the change that adds them. They can be newer than its revision.
pub(crate) fn read_routes(
    store: &dyn StateStore,
    partition: PartitionId,
) -> Result<RouteChange, StorageError> {
    let state = store.read(&keys::route_state(partition))?.unwrap_or_default();
    let added = store.list(&keys::routes(partition), usize::MAX, |key, _| {
        Ok(Some(RouteKey(keys::last_number(key))))
    })?;
    Ok(RouteChange {
        partition,
        revision: state.revision,
        added,
        removed: Vec::new(),
        is_complete: state.is_complete,
    })
}

/// Returns a version, and the routes of this version or a later one.
pub(crate) fn read_route_table(store: &dyn StateStore) -> Result<(u64, RouteTable), StorageError> {
    let (version, mut table) = (read_routes_version(store)?, RouteTable::default());
    for partition in store.list(&all_of(SYSTEM, TOPIC_ROUTE_STATE), usize::MAX, |key, _| {
        Ok(keys::route_partition(key))
    })? {
        table.apply(&read_routes(store, partition)?);
    }
    Ok((version, table))
}

pub(crate) fn read_retained_summary(
    store: &dyn StateStore,
    topic: &str,
) -> Result<Option<RetainedSummary>, StorageError> {
    store.read(&keys::retained_summary(topic))
}

/// That of the hub has an empty `owner`.
pub(crate) fn read_retained_usage(
    store: &dyn StateStore,
    owner: &str,
) -> Result<RetainedUsage, StorageError> {
    Ok(store.read(&keys::retained_usage(owner))?.unwrap_or_default())
}

/// Answers the first queries, at least one. This number of `readers` shares the size of one read, so that none waits long.
pub(crate) fn find_retained(
    store: &dyn StateStore,
    queries: &[RetainedQuery],
    readers: usize,
) -> Result<Vec<RetainedPage>, StorageError> {
    let (mut pages, mut bytes, began) = (Vec::new(), 0, Instant::now());
    for query in queries {
        let (mut page, range) =
            (RetainedPage::default(), keys::retained_range(&query.filter, &query.after));
        if range.0 < range.1 {
            store.try_scan(&range, |key, value| {
                let topic = keys::retained_topic(key)
                    .ok_or_else(|| damage_error("retained message", "invalid key"))?;
                let is_match = name::matches(&query.filter, topic);
                page.messages.extend(is_match.then(|| decode(value)).transpose()?);
                bytes +=
                    readers * (ROW_BYTES + value.len()) / if is_match { 1 } else { SKIPPED_PART };
                page.next = (bytes >= READ_BYTES || page.messages.len() >= query.messages_max)
                    .then(|| topic.to_owned());
                Ok(if page.next.is_none() {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                })
            })?;
        }
        pages.push(page);
        if bytes >= READ_BYTES || began.elapsed() >= READ_TIME {
            break;
        }
    }
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use ironhub_cluster::testing::MemoryStore;
    use ironhub_domain::time::UnixMs;

    use super::*;

    #[test]
    fn after_two_histories_the_version_of_the_routes_jumps_once() {
        let (store, mut updates) = (MemoryStore::default(), Vec::new());
        let mut tx = StateTx::new(&store, SYSTEM.group());
        for revision in 0..2 {
            let partition = PartitionId::Device(0);
            let change = RouteChange { partition, revision, ..RouteChange::default() };
            let jump = TopicCommand::SkipRouteVersions { time: UnixMs(1_800_000_000_000) };
            for command in [TopicCommand::ChangeRoutes(change), jump] {
                apply(command, SYSTEM, &mut updates, &mut tx).unwrap();
            }
        }
        let versions = Vec::from_iter(updates.iter().map(|(version, _)| *version));
        assert_eq!(versions, [1, 32_774_400_000_000, 32_774_400_000_001]);
    }
}
