//! The receiving side of snapshots: one fetch at a time, one message at a time.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;

use ironhub_proto as proto;
use prost11::Message as _;
use raft::eraftpb::ConfState;

use super::super::defect::{Defect, Defects};
use super::super::limits::{SNAPSHOT_REPLY_TICKS_MAX, SNAPSHOT_REQUESTS_MAX};
use super::super::output::{FetchRequest, FetchResult};
use super::super::record::Applied;
use super::streams::{Range, stream_ends};
use super::{AREAS, IncomingMoves, SnapshotConfig, SnapshotOutput, message, store_failure};
use crate::machine::{GroupId, NodeId};
use crate::storage::{Area, Change, StateStore, StorageError, key_range};

/// Content of the next request.
#[derive(Clone, Debug)]
enum Phase {
    /// The missing event rows, which need no consistent view.
    Events,
    /// The first part of a consistent state.
    State,
    /// The next part of the state with this log index, from this position.
    StateFrom(u64, proto::SnapshotPosition),
}

/// The fetch that is in progress.
struct Fetch {
    request: FetchRequest,
    /// Id of the transfer, and number of its last request.
    transfer: u64,
    step: u64,
    phase: Phase,
    /// Ticks since the last request was sent; `None` if the next one is due.
    waits: Option<u64>,
    requests: u32,
    /// The applied record from before the fetch, marked as partial.
    before: Applied,
    /// Whether rows have been replaced already.
    is_partial: bool,
    /// Whether local events were damaged, so that all events are fetched.
    has_found_damage: bool,
    /// Whether rows were written since then. Further damage is not in the events, and a fetch cannot repair it.
    has_replaced_damage: bool,
    /// A reply that is not written yet, for example because the state store applies backpressure.
    reply: Option<proto::SnapshotReply>,
}

/// All fetches of this node.
pub(super) struct Fetcher {
    state: Arc<dyn StateStore>,
    next_transfer: u64,
    queue: VecDeque<FetchRequest>,
    current: Option<Fetch>,
    pub(super) moves: IncomingMoves,
    defects: Defects,
}

/// The result of writing a reply.
enum Step {
    Continue(Phase),
    Complete,
}

impl Fetcher {
    pub(super) fn new(state: Arc<dyn StateStore>, config: SnapshotConfig) -> Self {
        let next_transfer = config.seed;
        let defects = config.defects;
        Self {
            state,
            next_transfer,
            queue: VecDeque::new(),
            current: None,
            moves: IncomingMoves::default(),
            defects,
        }
    }

    pub(super) fn fetch(&mut self, request: FetchRequest) {
        self.queue.push_back(request);
    }

    pub(super) fn cancel(&mut self, group: GroupId) {
        self.queue.retain(|request| request.group != group);
        self.current.take_if(|fetch| fetch.request.group == group);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.current.is_none() && self.queue.is_empty()
    }

    pub(super) fn tick(&mut self) {
        self.moves.tick();
        if let Some(fetch) = &mut self.current
            && let Some(waits) = &mut fetch.waits
        {
            *waits += 1;
            if *waits >= SNAPSHOT_REPLY_TICKS_MAX {
                fetch.waits = None;
            }
        }
    }

    pub(super) fn receive(&mut self, from: NodeId, group: GroupId, reply: proto::SnapshotReply) {
        if let Some(fetch) = &mut self.current
            && fetch.request.source == from
            && fetch.request.group == group
            && (fetch.transfer, fetch.step) == (reply.transfer, reply.step)
            && fetch.reply.is_none()
        {
            self.moves.count(
                group,
                reply.rows.iter().map(|row| (row.key.len() + row.value.len()) as u64).sum(),
            );
            fetch.reply = Some(reply);
        }
    }

