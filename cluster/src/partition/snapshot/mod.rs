//! Snapshots: the state of a group, for a replica that needs entries which the leader has already compacted.
//!
//! The replica pulls the snapshot one message at a time, so neither side holds more than one message in memory. This
//! module runs on its own thread.
//!
//! 1. The leader offers a snapshot: only a position in the log (`ready.rs`). The engine of the follower answers with a
//!    [`FetchRequest`].
//! 2. The [`Fetcher`] first gets the event rows that it lacks. They are most of the data and never change, so an
//!    interrupted fetch
//!    continues after the last row, even from another node.
//! 3. Then it gets one consistent state: the last event rows, and all records. Meanwhile the [`Source`] keeps a view
//!    of its store, and the log entries that follow this view.
//! 4. The replica is reopened at the index of the new state (`group.rs`).
//!
//! From the first row until the last, the state is marked as partial. After a crash in between, the replica fetches
//! again instead of running with a mix of two states.

mod fetcher;
mod moves;
mod source;
mod streams;

use std::sync::Arc;

use bytes::Bytes;
use ironhub_proto as proto;
use prost::Message as _;

use self::fetcher::Fetcher;
pub use self::moves::IncomingMoves;
use self::source::Source;
use super::defect::Defects;
use super::error::NodeError;
use super::limits::SNAPSHOT_CHUNK_BYTES;
use super::output::{FetchRequest, FetchResult};
use super::transport::{MessageKind, PeerMessage};
use crate::machine::{GroupId, NodeId, ReplicaId};
use crate::storage::{Area, StateStore, StorageError, delete_group};

/// The numbers that identify the areas in messages.
const AREAS: [(u32, Area); 2] = [(1, Area::Records), (2, Area::Events)];

/// The work from one [`Snapshots::poll`].
#[derive(Debug, Default)]
pub struct SnapshotOutput {
    /// Messages to other nodes.
    pub messages: Vec<(NodeId, PeerMessage)>,
    /// Fetches that have ended, for [`Engine::on_fetched`](super::Engine::on_fetched).
    pub fetched: Vec<(GroupId, ReplicaId, FetchResult)>,
    /// Groups whose state is deleted, for [`Engine::on_deleted`](super::Engine::on_deleted).
    pub deleted: Vec<GroupId>,
    /// Groups and log indexes of the snapshots that other nodes fetch, for
    /// [`Engine::on_serving`](super::Engine::on_serving).
    pub serving: Vec<(GroupId, u64)>,
}

impl SnapshotOutput {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        let Self { messages, fetched, deleted, serving } = self;
        messages.is_empty() && fetched.is_empty() && deleted.is_empty() && serving.is_empty()
    }
}

/// Settings of [`Snapshots`].
#[derive(Clone, Copy, Debug)]
pub struct SnapshotConfig {
    /// The first transfer id. Must differ at each start, so that replies to an earlier process are not accepted.
    pub seed: u64,
    /// Bytes of rows in one message (at least one row).
    pub chunk_bytes: usize,
    /// Deliberate defects; none outside tests.
    pub defects: Defects,
}

impl SnapshotConfig {
    /// Default settings.
    pub fn new(seed: u64) -> Self {
        Self { seed, chunk_bytes: SNAPSHOT_CHUNK_BYTES, defects: Defects::default() }
    }
}

/// Sends and fetches the snapshots of a node, and deletes the state of removed replicas.
pub struct Snapshots {
    state: Arc<dyn StateStore>,
    source: Source,
    fetcher: Fetcher,
    deletions: Vec<GroupId>,
    ticks: u64,
    out: SnapshotOutput,
}

impl Snapshots {
    /// Snapshots of the groups in `state`.
    pub fn new(state: Arc<dyn StateStore>, config: SnapshotConfig) -> Self {
        Self {
            source: Source::new(config),
            fetcher: Fetcher::new(Arc::clone(&state), config),
            state,
            deletions: Vec::new(),
            ticks: 0,
            out: SnapshotOutput::default(),
        }
    }

    /// Queues a fetch. Fetches run one at a time.
    pub fn fetch(&mut self, request: FetchRequest) {
        self.fetcher.fetch(request);
    }

    /// Limits and measures the fetches of planned moves, from any thread.
    pub fn moves(&self) -> IncomingMoves {
        self.fetcher.moves.clone()
    }

    /// Deletes the state of a group whose replica was removed.
    pub fn delete(&mut self, group: GroupId) {
        self.fetcher.cancel(group);
        self.source.forget(group);
        self.deletions.push(group);
    }

    /// Handles a message of kind [`MessageKind::Snapshot`].
    pub fn receive(&mut self, from: NodeId, group: GroupId, payload: Bytes) {
        let Ok(proto::SnapshotMessage { request, reply }) = proto::SnapshotMessage::decode(payload)
        else {
            tracing::debug!(from = from.0, "cannot decode a snapshot message");
            return;
        };
        if let Some(reply) = reply {
            self.fetcher.receive(from, group, reply);
        }
        let Some(request) = request else { return };
        match self.source.answer(from, group, request, &*self.state, self.ticks) {
            Ok((reply, index)) => {
                self.out.serving.extend(index.map(|index| (group, index)));
                let reply = proto::SnapshotMessage { request: None, reply: Some(reply) };
                self.out.messages.push((from, message(group, reply)));
            }
            Err(error) => tracing::error!(partition = %group, %error, "cannot send a snapshot"),
        }
    }

