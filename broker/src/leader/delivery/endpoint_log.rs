//! The event log of an endpoint in one partition, and the progress of its delivery.

use std::sync::Arc;
use std::time::Duration;

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::HubError;
use ironhub_domain::event::{D2cMessage, Event, MessageKey, Origin};
use ironhub_domain::partition::{Command, EventLog, Stream};
use ironhub_domain::routing::{Endpoint, EndpointKind};
use ironhub_domain::time::UnixMs;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Summary;
use crate::clock;
use crate::leader::dispatch::calls::RETRY_PAUSE;
use crate::leader::event_source::Cursor;
use crate::leader::{HubState, run_blocking};
use crate::partition::reader::hub_error;
use crate::partition::{EventReader, Partition, commands, records, retention};

/// Interval between two updates of the stored cursor. After a crash, the events of this interval are delivered again.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// Interval between two deletions of delivered events.
const TRIM_EVERY: Duration = Duration::from_secs(10);
/// Delay after an error of the hub itself.
pub(super) const HUB_PAUSE: Duration = Duration::from_secs(1);

/// The event log of one endpoint in one partition.
pub(super) struct EndpointLog {
    pub(super) endpoint: String,
    /// The settings with which the task was started.
    pub(super) kind: EndpointKind,
    /// The log of the dead-letter endpoint that the settings name.
    pub(super) dead_letters: Option<Stream>,
    pub(super) partition: Partition,
    pub(super) reader: EventReader,
    pub(super) state: Arc<HubState>,
    /// The first event that was not delivered yet. Also read by the task that updates the backlog.
    pub(super) cursor: Arc<Cursor>,
    watch: watch::Receiver<EventLog>,
    saved: u64,
    saved_at: Instant,
    trimmed_at: Instant,
}

impl EndpointLog {
    pub(super) fn new(
        state: &Arc<HubState>,
        endpoint: &Endpoint,
        dead_letters: Option<Stream>,
        partition: Partition,
        reader: EventReader,
    ) -> Self {
        Self {
            endpoint: endpoint.name.clone(),
            kind: endpoint.kind.clone(),
            dead_letters,
            cursor: state.cursors.open(reader.stream(), "", partition.id()),
            partition,
            watch: reader.watermark(),
            reader,
            state: state.clone(),
            saved: 0,
            saved_at: Instant::now(),
            trimmed_at: Instant::now(),
        }
    }

    /// Describes events for their receipts.
    pub(super) fn summarize(&self, events: &[Event]) -> Vec<Summary> {
        let routes = self.state.facts().routes.load();
        let summaries = events.iter().map(|event| Summary {
            key: MessageKey::of(event, routes.table().routing()),
            partition: self.partition.id(),
            source: event.origin.source,
            device: event.origin.device.clone(),
            message_id: event.message.system.message_id.clone(),
        });
        summaries.collect()
    }

    pub(super) fn add_receipts(&self, events: &[Event], outcome: DeliveryOutcome, detail: &str) {
        self.state.health.add_receipts(&self.endpoint, self.summarize(events), outcome, detail);
    }

    /// Counts delivered events in the health of the endpoint.
    pub(super) fn count_delivered(&self, count: u64) {
        self.state.health.count_delivered(&self.endpoint, self.partition.id(), count, clock::now());
    }

    /// Counts a failed attempt in the health of the endpoint.
    pub(super) fn count_failure(&self, why: &str) {
        self.state.health.count_failure(&self.endpoint, self.partition.id(), why, clock::now());
    }

    /// Counts a failed attempt, and waits for the next one, unless somebody asks for it earlier. `last` is the time from then until
    /// the last attempt.
    pub(super) async fn pause(&self, why: &str, pause: Duration, last: Option<Duration>) {
        let next = UnixMs(clock::now().0 + pause.as_millis() as u64);
        let last = last.map(|last| UnixMs(next.0 + last.as_millis() as u64));
        let retry =
            self.state.health.plan_attempts(&self.endpoint, self.partition.id(), next, last);
        // An operator who sees the failure must be able to end this pause.
        let requested = retry.notified();
        self.count_failure(why);
        let _ = tokio::time::timeout(pause, requested).await;
    }

    /// Loads the stored cursor. Retries until it succeeds.
    pub(super) async fn open(&mut self) {
        self.saved = loop {
            match self.load_cursor() {
                Ok(saved) => break saved,
                Err(error) => {
                    tracing::warn!(endpoint = self.endpoint, %error, "failed to start deliveries; they will be retried")
                }
            }
            tokio::time::sleep(HUB_PAUSE).await;
        };
        // The task before a change of the endpoint may have delivered more than it has stored.
        self.cursor.start(self.saved.max(self.next()), clock::now());
    }

    /// Delivers nothing, but counts the events that expire, until dropped.
    pub(super) async fn stay_paused(mut self) {
        self.open().await;
        loop {
            self.wait().await;
            clock::sleep_aligned(SAVE_EVERY).await;
        }
    }

    fn load_cursor(&self) -> Result<u64, HubError> {
        let partition = self.partition.id();
        let stream = self.reader.stream();
        records::cursor(self.state.store(), partition, stream).map_err(hub_error)
    }

    /// The first event that was not delivered yet.
    pub(super) fn next(&self) -> u64 {
        self.cursor.next()
    }

