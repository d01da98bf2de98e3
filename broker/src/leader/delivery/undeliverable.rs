//! Gives up on events: they become dead letters.

use std::slice;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::event::{Event, TableKey};
use ironhub_domain::partition::Stream;
use ironhub_domain::routing::{EndpointKind, dead_letter};
use ironhub_domain::version::ClusterVersion;

use super::endpoint_log::EndpointLog;
use crate::clock;

impl EndpointLog {
    /// The log for dead letters. Until the hub works as version 0.3, only an endpoint that names one has one.
    pub(super) fn find_dead_letters(&self) -> Option<Stream> {
        let has_own = self.partition.cluster_version() >= ClusterVersion::V0_3;
        self.dead_letters.or(has_own.then(|| self.reader.stream().dead_letters()))
    }

    /// Gives up on events, each with its reason, after this number of attempts. All others before the last one must be delivered.
    pub(super) async fn give_up(&mut self, events: Vec<(Event, String)>, attempts: u64) {
        let Some((last, why)) = events.last() else { return };
        let (count, end) = (events.len() as u64, last.sequence + 1);
        let is_for_table = matches!(self.kind, EndpointKind::Postgres(_));
        // The error of a database can quote the message, which must not reach the log.
        let why = (!is_for_table).then_some(why);
        tracing::warn!(endpoint = self.endpoint, count, why, "gave up on undeliverable events");
        let dead_letters = self.find_dead_letters();
        let outcome =
            dead_letters.map_or(DeliveryOutcome::Dropped, |_| DeliveryOutcome::DeadLettered);
        for (event, why) in &events {
            self.add_receipts(
                slice::from_ref(event),
                outcome,
                &format!("{why}, after {attempts} attempts"),
            );
        }
        let Some(stream) = dead_letters else {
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
