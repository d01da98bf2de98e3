//! The memory limit of one connection.
//!
//! The connection counts the memory that it uses itself: sessions, links, `attach` frames, partial deliveries, and
//! messages that wait for the client's session window. The caller reports the memory that it uses for the connection
//! with [`super::Connection::set_budget`].

/// Bytes counted for a session, without its links.
pub(super) const SESSION_BYTES: usize = 256;

/// Bytes counted for a link, without its `attach` frame: the state that this crate and the caller keep for it.
pub(super) const LINK_BYTES: usize = 256;

/// Frees the spare places of a list that has lost most of its items, because the budget counts only the items.
pub(super) fn shrink_unused<T>(items: &mut Vec<T>) {
    if items.len() < items.capacity() / 2 {
        items.shrink_to(items.len() + items.len() / 2);
    }
}

/// There is no limit until [`MemoryBudget::set`] is called.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    limit: usize,
    /// Bytes that the caller uses.
    caller: usize,
    /// Bytes that the connection uses.
    connection: usize,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self { limit: usize::MAX, caller: 0, connection: 0 }
    }
}

impl MemoryBudget {
    pub(super) fn set(&mut self, limit: usize, caller: usize) {
        (self.limit, self.caller) = (limit, caller);
    }

    pub(super) fn has_room(&self, more: usize) -> bool {
        self.connection.saturating_add(self.caller).saturating_add(more) <= self.limit
    }

    /// Adds `bytes` if they fit. Otherwise changes nothing and returns false.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let fits = self.has_room(bytes);
        if fits {
            self.connection += bytes;
        }
        fits
    }

    /// Adds bytes that are already allocated, even if they exceed the limit. The next [`MemoryBudget::has_room`] then
    /// returns false.
    pub(super) fn add(&mut self, bytes: usize) {
        self.connection += bytes;
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.connection = self.connection.saturating_sub(bytes);
    }

    /// Bytes that the connection uses.
    pub(super) fn used(&self) -> usize {
        self.connection
    }

    pub(super) fn clear(&mut self) {
        self.connection = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_covers_the_memory_of_connection_and_caller() {
        let mut budget = MemoryBudget::default();
        assert!(budget.try_reserve(1 << 40), "no limit yet");
        budget.clear();
        budget.set(100, 40);
        assert!(budget.try_reserve(60) && !budget.try_reserve(1));
        budget.release(10);
        assert!(budget.try_reserve(10));
        budget.set(100, 41);
        assert!(!budget.has_room(0), "the caller uses more");
        budget.set(200, 41);
        budget.add(100);
        assert!(!budget.has_room(0));
    }
}
