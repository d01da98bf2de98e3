//! The worker threads of the engine: one writes the log, one flushes the state, one sends and fetches snapshots.

use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use crossbeam_channel::{Receiver, select};

use super::driver::Event;
use super::error::NodeError;
use super::handle::EventSender;
use super::limits::TICK;
use super::output::{FetchRequest, WriteRequest};
use super::snapshot::Snapshots;
use crate::log::LogStore;
use crate::machine::{GroupId, NodeId, StateMachine};
use crate::storage::StateStore;

/// Time between two attempts to write rows of a snapshot while the state store applies backpressure.
const BACKPRESSURE_PAUSE: Duration = Duration::from_millis(2);
/// Ticks that are made up for at once. A thread that only keeps views for other nodes sleeps this long.
const LATE_TICKS_MAX: u32 = 20;
/// Longest sleep of an idle thread.
const IDLE: Duration = Duration::from_secs(60);

/// Work of the flush thread.
pub(super) enum FlushJob {
    Flush,
    Compact(Vec<(GroupId, u64)>),
}

/// A command of the engine for the snapshot thread.
pub(super) enum SnapshotCommand {
    Fetch(FetchRequest),
    Delete(GroupId),
}

/// A message of another node for the snapshot thread.
pub(super) struct SnapshotMessage {
    pub(super) from: NodeId,
    pub(super) group: GroupId,
    pub(super) payload: Bytes,
}

/// The log writer thread: executes one write at a time and reports its result.
pub(super) fn write_log<M: StateMachine>(
    requests: mpsc::Receiver<WriteRequest>,
    log: Arc<dyn LogStore>,
    state: Arc<dyn StateStore>,
    events: EventSender<M>,
) -> Result<(), NodeError> {
    for request in requests {
        let start = Instant::now();
        let flushed = if request.flush_state_first {
            state.flush().map_err(NodeError::Storage)
        } else {
            Ok(())
        };
        let result = flushed.and_then(|()| log.write(&request.write).map_err(NodeError::Log));
        crate::metrics::record_log_write(start.elapsed().as_secs_f64());
        if !events.send(Event::Written(request.token, result)) {
            break;
        }
    }
    Ok(())
}

/// The flush thread: flushes the state and compacts the log, so that writes do not wait for either.
pub(super) fn flush_state<M: StateMachine>(
    work: Receiver<FlushJob>,
    log: Arc<dyn LogStore>,
    state: Arc<dyn StateStore>,
    events: EventSender<M>,
) -> Result<(), NodeError> {
    for work in work {
        match work {
            FlushJob::Flush => {
                if !events.send(Event::Flushed(state.flush())) {
                    break;
                }
            }
            FlushJob::Compact(groups) => {
                for (group, index) in groups {
                    if let Err(error) = log.compact(group, index) {
                        // The replica was removed meanwhile.
                        tracing::debug!(partition = %group, index, %error, "log not truncated");
                    }
                }
            }
        }
    }
    Ok(())
}

/// The snapshot thread. It ends with the engine, which holds the other end of `commands`.
pub(super) fn run_snapshots<M: StateMachine>(
    mut snapshots: Snapshots,
    commands: Receiver<SnapshotCommand>,
    messages: Receiver<SnapshotMessage>,
    events: EventSender<M>,
) -> Result<(), NodeError> {
    let mut next_tick = Instant::now() + TICK;
    let mut has_backpressure = false;
    loop {
        let sleep = match (has_backpressure, snapshots.is_idle()) {
            (true, _) => BACKPRESSURE_PAUSE,
            (false, false) if snapshots.is_fetching() => {
                next_tick.saturating_duration_since(Instant::now())
            }
            (false, false) => TICK * LATE_TICKS_MAX,
            (false, true) => IDLE,
        };
        select! {
            recv(commands) -> command => match command {
                Ok(SnapshotCommand::Fetch(request)) => snapshots.fetch(request),
                Ok(SnapshotCommand::Delete(group)) => snapshots.delete(group),
                Err(_) => return Ok(()),
            },
            recv(messages) -> message => if let Ok(message) = message {
                snapshots.receive(message.from, message.group, message.payload);
            },
            default(sleep) => {}
        }
        if let Some(late) = Instant::now().checked_duration_since(next_tick) {
            let ticks = (1 + late.div_duration_f32(TICK) as u32).min(LATE_TICKS_MAX);
            (0..ticks).for_each(|_| snapshots.tick());
            next_tick = Instant::now() + TICK;
        }
        let (out, has_no_room) = snapshots.poll();
        has_backpressure = has_no_room;
        if !out.is_empty() && !events.send(Event::Snapshots(out)) {
            return Ok(());
        }
    }
}
