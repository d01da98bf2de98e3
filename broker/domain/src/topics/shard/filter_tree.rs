//! Finds the subscriptions that match a topic.

use std::collections::BTreeMap;

use super::session::Session;
use super::subscriptions::Subscriber;
use crate::topics::name::split_level;
use crate::topics::{Grants, Owner, Serial, SessionKey};

/// The subscriptions of a shard, except shared ones.
#[derive(Default)]
pub(super) struct Filters {
    common: FilterTree,
    /// In the common tree, an account could slow down the publishers of topics for which it has no rule.
    wide: BTreeMap<Owner, WideFilters>,
}

/// The filters of one account that are wider than its rules.
struct WideFilters {
    /// Of any of its sessions.
    key: SessionKey,
    grants: Grants,
    tree: FilterTree,
}

impl Filters {
    /// Adds or replaces a subscription. After a change of the session's rules, it must be removed first.
    pub(super) fn insert(&mut self, filter: &str, session: &Session, subscriber: Subscriber) {
        let (key, mut tree) = (&session.record.key, &mut self.common);
        if session.grants.is_wide(key, filter) {
            let wide = self.wide.entry(key.owner.clone()).or_insert_with(|| WideFilters {
                key: key.clone(),
                grants: Grants::default(),
                tree: FilterTree::default(),
            });
            wide.grants = session.grants.clone();
            tree = &mut wide.tree;
        }
        tree.insert(filter, session.serial, subscriber);
    }

    pub(super) fn remove(&mut self, filter: &str, session: &Session) {
        let owner = &session.record.key.owner;
        self.common.remove(filter, session.serial);
        if let Some(wide) = self.wide.get_mut(owner) {
            wide.tree.remove(filter, session.serial);
            if wide.tree.children.is_empty() {
                self.wide.remove(owner);
            }
        }
    }

    /// Appends the subscriptions that match a topic, with their sessions. Returns the number of steps.
    pub(super) fn find<'a>(
        &'a self,
        topic: &str,
        found: &mut Vec<&'a (Serial, Subscriber)>,
    ) -> usize {
        let readers =
            self.wide.values().filter(|wide| wide.grants.allows_any_client(&wide.key, topic));
        let trees = readers.map(|wide| &wide.tree).chain([&self.common]);
        self.wide.len() + trees.map(|tree| tree.find(Some(topic), found)).sum::<usize>()
    }
}

/// A tree with a node for each level of a filter, and a value for each session that uses the filter.
#[derive(Default)]
struct FilterTree {
    children: BTreeMap<Box<str>, Box<Self>>,
    /// Sorted. Most filters have one session, for which a map would be large.
    values: Vec<(Serial, Subscriber)>,
}

impl FilterTree {
    fn insert(&mut self, filter: &str, session: Serial, value: Subscriber) {
        let node = filter
            .split('/')
            .fold(self, |node, level| node.children.entry(level.into()).or_default());
        match node.search(session) {
            Ok(at) => node.values[at].1 = value,
            Err(at) => node.values.insert(at, (session, value)),
        }
    }

    fn remove(&mut self, filter: &str, session: Serial) {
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
    fn find<'a>(&'a self, topic: Option<&str>, found: &mut Vec<&'a (Serial, Subscriber)>) -> usize {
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
