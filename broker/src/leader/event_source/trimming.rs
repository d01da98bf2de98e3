//! Deletes old events from all event logs, whether they were delivered or not.

use std::time::Duration;

use ironhub_domain::hub_settings::HubSettings;
use ironhub_domain::partition::{Command, Retention};

use crate::clock;
use crate::leader::HubState;
use crate::partition::Partition;

/// Interval between two checks of the retention time.
const RETENTION_EVERY: Duration = Duration::from_secs(30);
/// Events may be this far ahead of the clock, in milliseconds, before the hub corrects the times of later events.
const AHEAD_MS: u64 = 60_000;

/// Applies the retention settings to the event logs of a partition, until dropped.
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
        for stream in facts.routes.load_full().all_streams() {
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
            if let Err(error) = partition.retain(&reader, &retention, now).await {
                tracing::warn!(partition = %id, %error, "failed to delete old events");
            }
        }
    }
}

fn retention(settings: &HubSettings) -> Retention {
    Retention { age_ms: settings.events_retention_ms(), bytes_max: settings.events_retention_bytes }
}