    /// Returns when there is an event to deliver. Updates the stored cursor in the meantime.
    pub(super) async fn wait(&mut self) {
        loop {
            let log = self.skip_old();
            let due = self.saved_at + SAVE_EVERY;
            if self.saved < self.next() && due <= Instant::now() {
                self.save().await;
            }
            if log.next_sequence > self.next() {
                return;
            }
            if self.saved < self.next() {
                tokio::select! {
                    () = wait_for_change(&mut self.watch) => {}
                    () = tokio::time::sleep_until(self.saved_at + SAVE_EVERY) => {}
                }
            } else {
                wait_for_change(&mut self.watch).await;
            }
        }
    }

    /// Skips and counts events that expired before their delivery. Returns the counters of the log.
    pub(super) fn skip_old(&mut self) -> EventLog {
        let log = *self.watch.borrow_and_update();
        let gone = log.count(self.next()..log.first_sequence);
        if gone > 0 {
            tracing::warn!(
                endpoint = self.endpoint,
                partition = %self.partition.id(),
                gone,
                "events expired before they were delivered"
            );
            self.state.health.count_dropped(&self.endpoint, gone);
        }
        if log.first_sequence > self.next() {
            self.advance(log.first_sequence);
        }
        log
    }

    /// Returns when events were added or deleted.
    pub(super) async fn wait_for_change(&mut self) {
        wait_for_change(&mut self.watch).await;
    }

    /// The current counters of the log.
    pub(super) fn bounds(&self) -> EventLog {
        self.reader.bounds()
    }

    /// Waits while this node has no contact with the majority. The next leader may be delivering these events, or the endpoint
    /// may have been deleted. The task is then ended. The same follows a change of the endpoint, such as a pause.
    pub(super) async fn wait_for_permission(&self) {
        while !self.has_permission() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    pub(super) fn has_permission(&self) -> bool {
        let facts = self.state.facts();
        self.partition.is_led()
            && facts.condition.lease.is_valid()
            && facts
                .routes
                .load()
                .find(&self.endpoint)
                .is_some_and(|(endpoint, _)| endpoint.kind == self.kind)
    }

    /// Returns events from `from` on; see [`EventReader::read`].
    pub(super) async fn read(
        &self,
        from: u64,
        bytes_max: usize,
        events_max: usize,
    ) -> Result<Vec<Event>, HubError> {
        self.wait_for_permission().await;
        let reader = self.reader.clone();
        let end = reader.bounds().next_sequence;
        let events = run_blocking(move || reader.read(from, bytes_max, events_max)).await??;
        // The log ends with a hole, and the caller asks again at once.
        if events.is_empty() && from < end {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(events)
    }

    /// Marks all events before `next` as delivered.
    pub(super) fn advance(&self, next: u64) {
        self.cursor.advance(next, clock::now());
    }

    /// Stores the cursor, and periodically deletes delivered events. If this fails, a later call repeats it.
    pub(super) async fn save(&mut self) {
        self.saved_at = Instant::now();
        let stream = self.reader.stream();
        let sequence = self.next();
        match self.partition.change(&Command::MoveCursor { stream, sequence }).await {
            Ok(_) => self.saved = sequence,
            Err(error) => {
                tracing::warn!(endpoint = self.endpoint, %error, "failed to store a delivery cursor");
                return;
            }
        }
        if self.trimmed_at.elapsed() < TRIM_EVERY {
            return;
        }
        self.trimmed_at = Instant::now();
        let command = retention::delivered_command(&self.reader, sequence).map_err(hub_error);
        let trimmed = match command {
            Ok(Some(command)) => self.partition.change(&command).await.map(drop),
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = trimmed {
            tracing::warn!(endpoint = self.endpoint, %error, "failed to delete delivered events");
        }
    }

    /// Moves events to another event log of the partition and marks them as delivered, by one command. Retries until it
    /// succeeds.
    pub(super) async fn move_events(
        &mut self,
        to: Stream,
        events: Vec<(Origin, D2cMessage)>,
        next: u64,
        now: UnixMs,
    ) {
        let cursor = Command::MoveCursor { stream: self.reader.stream(), sequence: next };
        let batches: Vec<_> = events
            .chunk_by(|(a, _), (b, _)| a == b)
            .map(|run| {
                let messages: Vec<_> = run.iter().map(|(_, message)| message.clone()).collect();
                (to, commands::append_events(&run[0].0, now, &messages))
            })
            .collect();
        let command = commands::bundle(Some(&commands::encode(&cursor)), &batches);
        loop {
            let error = match self.partition.commit(command.clone()).await {
                Ok(_) => break,
                Err(error) => error,
            };
            tracing::warn!(endpoint = self.endpoint, %error, "failed to write dead letters");
            tokio::time::sleep(HUB_PAUSE).await;
            // The command may have been applied although its outcome is unknown.
            if self.load_cursor().is_ok_and(|cursor| cursor >= next) {
                break;
            }
        }
        self.advance(next);
        self.saved = next;
        self.saved_at = Instant::now();
    }
}

async fn wait_for_change(watch: &mut watch::Receiver<EventLog>) {
    if watch.changed().await.is_err() {
        // The node is stopping, and this task with it.
        std::future::pending::<()>().await;
    }
}
