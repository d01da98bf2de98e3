//! Finds the subscriptions that match a topic.

use std::collections::BTreeMap;

use crate::topics::Serial;

/// A tree with a node for each level of a filter, and a value for each session that uses the filter.
pub(super) struct FilterTree<T> {
    children: BTreeMap<Box<str>, Box<Self>>,
    /// Sorted. Most filters have one session, for which a map would be large.
    values: Vec<(Serial, T)>,
}

impl<T> Default for FilterTree<T> {
    fn default() -> Self {
        Self { children: BTreeMap::new(), values: Vec::new() }
    }
}

impl<T> FilterTree<T> {
    pub(super) fn insert(&mut self, filter: &str, session: Serial, value: T) {
        let node = filter
            .split('/')
            .fold(self, |node, level| node.children.entry(level.into()).or_default());
        match node.search(session) {
            Ok(at) => node.values[at].1 = value,
            Err(at) => node.values.insert(at, (session, value)),
        }
    }

    pub(super) fn remove(&mut self, filter: &str, session: Serial) {
        let (level, rest) = split_level(filter);
        let Some(child) = self.children.get_mut(level) else { return };
        match (rest, child.search(session)) {
            (Some(rest), _) => child.remove(rest, session),
            (None, Ok(at)) => drop(child.values.remove(at)),
            (None, Err(_)) => {}
        }
        if child.children.is_empty() && child.values.is_empty() {
            self.children.remove(level);
        } else if child.values.len() < child.values.capacity() / 4 {
            child.values.shrink_to_fit();
        }
    }

    fn search(&self, session: Serial) -> Result<usize, usize> {
        self.values.binary_search_by_key(&session, |(session, _)| *session)
    }

    /// Appends the values of the filters that match the remaining levels of a topic. Returns the number of nodes that it has visited.
    pub(super) fn find<'a>(
        &'a self,
        topic: Option<&str>,
        found: &mut Vec<&'a (Serial, T)>,
    ) -> usize {
        found.extend(self.children.get("#").into_iter().flat_map(|all| &all.values));
        let Some((level, rest)) = topic.map(split_level) else {
            found.extend(&self.values);
            return 1;
        };
        1 + [level, "+"]
            .into_iter()
            .filter_map(|level| self.children.get(level))
            .map(|child| child.find(rest, found))
            .sum::<usize>()
    }
}

fn split_level(name: &str) -> (&str, Option<&str>) {
    name.split_once('/').map_or((name, None), |(level, rest)| (level, Some(rest)))
}
