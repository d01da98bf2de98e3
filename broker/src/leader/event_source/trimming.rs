//! The part of the retention that needs the events: finds the rows to delete in the replicas of this node. `retention.rs` leads it.

use std::sync::atomic::Ordering;

use ironhub_api::requests::retention::{GiveWay, PlannedTrim};
use ironhub_domain::HubError;
use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::retention::{Cutoff, Holds, find_give_way_time};
use ironhub_domain::partition::{Command, Retention, Stream};
use ironhub_domain::time::UnixMs;
use ironhub_domain::version::ClusterVersion;

use super::EventLogs;
use super::retention::RETENTION_EVERY;
use crate::clock;
use crate::leader::{HubState, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::retention::find_mark;
use crate::partition::{EventReader, Partition, records};

/// Events may be this far ahead of the clock, in milliseconds, before the hub corrects the times of later events.
const AHEAD_MS: u64 = 60_000;

/// Corrects the times of the logs of a partition, until dropped. Until the hub works as version 0.3, it also deletes their events.
pub(in crate::leader) async fn trim(hub: &HubState, partition: &Partition) {
    let facts = hub.facts();
    let id = partition.id();
    let mut changes = facts.settings.subscribe();
    loop {
        tokio::select! {
            () = tokio::time::sleep(RETENTION_EVERY) => {}
            Ok(()) = changes.changed() => {}
        }
        // The retention may have been raised.
        if !facts.condition.lease.is_valid() {
            continue;
        }
        let retention = retention(&facts.settings.load());
        for stream in facts.routes.load_full().stored_streams() {
            let reader = hub.open_reader(id, stream);
            // The next round retries.
            let time = clock::now();
            let newest = reader.bounds().last_enqueued;
            if newest.0.saturating_sub(time.0) > AHEAD_MS
                && let Err(error) = partition.change(&Command::SetEventTime { stream, time }).await
            {
                tracing::warn!(partition = %id, %error, "failed to correct the time of events");
            }
            let now = clock::cautious_now(retention.age_ms);
            if partition.cluster_version() < ClusterVersion::V0_3
                && let Err(error) = partition.retain(&reader, &retention, now).await
            {
                tracing::warn!(partition = %id, %error, "failed to delete old events");
            }
        }
    }
}

impl EventLogs<'_> {
    pub(in crate::leader) async fn plan_trims(
        self,
        partition: PartitionId,
        unread: Vec<(Stream, u64)>,
        held_from: UnixMs,
    ) -> Result<Vec<PlannedTrim>, HubError> {
        // The retention may have been raised.
        self.leader.wait_for_facts().await?;
        let state = &self.leader.state;
        let context = state.context_at(partition)?;
        let routes = state.facts().routes.load_full();
        let settings = state.facts().settings.load_full();
        let from = if settings.events_keep_unread { held_from } else { UnixMs(u64::MAX) };
        let mut logs = Vec::new();
        for stream in routes.stored_streams() {
            let reader = state.open_reader(partition, stream);
            if !reader.bounds().is_empty() {
                let stored = || context.read(|store, id| records::cursor(store, id, stream));
                let undelivered = routes.find_waiting(stream).map(|_| stored()).transpose()?;
                let unread = unread.iter().find(|(log, _)| *log == stream).map(|(_, first)| *first);
                logs.push((reader, Holds { unread, undelivered, from }));
            }
        }
        let retention = retention(&settings);
        let now = clock::cautious_now(retention.age_ms);
        let mut plans = run_blocking(move || {
            let plans = logs.iter().map(|(reader, holds)| plan(reader, &retention, *holds, now));
            let warn =
                |error: &HubError| tracing::warn!(%partition, %error, "failed to find old events");
            Vec::from_iter(plans.filter_map(|plan| plan.inspect_err(warn).ok()))
        })
        .await?;
        for PlannedTrim { mark, undelivered, .. } in &mut plans {
            // A delivery is ahead of its stored cursor.
            *undelivered = undelivered
                .map(|stored| stored.max(state.cursors.open(mark.stream, "", partition).next()));
        }
        Ok(plans)
    }

    /// Finds the oldest events that cover the shortage of this node, among those beyond their retention time.
    pub(in crate::leader) async fn find_give_way(self) -> Result<Option<GiveWay>, HubError> {
        let state = &self.leader.state;
        let shortage = state.facts().condition.disk_shortage.load(Ordering::Relaxed);
        // While a backup keeps the files of deleted events, further deletions would free nothing.
        let needed = shortage.saturating_sub(state.store().deleted_bytes());
        if needed == 0 {
            return Ok(None);
        }
        let partitions = Vec::from_iter(
            self.leader.device_partitions().filter(|id| state.partition(*id).is_complete()),
        );
        let streams = state.facts().routes.load().stored_streams();
        let readers = Vec::from_iter(
            partitions
                .iter()
                .flat_map(|&id| streams.iter().map(move |&stream| state.open_reader(id, stream))),
        );
        let age_ms = state.facts().settings.load().events_retention_ms();
        let expired = UnixMs(clock::cautious_now(age_ms).0.saturating_sub(age_ms));
        let before = run_blocking(move || {
            find_give_way_time(needed, expired, |time| {
                readers.iter().map(|reader| measure_before(reader, time)).sum()
            })
        })
        .await?;
        Ok(Some(GiveWay { before, partitions }))
    }
}

fn plan(
    reader: &EventReader,
    retention: &Retention,
    holds: Holds,
    now: UnixMs,
) -> Result<PlannedTrim, HubError> {
    let log = reader.bounds();
    let by_age = Retention { bytes_max: None, ..*retention }.cutoff(&log, now);
    Ok(PlannedTrim {
        mark: find_mark(reader, &retention.cutoff(&log, now).with_holds(holds))
            .map_err(hub_error)?,
        first_unexpired: find_mark(reader, &by_age).map_err(hub_error)?.sequence,
        undelivered: holds.undelivered,
        log,
    })
}

/// The size of the events before a time. Damaged rows count as none, because they may not be deleted.
fn measure_before(reader: &EventReader, time: UnixMs) -> u64 {
    let log = reader.bounds();
    let mark = find_mark(reader, &Cutoff::before(&log, time));
    mark.map_or(0, |mark| log.bytes().saturating_sub(log.bytes_from(mark.offset)))
}

fn retention(settings: &HubSettings) -> Retention {
    Retention { age_ms: settings.events_retention_ms(), bytes_max: settings.events_retention_bytes }
}
