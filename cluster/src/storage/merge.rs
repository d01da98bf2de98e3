//! Scans stored rows together with newer changes.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use super::{StorageError, Visit};

/// The order in which a scan visits keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the first key up.
    Forward,
    /// From the last key down.
    Back,
}

impl Direction {
    /// Iterates over ascending items in this direction.
    pub(crate) fn order<I: DoubleEndedIterator>(
        self,
        mut items: I,
    ) -> impl Iterator<Item = I::Item> {
        std::iter::from_fn(move || match self {
            Self::Forward => items.next(),
            Self::Back => items.next_back(),
        })
    }
}

/// Visits the rows of `scan_stored` and the `newer` ones, which replace or delete (`None`) stored rows with the same key.
/// `newer` is in key order, and `scan_stored` scans in `direction`.
pub(super) fn merge<'a>(
    newer: impl DoubleEndedIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    scan_stored: impl FnOnce(Visit<'_>) -> Result<(), StorageError>,
    direction: Direction,
    visit: Visit<'_>,
) -> Result<(), StorageError> {
    let later = if direction == Direction::Forward { Ordering::Greater } else { Ordering::Less };
    let mut newer = direction.order(newer).peekable();
    let mut visit_with_newer = |stored: Option<(&[u8], &[u8])>| {
        let mut is_replaced = false;
        while let Some((key, value)) =
            newer.next_if(|(key, _)| stored.is_none_or(|row| (*key).cmp(row.0) != later))
        {
            is_replaced = stored.is_some_and(|row| row.0 == key);
            if let Some(value) = value {
                visit(key, value)?;
            }
        }
        match stored {
            Some((key, value)) if !is_replaced => visit(key, value),
            Some(_) | None => ControlFlow::Continue(()),
        }
    };
    let mut flow = ControlFlow::Continue(());
    scan_stored(&mut |key, value| {
        flow = visit_with_newer(Some((key, value)));
        flow
    })?;
    if flow.is_continue() {
        // The scan ends in either case.
        let _ = visit_with_newer(None);
    }
    Ok(())
}
