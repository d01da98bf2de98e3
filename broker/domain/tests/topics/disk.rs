//! The stored state of a partition.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::clock_history::{ClockHistory, Expiry};
use ironhub_domain::event::Origin;
use ironhub_domain::ids::{IdentityId, PartitionId};
use ironhub_domain::partition::{PartitionLayout, Stream};
use ironhub_domain::time::RunningMs;
use ironhub_domain::topics::*;

type Bodies = Rc<RefCell<BTreeMap<Serial, Arc<TopicMessage>>>>;

#[derive(Default)]
pub struct Disk {
    pub rows: BTreeMap<Serial, TopicRow>,
    pub bodies: Bodies,
    pub clock: Rc<RefCell<ClockHistory>>,
}

impl Disk {
    pub fn store(&mut self, commit: &Commit) {
        apply(&commit.rows, &mut self.rows);
        apply(&commit.bodies, &mut self.bodies.borrow_mut());
    }

    pub fn copy(&self) -> Self {
        Self {
            rows: self.rows.clone(),
            bodies: Rc::new((*self.bodies).clone()),
            clock: self.clock.clone(),
        }
    }

    /// Only the counters stay after the last session.
    pub fn is_empty(&self) -> bool {
        self.rows.keys().all(|key| *key == ShardCounters::KEY) && self.bodies.borrow().is_empty()
    }

    pub fn load(
        &self,
        id: PartitionId,
        layout: PartitionLayout,
        conditions: Conditions,
    ) -> TopicShard {
        let mut loader = TopicShard::load(
            id,
            layout,
            Box::new(DiskHost(self.bodies.clone(), self.clock.clone())),
        );
        self.rows.iter().for_each(|(key, row)| loader.add(*key, row.clone()));
        loader.finish(conditions)
    }
}

fn apply<T: Clone>(changes: &BTreeMap<Serial, Option<T>>, stored: &mut BTreeMap<Serial, T>) {
    for (key, change) in changes {
        match change {
            Some(value) => stored.insert(*key, value.clone()),
            None => stored.remove(key),
        };
    }
}

struct DiskHost(Bodies, Rc<RefCell<ClockHistory>>);

impl Host for DiskHost {
    fn load_body(&self, message: Serial) -> Result<TopicMessage, HubError> {
        let body = self.0.borrow().get(&message).map(|body| (**body).clone());
        body.ok_or_else(|| HubError::Internal("missing body".into()))
    }

    fn find_generation(&self, _: &IdentityId) -> Result<Option<String>, HubError> {
        Ok(None)
    }

    fn check_expiry(&self, deadline: RunningMs, run: u32) -> Expiry {
        self.1.borrow().check_expiry(deadline, run)
    }

    fn reserve_retained(&self, _: &Owner, _: &TopicMessage) -> Option<Box<dyn Any>> {
        Some(Box::new(()))
    }

    /// The event is the number of the message.
    fn route(
        &self,
        _: &Origin,
        _: &str,
        message: &TopicMessage,
    ) -> Result<Vec<(Stream, Bytes)>, HubError> {
        Ok(vec![(Stream(0), Bytes::copy_from_slice(&message.payload[..size_of::<usize>()]))])
    }
}
