//! Memory for partial deliveries: messages of which only some transfers have arrived.
//!
//! A client can serve many devices on one connection and send a large message for each of them at the same time. A
//! limit per connection that allows this would be too high to protect the node. Flow control does not help: the hub
//! does not know which message the client will complete first, and closing the session window would stop all of them
//! (OASIS AMQP 1.0 2.5.6).
//!
//! Therefore each connection can always use [`REASSEMBLY_BYTES_PER_CONNECTION`], and takes more from a pool that all
//! connections share. If the pool is empty, only the link that needs more memory is detached.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::limits::REASSEMBLY_BYTES_PER_CONNECTION;

/// Memory for partial deliveries that all connections share.
#[derive(Debug)]
pub struct ReassemblyPool {
    available: AtomicUsize,
}

impl ReassemblyPool {
    pub fn new(bytes: usize) -> Self {
        Self { available: AtomicUsize::new(bytes) }
    }

    pub fn available(&self) -> usize {
        self.available.load(Ordering::Relaxed)
    }

    fn take(&self, bytes: usize) -> bool {
        self.available
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(bytes))
            .is_ok()
    }

    fn give_back(&self, bytes: usize) {
        self.available.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The memory that the partial deliveries of one connection use. Returns its share to the pool when dropped.
#[derive(Debug)]
pub(super) struct ReassemblyMemory {
    used: usize,
    pool: Arc<ReassemblyPool>,
}

impl ReassemblyMemory {
    pub(super) fn new(pool: Arc<ReassemblyPool>) -> Self {
        Self { used: 0, pool }
    }

    /// Adds `bytes`. Changes nothing and returns false if the pool has too few bytes.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let more = pool_bytes(self.used + bytes) - pool_bytes(self.used);
        let reserved = more == 0 || self.pool.take(more);
        if reserved {
            self.used += bytes;
        }
        reserved
    }

    pub(super) fn release(&mut self, bytes: usize) {
        let remaining = self.used.saturating_sub(bytes);
        let less = pool_bytes(self.used) - pool_bytes(remaining);
        if less > 0 {
            self.pool.give_back(less);
        }
        self.used = remaining;
    }

    pub(super) fn clear(&mut self) {
        self.release(self.used);
    }
}

impl Drop for ReassemblyMemory {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The part of `bytes` that comes from the pool.
fn pool_bytes(bytes: usize) -> usize {
    bytes.saturating_sub(REASSEMBLY_BYTES_PER_CONNECTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_memory_beyond_the_guaranteed_part_from_the_pool_and_returns_it() {
        let pool = Arc::new(ReassemblyPool::new(100));
        let mut one = ReassemblyMemory::new(pool.clone());
        let mut two = ReassemblyMemory::new(pool.clone());
        assert!(one.try_reserve(REASSEMBLY_BYTES_PER_CONNECTION));
        assert_eq!(pool.available(), 100);
        assert!(one.try_reserve(60) && two.try_reserve(REASSEMBLY_BYTES_PER_CONNECTION + 40));
        assert_eq!(pool.available(), 0);
        assert!(!one.try_reserve(1), "the pool is empty");
        one.release(10);
        assert_eq!(pool.available(), 10);
        assert!(two.try_reserve(10) && !two.try_reserve(1));
        one.release(70);
        assert_eq!(pool.available(), 50, "the guaranteed part does not belong to the pool");
        drop((one, two));
        assert_eq!(pool.available(), 100);
    }
}
