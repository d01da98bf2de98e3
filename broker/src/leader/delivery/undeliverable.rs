//! Gives up on events: they become dead letters, or are dropped if the endpoint has no log for these.

use std::slice;
use std::time::Duration;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::{Event, TableKey};
use ironhub_domain::routing::{EndpointKind, dead_letter};

use super::endpoint_log::EndpointLog;
use crate::clock;

/// Limits of the overdue events that one command moves.
const BATCH_BYTES: usize = 128 * 1024;
const BATCH_EVENTS: usize = 500;

impl EndpointLog {
    /// The time until an event must become a dead letter.
    pub(super) fn find_time_left(&self, event: &Event) -> Duration {
        Duration::from_millis((event.enqueued.0 + self.age_ms_max()).saturating_sub(clock::now().0))
    }

    fn age_ms_max(&self) -> u64 {
        self.kind.age_ms_max(self.state.facts().settings.load().events_retention_ms())
    }

    /// Gives up on all events without time left. With an attempt for each batch, most would expire while the server times out.
    pub(super) async fn give_up_overdue(&mut self, why: &str) {
        let (age_max, start) = (self.age_ms_max(), clock::now());
        loop {
            self.skip_old();
            // The next delivery reports a log that cannot be read.
            let mut events =
                self.read(self.next(), BATCH_BYTES, BATCH_EVENTS).await.unwrap_or_default();
            events.truncate(events.partition_point(|event| event.enqueued.0 + age_max <= start.0));
            if events.is_empty() {
                return;
            }
            self.give_up(events.into_iter().map(|event| (event, why.to_owned())).collect(), 0)
                .await;
        }
    }

    /// Gives up on events, each with its reason, after this number of attempts. All others before the last one must be delivered.
    pub(super) async fn give_up(&mut self, events: Vec<(Event, String)>, attempts: u64) {
        let Some((last, why)) = events.last() else { return };
        let (count, end) = (events.len() as u64, last.sequence + 1);
        let is_for_table = matches!(self.kind, EndpointKind::Postgres(_));
        // The error of a database can quote the message, which must not reach the log.
        let why = (!is_for_table).then_some(why);
        tracing::warn!(endpoint = self.endpoint, count, why, "gave up on undeliverable events");
        let outcome =
            self.dead_letters.map_or(DeliveryOutcome::Dropped, |_| DeliveryOutcome::DeadLettered);
        for (event, why) in &events {
            self.add_receipts(
                slice::from_ref(event),
                outcome,
                &format!("{why}, after {attempts} attempts"),
            );
        }
        let Some(stream) = self.dead_letters else {
            self.advance(end);
            return self.state.health.count_dropped(&self.endpoint, count);
        };
        let letters = events.into_iter().map(|(mut event, why)| {
            if is_for_table {
                TableKey::of(&event).attach_to(&mut event.message);
            }
            dead_letter::mark(&mut event.message, &self.endpoint, &why, attempts, event.enqueued);
            (event.origin, event.message)
        });
        self.move_events(stream, letters.collect(), end, clock::now()).await;
        self.state.health.count_dead_lettered(&self.endpoint, count);
    }
}