    /// Writes the last reply and sends the next request. Returns `true` if it must wait for the state store.
    pub(super) fn poll(&mut self, out: &mut SnapshotOutput) -> bool {
        loop {
            let Some(mut fetch) = self.current.take() else {
                let first =
                    (0..self.queue.len()).min_by_key(|at| self.moves.rank(self.queue[*at].group));
                let Some(request) = first.and_then(|at| self.queue.remove(at)) else {
                    return false;
                };
                match self.begin(request) {
                    Ok(fetch) => self.current = Some(fetch),
                    Err(error) => {
                        out.fetched.push((request.group, request.replica, store_failure(error)))
                    }
                }
                continue;
            };
            if let Some(reply) = fetch.reply.take() {
                if !self.state.has_room() {
                    fetch.reply = Some(reply);
                    self.current = Some(fetch);
                    return true;
                }
                if let Some(result) = self.accept(&mut fetch, reply) {
                    out.fetched.push((fetch.request.group, fetch.request.replica, result));
                    continue;
                }
            }
            let FetchRequest { group, replica, .. } = fetch.request;
            // The replica asks again, and keeps the events that it has.
            if self.queue.iter().any(|other| self.moves.rank(other.group) < self.moves.rank(group))
            {
                out.fetched.push((group, replica, abandon(&fetch)));
                continue;
            }
            if fetch.reply.is_none() && fetch.waits.is_none() && !self.moves.is_ahead(group) {
                if fetch.requests >= SNAPSHOT_REQUESTS_MAX {
                    out.fetched.push((fetch.request.group, fetch.request.replica, abandon(&fetch)));
                    continue;
                }
                match self.next_request(&mut fetch) {
                    Ok(request) => {
                        let request =
                            proto::SnapshotMessage { request: Some(request), reply: None };
                        let request = message(fetch.request.group, request);
                        out.messages.push((fetch.request.source, request));
                    }
                    Err(error) => {
                        out.fetched.push((
                            fetch.request.group,
                            fetch.request.replica,
                            store_failure(error),
                        ));
                        continue;
                    }
                }
            }
            self.current = Some(fetch);
            return false;
        }
    }

    fn begin(&mut self, request: FetchRequest) -> Result<Fetch, StorageError> {
        let mut before = Applied::load(request.group, &*self.state)?.unwrap_or_default();
        let is_partial = before.is_partial;
        before.is_partial = true;
        self.next_transfer = self.next_transfer.wrapping_add(1);
        tracing::info!(partition = %request.group, source = request.source.0, "fetching a snapshot");
        Ok(Fetch {
            request,
            transfer: self.next_transfer,
            step: 0,
            phase: Phase::Events,
            waits: None,
            requests: 0,
            before,
            is_partial,
            has_found_damage: false,
            has_replaced_damage: false,
            reply: None,
        })
    }

    fn next_request(&self, fetch: &mut Fetch) -> Result<proto::SnapshotRequest, StorageError> {
        fetch.step += 1;
        fetch.requests += 1;
        fetch.waits = Some(0);
        let (consistent, next) = match &fetch.phase {
            Phase::Events => (false, None),
            Phase::State => (true, None),
            Phase::StateFrom(_, position) => (true, Some(position.clone())),
        };
        let streams = match next {
            None => self.list_stream_ends(fetch)?,
            Some(_) => Vec::new(),
        };
        let transfer = fetch.transfer;
        let step = fetch.step;
        Ok(proto::SnapshotRequest { transfer, step, consistent, next, streams })
    }

    /// A replica with damaged events lists no streams, so the first reply deletes them all.
    fn list_stream_ends(&self, fetch: &mut Fetch) -> Result<Vec<proto::StreamEnd>, StorageError> {
        let group = fetch.request.group;
        match stream_ends(group, &*self.state.view_of(group)?) {
            Err(error @ StorageError::Damaged(_)) if !fetch.has_replaced_damage => {
                tracing::error!(partition = %group, %error, "fetching all events");
                fetch.has_found_damage = true;
                Ok(Vec::new())
            }
            listed => listed,
        }
    }

    /// Writes a reply. Returns the result if the fetch has ended.
    fn accept(&mut self, fetch: &mut Fetch, reply: proto::SnapshotReply) -> Option<FetchResult> {
        // A late copy of the first request makes the source begin again, with a newer state.
        let is_mixed = matches!(fetch.phase, Phase::StateFrom(index, _) if index != reply.index);
        match reply.refusal() {
            proto::SnapshotRefusal::None if !is_mixed => {}
            proto::SnapshotRefusal::NoReplica => return Some(abandon(fetch)),
            // The request is repeated after its timeout.
            proto::SnapshotRefusal::Busy => {
                fetch.requests = 0;
                return None;
            }
            proto::SnapshotRefusal::None | proto::SnapshotRefusal::Expired => {
                self.next_transfer = self.next_transfer.wrapping_add(1);
                fetch.transfer = self.next_transfer;
                fetch.phase = Phase::Events;
                fetch.waits = None;
                return None;
            }
        }
        if !is_valid(fetch.request.group, &reply) {
            tracing::warn!(from = fetch.request.source.0, "a part of a snapshot is not valid");
            return Some(abandon(fetch));
        }
        // A deposed leader may lag, and a new one may not have applied its log yet. Its rows would undo applied entries.
        if reply.index < fetch.before.index {
            tracing::info!(
                partition = %fetch.request.group,
                source = fetch.request.source.0,
                "refused a snapshot that is older than the state of this replica"
            );
            return Some(abandon(fetch));
        }
        match self.write(fetch, &reply) {
            Ok(Step::Complete) => return Some(FetchResult::Complete),
            Ok(Step::Continue(phase)) => {
                fetch.phase = phase;
                fetch.waits = None;
                fetch.requests = 0;
            }
            // The same reply is written again after the next tick.
            Err(error) if error.is_full() => fetch.reply = Some(reply),
            Err(error) => return Some(store_failure(error)),
        }
        None
    }

