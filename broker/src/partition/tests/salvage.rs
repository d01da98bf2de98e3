use std::ops::{ControlFlow, Range};

use ironhub_cluster::storage::{Area, Direction, StateView, StorageError, Visit};

use super::*;
use crate::partition::{keys, salvage};

/// A replica in which the rows with these sequence numbers cannot be read.
struct DamagedView(Box<dyn StateView>, Range<u64>);

impl StateView for DamagedView {
    fn get(&self, area: Area, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.0.get(area, key)
    }

    fn scan_in(
        &self,
        direction: Direction,
        area: Area,
        range: Range<&[u8]>,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        let mut is_damaged = false;
        self.0.scan_in(direction, area, range, &mut |key, value| {
            is_damaged =
                area == Area::Events && self.1.contains(&keys::event_row_sequence(key).unwrap());
            if is_damaged { ControlFlow::Break(()) } else { visit(key, value) }
        })?;
        if is_damaged { Err(StorageError::Damaged("bad sector".into())) } else { Ok(()) }
    }
}

#[test]
fn a_scan_lacks_only_the_events_that_are_damaged_in_all_replicas() {
    // The damage of two replicas, and the events that are lost.
    let cases = [
        (3..5, 0..0, 0..0),
        (3..5, 6..20, 0..0),
        (0..20, 0..0, 0..0),
        (3..9, 7..12, 7..9),
        (0..4, 0..2, 0..2),
        (15..20, 18..20, 18..20),
    ];
    for (own, other, lost) in cases {
        let mut rig = Rig::new();
        let append = |rig: &mut Rig, count| {
            (0..count).for_each(|_| drop(rig.apply(&[batch("d1", 1000, &["a"])])));
            rig.store.view().unwrap()
        };
        let own = DamagedView(append(&mut rig, 20), own);
        // The later events of a newer replica are not in the logs of the first one.
        let other = DamagedView(append(&mut rig, 5), other);
        let mut found = Vec::new();
        let holes = salvage::scan_rest(&own, &[&other], PARTITION, None, &mut |key, _| {
            found.extend(keys::event_row_sequence(key));
            ControlFlow::Continue(())
        });
        assert_eq!(found, Vec::from_iter((0..20).filter(|sequence| !lost.contains(sequence))));
        let holes = Vec::from_iter(holes.unwrap().into_iter().map(|hole| hole.sequences));
        assert_eq!(holes, Vec::from_iter((!lost.is_empty()).then_some(lost)));
    }
}
