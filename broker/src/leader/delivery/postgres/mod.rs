//! Writes the events of a partition to a PostgreSQL table (docs/features/postgres.md).
//!
//! Like all deliveries, it repeats events after a failure. The table still has each one once: no failover or restore changes the
//! [`TableKey`](ironhub_domain::event::TableKey) of a message or gives it to another one, and the insert skips keys that exist.

mod noisy;
mod row;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ironhub_api::requests::inspection::DeliveryOutcome;
use ironhub_domain::HubError;
use ironhub_domain::event::Event;
use ironhub_traces::Destination;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::endpoint_log::EndpointLog;
use crate::leader::run_blocking;
use noisy::NoisyDevices;
use row::Row;
pub(super) use table::Table;
use table::{Connection, InsertError};

/// Connections of one endpoint on one node. PostgreSQL accepts 100 by default, and a hub can have 1,024 partitions.
const CONNECTIONS_MAX: usize = 4;
/// Limits of one insert. If all its events are refused, their dead letters must fit one command.
const BATCH_BYTES: usize = 512 * 1024;
const BATCH_EVENTS: usize = 1000;
/// Pause after a partition has caught up, so that its next transaction has more than one row.
const LINGER_TIME: Duration = Duration::from_millis(100);
/// Pauses after failures. They double.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The connections that the partitions of an endpoint share.
pub(super) struct Pool {
    turns: Semaphore,
    idle: Mutex<Vec<Connection>>,
}

impl Default for Pool {
    fn default() -> Self {
        Self { turns: Semaphore::new(CONNECTIONS_MAX), idle: Mutex::default() }
    }
}

/// Delivers events until dropped.
pub(super) async fn run(mut log: EndpointLog, table: Table, pool: Arc<Pool>) {
    log.open().await;
    let (mut pause, mut batch_events) = (PAUSE_MIN, BATCH_EVENTS);
    let mut noisy = NoisyDevices::default();
    loop {
        log.wait().await;

        let end = log.bounds().next_sequence;
        match deliver(&mut log, &table, &pool, &mut noisy, batch_events).await {
            Ok(()) => {
                (pause, batch_events) = (PAUSE_MIN, BATCH_EVENTS.min(2 * batch_events));
                if log.next() >= end {
                    tokio::time::sleep(LINGER_TIME).await;
                }
            }
            Err(error) => {
                let why = error.to_string();
                tracing::debug!(endpoint = log.endpoint, partition = %log.partition.id(), why, "failed to deliver events");
                log.pause(&why, pause.mul_f64(rand::random_range(0.5..1.0)), None).await;
                pause = PAUSE_MAX.min(2 * pause);
                batch_events = match error {
                    // With slow triggers, only a smaller batch ends in time.
                    InsertError::Server(_) => batch_events.div_ceil(2),
                    InsertError::Schema(_) => BATCH_EVENTS,
                };
            }
        }
    }
}

/// Makes one attempt for the next events.
async fn deliver(
    log: &mut EndpointLog,
    table: &Table,
    pool: &Pool,
    noisy: &mut NoisyDevices,
    events_max: usize,
) -> Result<(), InsertError> {
    // Before the read, so that only a few batches are in memory.
    let turn = loop {
        log.wait_for_permission().await;
        let turn = pool.turns.acquire().await;
        if log.has_permission() {
            break turn;
        }
    };
    log.skip_old();
    let (partition, format) = (log.partition.id(), table.body_format());
    let (reader, from) = (log.reader.clone(), log.next());
    let read = run_blocking(move || {
        let events = reader.read(from, BATCH_BYTES, events_max)?;
        if events.is_empty() && reader.bounds().count_from(from) > 0 {
            return Err(HubError::Internal(
                "the waiting messages are damaged; delivery continues with the next one".into(),
            ));
        }
        let rows = Vec::from_iter(events.iter().map(|event| Row::new(event, format)));
        Ok((events, rows))
    });
    let (events, mut rows) =
        read.await.flatten().map_err(|error| InsertError::Server(error.to_string()))?;
    let devices = Vec::from_iter(events.iter().map(|event| &event.origin.device));
    let untried = noisy.select_untried(&devices);
    untried.iter().for_each(|index| rows[*index] = Err(noisy::UNTRIED));
    let start = Instant::now();
    let mut spans =
        ironhub_traces::deliver(partition, Destination::Endpoint(&log.endpoint), &events);
    let mut connection = pool.idle.lock().pop();
    let refusals =
        insert_all(table, &mut connection, &rows).await.inspect_err(|why| spans.fail(why))?;
    pool.idle.lock().extend(connection);
    drop((spans, rows, turn));
    // Otherwise the next attempt repeats the batch with all its rows.
    if noisy.count(&devices, |index| refusals.contains_key(&index), &untried, start.elapsed()) {
        finish(log, events, refusals).await;
    }
    Ok(())
}

/// Inserts all rows that the database accepts, and returns the reasons for the others by their index.
async fn insert_all(
    table: &Table,
    connection: &mut Option<Connection>,
    rows: &[Result<Row, &str>],
) -> Result<BTreeMap<usize, String>, InsertError> {
    let invalid = rows
        .iter()
        .enumerate()
        .filter_map(|(index, row)| Some((index, row.as_ref().err()?.to_string())));
    let mut refusals = BTreeMap::from_iter(invalid);
    let (indexes, valid): (Vec<_>, Vec<_>) = rows
        .iter()
        .enumerate()
        .filter_map(|(index, row)| Some((index, row.as_ref().ok()?)))
        .unzip();
    if !valid.is_empty() {
        let reasons = indexes.into_iter().zip(table.insert(connection, &valid).await?);
        refusals.extend(reasons.filter_map(|(index, why)| Some((index, why?))));
    }
    Ok(refusals)
}

/// Moves the cursor behind these events, and the refused ones to the dead letters.
async fn finish(log: &mut EndpointLog, events: Vec<Event>, mut refusals: BTreeMap<usize, String>) {
    let Some(end) = events.last().map(|last| last.sequence + 1) else { return };
    let (mut delivered, mut refused) = (Vec::with_capacity(events.len()), Vec::new());
    for (index, event) in events.into_iter().enumerate() {
        match refusals.remove(&index) {
            Some(why) => refused.push((event, why)),
            None => delivered.push(event),
        }
    }
    log.add_receipts(&delivered, DeliveryOutcome::Delivered, "");
    if delivered.is_empty() {
        // A constraint that fits no row must raise the alert. The reason can quote a message, and viewers see this text.
        log.count_failure(&format!(
            "the database refused all rows; see `ironhub endpoint dead-letters {}`",
            log.endpoint
        ));
    } else {
        log.count_delivered(delivered.len() as u64);
    }
    log.give_up(refused, 1).await;
    log.advance(end);
}
