//! Hashes all rows under a key prefix. Equal rows give the same hash on every machine and with every store.

use std::ops::ControlFlow;

pub use crate::storage::prefix_end;
use crate::storage::{Area, StateView, StorageError};

/// Hash (64-bit FNV-1a, lengths included) of every row of both areas whose key starts with `prefix`.
pub fn digest(store: &dyn StateView, prefix: &[u8]) -> Result<u64, StorageError> {
    let mut hash = 0xcbf2_9ce4_8422_2325;
    for (mark, area) in [(b"r", Area::Records), (b"e", Area::Events)] {
        feed(&mut hash, mark);
        store.scan(area, prefix, &prefix_end(prefix), &mut |key, value| {
            feed(&mut hash, key);
            feed(&mut hash, value);
            ControlFlow::Continue(())
        })?;
    }
    Ok(hash)
}

fn feed(hash: &mut u64, bytes: &[u8]) {
    let length = (bytes.len() as u64).to_le_bytes();
    for byte in length.iter().chain(bytes) {
        *hash = (*hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
}
