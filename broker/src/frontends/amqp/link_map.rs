//! A map of links that needs little memory for few entries.

use ironhub_wire::amqp::LinkId;

/// A vector, sorted by link. Every idle connection has one, and the smallest node of a B-tree would allocate space for
/// eleven entries. New links usually have the highest handle, so inserting is fast even with thousands of links.
#[derive(Debug)]
pub(super) struct LinkMap<V>(Vec<(LinkId, V)>);

/// Up to this size, the vector grows by one entry at a time.
const EXACT_MAX: usize = 8;

impl<V> Default for LinkMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V> LinkMap<V> {
    pub(super) fn get(&self, link: LinkId) -> Option<&V> {
        let at = self.find(link).ok()?;
        self.0.get(at).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut V> {
        let at = self.find(link).ok()?;
        self.0.get_mut(at).map(|(_, value)| value)
    }

    pub(super) fn contains(&self, link: LinkId) -> bool {
        self.find(link).is_ok()
    }

    /// Inserts a value and replaces the previous value of the link.
    pub(super) fn insert(&mut self, link: LinkId, value: V) {
        match self.find(link) {
            Ok(at) => self.0[at].1 = value,
            Err(at) => {
                if self.0.len() < EXACT_MAX {
                    self.0.reserve_exact(1);
                }
                self.0.insert(at, (link, value));
            }
        }
    }

    pub(super) fn remove(&mut self, link: LinkId) -> Option<V> {
        let at = self.find(link).ok()?;
        Some(self.0.remove(at).1)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&V) -> bool) {
        self.0.retain(|(_, value)| keep(value));
    }

    pub(super) fn clear(&mut self) {
        self.0 = Vec::new();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &V)> {
        self.0.iter().map(|(link, value)| (*link, value))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (LinkId, &mut V)> {
        self.0.iter_mut().map(|(link, value)| (*link, value))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    fn find(&self, link: LinkId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&link, |(other, _)| *other)
    }
}
