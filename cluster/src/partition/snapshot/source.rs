//! The sending side of snapshots. It only answers requests and keeps a view of the store between them.

use std::ops::ControlFlow;

use bytes::Bytes;
use ironhub_proto as proto;
use prost11::Message as _;

use super::super::defect::Defect;
use super::super::limits::{SNAPSHOT_IDLE_TICKS_MAX, SNAPSHOTS_SENT_MAX};
use super::super::record::{Applied, applied_key};
use super::streams::{Range, compare};
use super::{AREAS, SnapshotConfig};
use crate::machine::{GroupId, NodeId};
use crate::storage::{Area, StateStore, StateView, StorageError, key_range};

/// A consistent state that a node is fetching.
struct Transfer {
    node: NodeId,
    group: GroupId,
    number: u64,
    view: Box<dyn StateView>,
    applied: Applied,
    ranges: Vec<(Area, Range)>,
    used_at: u64,
    /// The last rows were sent. The transfer is kept in case that message is lost, but another one may evict it.
    is_complete: bool,
}

/// All transfers of this node to others.
pub(super) struct Source {
    transfers: Vec<Transfer>,
    config: SnapshotConfig,
}

impl Source {
    pub(super) fn new(config: SnapshotConfig) -> Self {
        Self { transfers: Vec::new(), config }
    }

    pub(super) fn tick(&mut self, ticks: u64) {
        self.transfers.retain(|transfer| transfer.used_at + SNAPSHOT_IDLE_TICKS_MAX > ticks);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.transfers.is_empty()
    }

    /// Ends the transfers of a group whose replica is removed.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.transfers.retain(|transfer| transfer.group != group);
    }

    /// The reply to a request, and the log index of the state that is being fetched.
    pub(super) fn answer(
        &mut self,
        node: NodeId,
        group: GroupId,
        request: proto::SnapshotRequest,
        state: &dyn StateStore,
        ticks: u64,
    ) -> Result<(proto::SnapshotReply, Option<u64>), StorageError> {
        let proto::SnapshotRequest { transfer: number, step, consistent, next, streams } = request;
        let mut reply = proto::SnapshotReply { transfer: number, step, ..Default::default() };
        if !consistent {
            let view = state.view_of(group)?;
            match load_complete_state(group, &*view)? {
                Some(applied) => {
                    reply.index = applied.index;
                    let (kept, missing) = compare(group, &*view, &streams)?;
                    let ranges: Vec<_> =
                        missing.into_iter().map(|range| (Area::Events, range)).collect();
                    reply.kept = ranges_to_proto(kept);
                    read(group, &*view, &ranges, None, self.config.chunk_bytes, &mut reply)?;
                }
                None => reply.set_refusal(proto::SnapshotRefusal::NoReplica),
            }
            return Ok((reply, None));
        }
        let place = match self
            .transfers
            .iter()
            .position(|transfer| transfer.node == node && transfer.group == group)
        {
            Some(place) if next.is_some() && self.transfers[place].number == number => place,
            _ if next.is_some() => {
                reply.set_refusal(proto::SnapshotRefusal::Expired);
                return Ok((reply, None));
            }
            place => {
                if let Some(place) = place {
                    self.transfers.swap_remove(place);
                }
                if self.transfers.len() >= SNAPSHOTS_SENT_MAX
                    && let Some(place) =
                        self.transfers.iter().position(|transfer| transfer.is_complete)
                {
                    self.transfers.swap_remove(place);
                }
                if self.transfers.len() >= SNAPSHOTS_SENT_MAX {
                    reply.set_refusal(proto::SnapshotRefusal::Busy);
                    return Ok((reply, None));
                }
                let view = state.view_of(group)?;
                let Some(applied) = load_complete_state(group, &*view)? else {
                    reply.set_refusal(proto::SnapshotRefusal::NoReplica);
                    return Ok((reply, None));
                };
                let (kept, missing) = compare(group, &*view, &streams)?;
                reply.kept = ranges_to_proto(kept);
                let mut ranges: Vec<_> =
                    missing.into_iter().map(|range| (Area::Events, range)).collect();
                ranges.push((Area::Records, key_range(group)));
                let used_at = ticks;
                self.transfers.push(Transfer {
                    node,
                    group,
                    number,
                    view,
                    applied,
                    ranges,
                    used_at,
                    is_complete: false,
                });
                self.transfers.len() - 1
            }
        };
        let transfer = &mut self.transfers[place];
        transfer.used_at = ticks;
        if self.config.defects.has(Defect::MixedSnapshot) {
            transfer.view = state.view_of(group)?;
        }
        reply.index = transfer.applied.index;
        reply.term = transfer.applied.term;
        reply.members = transfer.applied.members.encode_to_vec().into();
        read(group, &*transfer.view, &transfer.ranges, next, self.config.chunk_bytes, &mut reply)?;
        transfer.is_complete = reply.next.is_none();
        Ok((reply, Some(transfer.applied.index)))
    }
}

/// The applied record of a group, or `None` if its state is missing or incomplete.
fn load_complete_state(
    group: GroupId,
    view: &dyn StateView,
) -> Result<Option<Applied>, StorageError> {
    let applied = Applied::load_from(group, view)?;
    Ok(applied.filter(|applied| !applied.is_partial && applied.index > 0))
}

fn ranges_to_proto(ranges: Vec<Range>) -> Vec<proto::KeyRange> {
    let ranges = ranges.into_iter();
    ranges.map(|(from, to)| proto::KeyRange { from: from.into(), to: to.into() }).collect()
}

/// Adds rows from `position` on to a reply, until it is full.
fn read(
    group: GroupId,
    view: &dyn StateView,
    ranges: &[(Area, Range)],
    position: Option<proto::SnapshotPosition>,
    bytes_max: usize,
    reply: &mut proto::SnapshotReply,
) -> Result<(), StorageError> {
    let reserved = applied_key(group);
    let (first, next) = position.map_or((0, None), |at| (at.range as usize, Some(at.key)));
    let mut bytes = 0;
    for (place, (area, (from, to))) in ranges.iter().enumerate().skip(first) {
        let from = next.as_deref().filter(|_| place == first).unwrap_or(from);
        let number = AREAS.iter().find(|(_, known)| known == area).map_or(0, |(number, _)| *number);
        view.scan(*area, from, to, &mut |key, value| {
            if key == reserved {
                return ControlFlow::Continue(());
            }
            let key = Bytes::copy_from_slice(key);
            bytes += key.len() + value.len();
            if bytes > bytes_max && !reply.rows.is_empty() {
                reply.next = Some(proto::SnapshotPosition { range: place as u32, key });
                return ControlFlow::Break(());
            }
            let value = Bytes::copy_from_slice(value);
            reply.rows.push(proto::SnapshotRow { area: number, key, value });
            ControlFlow::Continue(())
        })?;
        if reply.next.is_some() {
            break;
        }
    }
    Ok(())
}
