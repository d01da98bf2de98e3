//! A model of the system partition.

use std::collections::{BTreeMap, BTreeSet};

use ironhub_domain::ids::PartitionId;
use ironhub_domain::partition::PartitionLayout;
use ironhub_domain::topics::*;

use super::world::{Defect, World};

pub struct System {
    pub layout: PartitionLayout,
    /// With their revision.
    pub routes: BTreeMap<PartitionId, (u64, BTreeSet<RouteKey>)>,
    pub changes: Vec<RouteChange>,
    /// The number of changes that a node with a lease must know.
    pub spread: usize,
    pub retained: BTreeMap<String, Retained>,
    positions: BTreeMap<PartitionId, Serial>,
}

impl System {
    /// Each partition can split once.
    pub fn new(partitions: u32) -> Self {
        Self {
            layout: PartitionLayout { first_terms: vec![1], ..PartitionLayout::new(partitions) },
            routes: BTreeMap::new(),
            changes: Vec::new(),
            spread: 0,
            retained: BTreeMap::new(),
            positions: BTreeMap::new(),
        }
    }

    /// Returns the new revision, unless the change is refused.
    pub fn change_routes(&mut self, change: RouteChange) -> Option<u64> {
        let (revision, keys) = self.routes.entry(change.partition).or_default();
        if *revision != change.revision {
            return None;
        }
        *revision += 1;
        keys.extend(&change.added);
        keys.retain(|key| !change.removed.contains(key));
        self.changes.push(change);
        Some(*revision)
    }

    pub fn retain(
        &mut self,
        source: PartitionId,
        messages: Vec<(Serial, Retained)>,
        world: &World,
    ) {
        let position = self.positions.entry(source).or_default();
        for (serial, retained) in messages {
            if serial > *position || world.has(Defect::ResendReplacesRetained) {
                *position = serial;
                self.retained.insert(retained.message.topic.clone(), retained);
            }
        }
    }

    /// Returns short pages, so that faults happen between them.
    pub fn read(&self, query: &RetainedQuery) -> RetainedPage {
        let prefix = name::literal_prefix(&query.filter);
        let found = self.retained.iter().filter(|(topic, _)| {
            topic.starts_with(prefix)
                && **topic > query.after
                && name::matches(&query.filter, topic)
        });
        let messages = Vec::from_iter(found.take(3).map(|(_, retained)| retained.clone()));
        RetainedPage { next: messages.get(2).map(|last| last.message.topic.clone()), messages }
    }
}
