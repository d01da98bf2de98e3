//! The rate limit and the order of the fetches that belong to planned moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::super::limits::TICK;
use crate::machine::GroupId;
use crate::placement::MoveCause;

/// The replicas that move to this node. Other fetches, such as that of a voter that returns, have no limit and come first.
/// Cheap to clone.
#[derive(Clone, Default)]
pub struct IncomingMoves(Arc<Mutex<MoveTable>>);

#[derive(Default)]
struct MoveTable {
    causes: BTreeMap<GroupId, MoveCause>,
    /// The bytes that each move has received since the start of this node.
    fetched: BTreeMap<GroupId, u64>,
    bytes_each_tick: u64,
    /// The bytes that were received ahead of the rate.
    debt: u64,
}

impl IncomingMoves {
    /// Replaces the list of moves, and the limit for all of them together.
    pub fn set(&self, causes: BTreeMap<GroupId, MoveCause>, bytes_per_second: u64) {
        let mut table = self.0.lock();
        table.fetched.retain(|group, _| causes.contains_key(group));
        table.causes = causes;
        table.bytes_each_tick = (bytes_per_second as f64 * TICK.as_secs_f64()).ceil() as u64;
    }

    /// The bytes that a move has received since the start of this node.
    pub fn fetched_bytes(&self, group: GroupId) -> u64 {
        self.0.lock().fetched.get(&group).copied().unwrap_or(0)
    }

    /// Fetches with a lower rank come first.
    pub(super) fn rank(&self, group: GroupId) -> Option<MoveCause> {
        self.0.lock().causes.get(&group).copied()
    }

    pub(super) fn count(&self, group: GroupId, bytes: u64) {
        let mut table = self.0.lock();
        if table.causes.contains_key(&group) {
            *table.fetched.entry(group).or_default() += bytes;
            table.debt += bytes;
        }
    }

    /// Whether a fetch must wait for the next tick.
    pub(super) fn is_ahead(&self, group: GroupId) -> bool {
        let table = self.0.lock();
        table.causes.contains_key(&group) && table.debt >= table.bytes_each_tick
    }

    pub(super) fn tick(&self) {
        let mut table = self.0.lock();
        table.debt = table.debt.saturating_sub(table.bytes_each_tick);
    }
}
