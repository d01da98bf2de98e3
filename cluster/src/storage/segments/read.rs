//! Reads of rows, from the store itself or from a view of it.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::cursor::Cursor;
use super::overlay::Overlay;
use super::segment::{Row, Storage};
use super::streams::{Part, Streams};
use super::{SegmentStore, Shared};
use crate::storage::{Area, Direction, StateView, StorageError, Visit};

/// The methods in which a store and its views differ.
trait Source: Send {
    fn storage(&self) -> &Storage;

    fn get_record(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError>;

    fn scan_records(
        &self,
        keys: Range<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), StorageError>;

    fn find_events(&self, keys: Range<&[u8]>) -> Vec<Part>;
}

impl<S: Source> StateView for S {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        if area == Area::Records {
            return self.get_record(key);
        }
        let mut found = None;
        self.scan(area, key, &[key, &[0]].concat(), &mut |_, value| {
            found = Some(value.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        keys: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        match area {
            Area::Records => self.scan_records(keys, direction, visit),
            Area::Events => scan_events(self.storage(), &self.find_events(keys), direction, visit),
        }
    }
}

impl Source for SegmentStore {
    fn storage(&self) -> &Storage {
        &self.shared.storage
    }

    fn get_record(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let newest = self.shared.state.read().records.get(key);
        newest.map_or_else(|| self.storage().records.get(Area::Records, key), Ok)
    }

    fn scan_records(
        &self,
        keys: Range<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let Shared { state, begun, storage, .. } = &*self.shared;
        // If a checkpoint begins before the scan of the record store, that scan may show newer rows than the overlay. This
        // is known before the first row is visited.
        loop {
            let (overlay, before) = {
                let state = state.read();
                (state.records.clone(), begun.load(Ordering::SeqCst))
            };
            let mut is_consistent = None;
            let mut check =
                || *is_consistent.get_or_insert_with(|| begun.load(Ordering::SeqCst) == before);
            overlay.scan(&*storage.records, keys.clone(), direction, &mut |key, value| {
                if check() { visit(key, value) } else { ControlFlow::Break(()) }
            })?;
            if check() {
                return Ok(());
            }
        }
    }

    fn find_events(&self, keys: Range<&[u8]>) -> Vec<Part> {
        self.shared.state.read().streams.find(keys.start, keys.end)
    }
}

/// The state at one moment. It keeps the files of its streams.
pub(super) struct SegmentView {
    storage: Arc<Storage>,
    stored: Box<dyn StateView>,
    records: Overlay,
    streams: Streams,
}

impl SegmentView {
    pub(super) fn new(
        shared: &Shared,
        select: impl FnOnce(&Streams) -> Streams,
    ) -> Result<Self, StorageError> {
        let state = shared.state.read();
        Ok(Self {
            storage: Arc::clone(&shared.storage),
            stored: shared.storage.records.view()?,
            records: state.records.clone(),
            streams: select(&state.streams),
        })
    }
}

impl Source for SegmentView {
    fn storage(&self) -> &Storage {
        &self.storage
    }

    fn get_record(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.records.get(key).map_or_else(|| self.stored.get(Area::Records, key), Ok)
    }

    fn scan_records(
        &self,
        keys: Range<&[u8]>,
        direction: Direction,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.records.scan(&*self.stored, keys, direction, visit)
    }

    fn find_events(&self, keys: Range<&[u8]>) -> Vec<Part> {
        self.streams.find(keys.start, keys.end)
    }
}

fn scan_events(
    storage: &Storage,
    parts: &[Part],
    direction: Direction,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    for part in direction.order(parts.iter()) {
        let mut key = [&part.prefix[..], &[0; 8]].concat();
        let visit = &mut |row: &Row| {
            key[part.prefix.len()..].copy_from_slice(&row.number.to_be_bytes());
            visit(&key, &row.value)
        };
        for (segment, numbers) in direction.order(part.segments()) {
            let seek = |number| Cursor::seek(storage, segment, &part.prefix, number);
            let flow = match direction {
                Direction::Forward => scan_forward(seek(numbers.start)?, numbers, visit)?,
                Direction::Back => scan_back(seek, numbers, visit)?,
            };
            if flow.is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

type VisitRow<'a> = &'a mut dyn FnMut(&Row) -> ControlFlow<()>;

fn scan_forward(
    cursor: Cursor<'_>,
    numbers: Range<u64>,
    visit: VisitRow<'_>,
) -> Result<ControlFlow<()>, StorageError> {
    read_until(cursor, numbers.end, &mut |row| {
        if row.number < numbers.start { ControlFlow::Continue(()) } else { visit(row) }
    })
}

/// Rows can be decoded only forwards, so this reads one block of the index after the other.
fn scan_back<'a>(
    seek: impl Fn(u64) -> Result<Cursor<'a>, StorageError>,
    mut numbers: Range<u64>,
    visit: VisitRow<'_>,
) -> Result<ControlFlow<()>, StorageError> {
    while !numbers.is_empty() {
        let mut block = Vec::new();
        let cursor = seek(numbers.end - 1)?;
        let start = cursor.start;
        // The visitor never breaks.
        let _ = read_until(cursor, numbers.end, &mut |row| {
            block.push(row.clone());
            ControlFlow::Continue(())
        })?;
        let mut rows = block.iter().rev().take_while(|row| row.number >= numbers.start);
        if rows.try_for_each(&mut *visit).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        numbers.end = start;
    }
    Ok(ControlFlow::Continue(()))
}

/// Visits the rows below `end`.
fn read_until(
    mut cursor: Cursor<'_>,
    end: u64,
    visit: VisitRow<'_>,
) -> Result<ControlFlow<()>, StorageError> {
    while let Some(row) = cursor.next_row()?.filter(|row| row.number < end) {
        if visit(&row).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        if row.number + 1 == end {
            break;
        }
    }
    Ok(ControlFlow::Continue(()))
}
