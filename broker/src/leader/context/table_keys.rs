//! Issues the [`TableKey`] of a message whose position in its event log does not identify it.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ironhub_domain::event::TableKey;

use crate::clock;

/// Returns the first of `count` new keys.
pub(crate) fn reserve_table_keys(count: usize) -> TableKey {
    // Far from the sequence numbers and from the ids of other nodes.
    static NEXT: LazyLock<AtomicU64> =
        LazyLock::new(|| rand::random_range(1 << 61..1_u64 << 62).into());
    TableKey { time: clock::now(), id: NEXT.fetch_add(count as u64, Ordering::Relaxed) }
}