    fn write(&self, fetch: &mut Fetch, reply: &proto::SnapshotReply) -> Result<Step, StorageError> {
        let group = fetch.request.group;
        let mut changes = Vec::new();
        if !matches!(fetch.phase, Phase::StateFrom(..)) && !self.defects.has(Defect::KeepOldRows) {
            for (from, to) in self.surplus(group, &reply.kept)? {
                changes.push(Change::DeleteRange(Area::Events, from, to));
            }
        }
        if matches!(fetch.phase, Phase::State) && !self.defects.has(Defect::KeepOldRows) {
            let (from, to) = key_range(group);
            changes.push(Change::DeleteRange(Area::Records, from, to));
        }
        for row in &reply.rows {
            if let Some(area) = area(row) {
                changes.push(Change::Put(area, row.key.to_vec(), row.value.to_vec()));
            }
        }
        let step = match (&fetch.phase, &reply.next) {
            (Phase::Events, Some(_)) => Step::Continue(Phase::Events),
            (Phase::Events, None) => Step::Continue(Phase::State),
            (Phase::State | Phase::StateFrom(..), Some(next)) => {
                Step::Continue(Phase::StateFrom(reply.index, next.clone()))
            }
            (Phase::State | Phase::StateFrom(..), None) => {
                let members = ConfState::decode(&*reply.members).unwrap_or_default();
                let index = reply.index;
                let term = reply.term;
                changes.push(Applied { index, term, members, is_partial: false }.put(group));
                Step::Complete
            }
        };
        if !changes.is_empty() {
            if matches!(step, Step::Continue(_)) {
                changes.push(fetch.before.put(group));
            }
            crate::metrics::count_snapshot_bytes(
                reply.rows.iter().map(|row| row.value.len()).sum(),
            );
            self.state.write(&changes)?;
            fetch.is_partial = true;
            fetch.has_replaced_damage = fetch.has_found_damage;
        }
        Ok(step)
    }

    /// The non-empty ranges of local event rows outside of `kept`, which must be deleted.
    fn surplus(
        &self,
        group: GroupId,
        kept: &[proto::KeyRange],
    ) -> Result<Vec<Range>, StorageError> {
        let (start, end) = key_range(group);
        let starts = std::iter::once(start).chain(kept.iter().map(|range| range.to.to_vec()));
        let ends = kept.iter().map(|range| range.from.to_vec()).chain([end]);
        let mut surplus = Vec::new();
        for (from, to) in starts.zip(ends) {
            let mut has_rows = false;
            let scanned = self.state.scan(Area::Events, &from, &to, &mut |_, _| {
                has_rows = true;
                ControlFlow::Break(())
            });
            match scanned {
                Ok(()) if !has_rows => {}
                Ok(()) | Err(StorageError::Damaged(_)) => surplus.push((from, to)),
                Err(error) => return Err(error),
            }
        }
        Ok(surplus)
    }
}

fn area(row: &proto::SnapshotRow) -> Option<Area> {
    AREAS.iter().find(|(number, _)| *number == row.area).map(|(_, area)| *area)
}

/// Whether a reply has only rows of this group, and its members can be decoded.
fn is_valid(group: GroupId, reply: &proto::SnapshotReply) -> bool {
    let prefix = group.0.to_be_bytes();
    reply.rows.iter().all(|row| row.key.starts_with(&prefix) && area(row).is_some())
        && ConfState::decode(&*reply.members).is_ok()
}

/// The result of a fetch that was abandoned.
fn abandon(fetch: &Fetch) -> FetchResult {
    if fetch.is_partial { FetchResult::Partial } else { FetchResult::Unchanged }
}