    /// Whether no transfer, fetch or deletion is pending, so that [`tick`](Self::tick) need not be called.
    pub fn is_idle(&self) -> bool {
        self.source.is_idle() && self.fetcher.is_idle() && self.deletions.is_empty()
    }

    /// Whether this node waits for a snapshot, and so needs each tick in time.
    pub fn is_fetching(&self) -> bool {
        !self.fetcher.is_idle()
    }

    /// Advances time by one [`TICK`](super::limits::TICK).
    pub fn tick(&mut self) {
        self.ticks += 1;
        self.source.tick(self.ticks);
        self.fetcher.tick();
    }

    /// Returns the work to do now, and whether more work waits until the state store accepts writes.
    pub fn poll(&mut self) -> (SnapshotOutput, bool) {
        let mut failed = Vec::new();
        for group in std::mem::take(&mut self.deletions) {
            match self.state.write(&delete_group(group)) {
                Ok(()) => self.out.deleted.push(group),
                // The next poll tries again. If the error is permanent, the engine gets it too and stops the node.
                Err(_) => failed.push(group),
            }
        }
        self.deletions = failed;
        let waits = self.fetcher.poll(&mut self.out);
        (std::mem::take(&mut self.out), waits)
    }
}

fn message(group: GroupId, message: proto::SnapshotMessage) -> PeerMessage {
    PeerMessage { group, kind: MessageKind::Snapshot, payload: message.encode_to_vec().into() }
}

fn store_failure(error: StorageError) -> FetchResult {
    FetchResult::Failed(NodeError::Storage(error))
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::super::record::Applied;
    use super::*;
    use crate::placement::MoveCause;
    use crate::storage::Change;
    use crate::testing::{MemoryStore, digest};

    const GROUP: GroupId = GroupId(3);

    /// Gives all records the index as their value.
    fn advance(store: &MemoryStore, index: u8) {
        let records = (1..=3).map(|key| [&GROUP.0.to_be_bytes()[..], &[0x40, key]].concat());
        let records = records.map(|key| Change::Put(Area::Records, key, vec![index]));
        let applied = Applied { index: index.into(), term: 1, ..Applied::default() };
        store
            .write(&records.chain([applied.put(GROUP)]).collect::<Vec<_>>())
            .expect("memory store");
    }

    #[test]
    fn a_move_keeps_its_rate_and_yields_to_a_voter() {
        let stores = [MemoryStore::new(), MemoryStore::new()];
        let config = SnapshotConfig { chunk_bytes: 1, ..SnapshotConfig::new(1) };
        let [mut source, mut fetcher] =
            stores.clone().map(|store| Snapshots::new(Arc::new(store), config));
        advance(&stores[0], 1);
        let mut exchange =
            |fetcher: &mut Snapshots| {
                let mut ended = Vec::new();
                loop {
                    let (mut out, _) = fetcher.poll();
                    ended.extend(out.fetched.iter().map(|(group, ..)| *group));
                    let Some((_, request)) = out.messages.pop() else { return ended };
                    source.receive(NodeId(2), request.group, request.payload);
                    source.poll().0.messages.into_iter().for_each(|(_, reply)| {
                        fetcher.receive(NodeId(1), reply.group, reply.payload)
                    });
                }
            };
        // One byte in each tick. A row has seven.
        fetcher.moves().set([(GROUP, MoveCause::Balance)].into(), 20);
        let request =
            FetchRequest { group: GROUP, replica: ReplicaId::new(NodeId(2), 0), source: NodeId(1) };
        fetcher.fetch(request);
        for fetched in [7, 7, 7, 7, 7, 7, 7, 14] {
            assert_eq!(
                (exchange(&mut fetcher), fetcher.moves().fetched_bytes(GROUP)),
                (vec![], fetched)
            );
            fetcher.tick();
        }
        fetcher.fetch(FetchRequest { group: GroupId(4), ..request });
        assert_eq!(exchange(&mut fetcher), [GROUP, GroupId(4)], "the move must give way");
    }

    #[test]
    fn a_late_copy_of_any_request_does_not_mix_two_states() {
        for repeated in 0..3 {
            let stores = [MemoryStore::new(), MemoryStore::new()];
            let config = SnapshotConfig { chunk_bytes: 1, ..SnapshotConfig::new(1) };
            let [mut source, mut fetcher] =
                stores.clone().map(|store| Snapshots::new(Arc::new(store), config));
            advance(&stores[0], 1);
            let replica = ReplicaId::new(NodeId(2), 0);
            fetcher.fetch(FetchRequest { group: GROUP, replica, source: NodeId(1) });
            let mut step = 0;
            while let Some((_, request)) = fetcher.poll().0.messages.pop() {
                source.receive(NodeId(2), GROUP, request.payload.clone());
                if step == repeated {
                    advance(&stores[0], 2);
                    source.receive(NodeId(2), GROUP, request.payload);
                }
                for (_, reply) in source.poll().0.messages {
                    fetcher.receive(NodeId(1), GROUP, reply.payload);
                }
                step += 1;
            }
            let applied = Applied::load(GROUP, &stores[1]).unwrap().unwrap();
            advance(&stores[0], applied.index as u8);
            let [expected, found] = stores.map(|store| digest(&store, &[0]).unwrap());
            assert_eq!(found, expected, "request {repeated}");
        }
    }
}
