//! Applied state in memory that forgets unflushed writes at a crash.
//!
//! * Clones of a [`MemoryStore`] share the state.
//! * [`MemoryStore::crash`] keeps the flushed batches and a random prefix of the others.
//! * [`MemoryStore::set_full`] makes writes and flushes fail as a full disk does.
//! * [`MemoryStore::set_backpressure`] asks writers to wait, as RocksDB does while flushes lag behind.
//! * [`MemoryStore::damage`] makes the records of a prefix unreadable.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use parking_lot::RwLock;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::digest::prefix_end;
use crate::storage::{
    Area, Change, DamagedGroups, Direction, StateStore, StateView, StorageError, Visit,
};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// [`StateStore`] in memory; a cheap handle.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<RwLock<State>>, Arc<DamagedGroups>);

#[derive(Default)]
struct State {
    live: Areas,
    flushed: Areas,
    /// Batches since the last flush.
    pending: Vec<Vec<Change>>,
    full: bool,
    fails_flushes: bool,
    has_backpressure: bool,
    damaged: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
struct Areas {
    records: Rows,
    events: Rows,
}

impl Areas {
    fn area(&self, area: Area) -> &Rows {
        match area {
            Area::Records => &self.records,
            Area::Events => &self.events,
        }
    }

    fn area_mut(&mut self, area: Area) -> &mut Rows {
        match area {
            Area::Records => &mut self.records,
            Area::Events => &mut self.events,
        }
    }

    fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Put(area, key, value) => {
                    self.area_mut(*area).insert(key.clone(), value.clone());
                }
                Change::Delete(area, key) => {
                    self.area_mut(*area).remove(key);
                }
                Change::DeleteRange(area, from, to) => {
                    let rows = self.area_mut(*area);
                    let doomed: Vec<_> =
                        range(rows, from, to).map(|(key, _)| key.clone()).collect();
                    doomed.iter().for_each(|key| {
                        rows.remove(key);
                    });
                }
            }
        }
    }
}

/// Rows in `from..to`; an empty or reversed range has none.
fn range<'a>(
    rows: &'a Rows,
    from: &[u8],
    to: &[u8],
) -> impl DoubleEndedIterator<Item = (&'a Vec<u8>, &'a Vec<u8>)> {
    let to = to.max(from);
    rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)))
}

impl MemoryStore {
    /// An empty store.
    pub fn new() -> MemoryStore {
        MemoryStore::default()
    }

    /// Loses a suffix of the batches that were not flushed; `seed` decides how many stay.
    pub fn crash(&self, seed: u64) {
        let mut state = self.0.write();
        let mut rng = StdRng::seed_from_u64(seed);
        let kept = rng.random_range(0..=state.pending.len());
        let pending = std::mem::take(&mut state.pending);
        pending[..kept].iter().for_each(|changes| state.flushed.apply(changes));
        state.live = state.flushed.clone();
        state.full = false;
        state.fails_flushes = false;
    }

    /// An independent copy of the flushed state.
    pub fn fork(&self) -> MemoryStore {
        let flushed = self.0.read().flushed.clone();
        let state = State { live: flushed.clone(), flushed, ..State::default() };
        MemoryStore(Arc::new(RwLock::new(state)), Arc::default())
    }

    /// Makes writes and flushes fail as on a full disk, or work again.
    pub fn set_full(&self, full: bool) {
        self.0.write().full = full;
    }

    /// Makes flushes fail until the next crash.
    pub fn fail_flushes(&self) {
        self.0.write().fails_flushes = true;
    }

    /// Switches backpressure on or off; see [`StateStore::has_room`].
    pub fn set_backpressure(&self, has_backpressure: bool) {
        self.0.write().has_backpressure = has_backpressure;
    }

    /// Makes reads of records with this prefix fail, until they are deleted by range.
    pub fn damage(&self, prefix: &[u8]) {
        self.0.write().damaged = Some(prefix.to_vec());
    }
}

impl State {
    fn check_readable(&self, area: Area, from: &[u8], to: &[u8]) -> Result<(), StorageError> {
        match self.damaged.as_ref().filter(|_| area == Area::Records) {
            Some(prefix) if from < prefix_end(prefix).as_slice() && prefix.as_slice() < to => {
                Err(StorageError::Damaged("block checksum does not match".into()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_room(&self) -> Result<(), StorageError> {
        if self.full {
            return Err(StorageError::Engine { message: "no space left".into(), full: true });
        }
        Ok(())
    }
}

impl StateView for MemoryStore {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let state = self.0.read_recursive();
        self.1.check(key, state.check_readable(area, key, &[key, &[0]].concat()))?;
        Ok(state.live.area(area).get(key).cloned())
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let Range { start: from, end: to } = keys;
        // Recursive, so that a visitor may read the store.
        let state = self.0.read_recursive();
        self.1.check(from, state.check_readable(area, from, to))?;
        let mut rows = direction.order(range(state.live.area(area), from, to));
        while rows.next().is_some_and(|(key, value)| visit(key, value).is_continue()) {}
        Ok(())
    }
}

impl StateStore for MemoryStore {
    fn has_room(&self) -> bool {
        !self.0.read().has_backpressure
    }

    fn write(&self, changes: &[Change]) -> Result<(), StorageError> {
        let mut state = self.0.write();
        state.check_room()?;
        state.damaged.take_if(|prefix| changes.iter().any(|change| matches!(change, Change::DeleteRange(_, from, to) if from <= prefix && &*prefix < to)));
        state.live.apply(changes);
        state.pending.push(changes.to_vec());
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        let mut state = self.0.write();
        state.check_room()?;
        if state.fails_flushes {
            return Err(StorageError::Engine { message: "the flush fails".into(), full: false });
        }
        let pending = std::mem::take(&mut state.pending);
        pending.iter().for_each(|changes| state.flushed.apply(changes));
        Ok(())
    }

    fn view(&self) -> Result<Box<dyn StateView>, StorageError> {
        let state = self.0.read_recursive();
        let rows = state.live.clone();
        let damaged = state.damaged.clone();
        let state = State { live: rows, damaged, ..State::default() };
        Ok(Box::new(MemoryStore(Arc::new(RwLock::new(state)), Arc::clone(&self.1))))
    }

    fn damaged_groups(&self) -> &DamagedGroups {
        &self.1
    }

    fn bytes(&self) -> u64 {
        let state = self.0.read();
        let rows = state.live.records.iter().chain(&state.live.events);
        rows.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
