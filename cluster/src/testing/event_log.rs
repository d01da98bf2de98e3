//! A small state machine for tests: an event log per group, numbered without gaps, and a count per client.
//!
//! Commands are `client (u32 BE) | request (u64 BE) | payload`, the outcome is the sequence number of the event.
//! Commands of the client [`EventLog::CLEANUP`] also delete old events and counts.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::machine::{ApplyContext, ApplyError, GroupId, StateMachine};
use crate::partition::{Defect, Defects};
use crate::storage::{Area, StateStore, StateTx, StorageError};

const HEAD_BYTES: usize = 12;
const NEXT: u8 = 1;
const CLIENT: u8 = 2;
const FIRST: u8 = 3;
/// Number of newest events that a cleanup keeps.
const EVENTS_KEPT: u64 = 100;

/// The machine of one group.
pub struct EventLog {
    /// Number of the next event; from 1.
    next: u64,
    defects: Defects,
}

/// One event as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Its number; from 1, without gaps.
    pub sequence: u64,
    /// Number of the request that created it.
    pub request: u64,
    /// The whole command.
    pub command: Vec<u8>,
}

impl EventLog {
    /// Commands of this client free space.
    pub const CLEANUP: u32 = u32::MAX;

    /// An empty log; `reload` fills it.
    pub fn new(defects: Defects) -> Self {
        Self { next: 1, defects }
    }

    /// The bytes of a command.
    pub fn command(client: u32, request: u64, payload: &[u8]) -> Bytes {
        let mut command = Vec::with_capacity(HEAD_BYTES + payload.len());
        command.extend_from_slice(&client.to_be_bytes());
        command.extend_from_slice(&request.to_be_bytes());
        command.extend_from_slice(payload);
        command.into()
    }

    /// Sequence number of the first event that was not deleted; older ones may be left.
    pub fn first(group: GroupId, store: &dyn StateStore) -> Result<u64, StorageError> {
        Ok(number(store.get(Area::Records, &record_key(group, FIRST, b""))?)?.max(1))
    }

    /// All events of a group, in order.
    pub fn events(group: GroupId, store: &dyn StateStore) -> Result<Vec<Event>, StorageError> {
        let from = group.0.to_be_bytes();
        let to = (group.0 + 1).to_be_bytes();
        let mut events = Vec::new();
        store.scan(Area::Events, &from, &to, &mut |key, value| {
            let sequence = key[4..].try_into().map_or(0, u64::from_be_bytes);
            let request = value
                .get(4..HEAD_BYTES)
                .and_then(|bytes| bytes.try_into().ok())
                .map_or(0, u64::from_be_bytes);
            events.push(Event { sequence, request, command: value.to_vec() });
            ControlFlow::Continue(())
        })?;
        Ok(events)
    }
}

impl EventLog {
    /// Deletes the oldest events, and the count of one client.
    fn clean_up(&self, group: GroupId, tx: &mut StateTx<'_>) -> Result<(), StorageError> {
        let first = record_key(group, FIRST, b"");
        let from = number(tx.get(&first)?)?.max(1);
        let to = self.next.saturating_sub(EVENTS_KEPT);
        if from < to {
            tx.drop_events(event_key(group, from), event_key(group, to));
            tx.put(first, to.to_be_bytes().to_vec());
        }
        tx.delete(record_key(group, CLIENT, &(self.next as u32 % 8).to_be_bytes()));
        Ok(())
    }
}

fn event_key(group: GroupId, sequence: u64) -> Vec<u8> {
    [&group.0.to_be_bytes()[..], &sequence.to_be_bytes()].concat()
}

fn record_key(group: GroupId, kind: u8, id: &[u8]) -> Vec<u8> {
    [&group.0.to_be_bytes(), &[kind][..], id].concat()
}

fn number(value: Option<Vec<u8>>) -> Result<u64, StorageError> {
    match value.as_deref().map(<[u8; 8]>::try_from) {
        None => Ok(0),
        Some(Ok(bytes)) => Ok(u64::from_be_bytes(bytes)),
        Some(Err(_)) => Err(StorageError::Damaged("a counter does not have 8 bytes".into())),
    }
}

impl StateMachine for EventLog {
    type Outcome = u64;

    fn apply(
        &mut self,
        context: ApplyContext,
        commands: &[Bytes],
        tx: &mut StateTx<'_>,
    ) -> Result<Vec<u64>, ApplyError> {
        let mut outcomes = Vec::with_capacity(commands.len());
        for command in commands {
            tx.put_event(event_key(context.group, self.next), command.to_vec());
            let client = record_key(context.group, CLIENT, command.get(..4).unwrap_or_default());
            let count = number(tx.get(&client)?)? + 1;
            tx.put(client, count.to_be_bytes().to_vec());
            outcomes.push(self.next);
            self.next += 1;
            if Self::frees_space(command) {
                self.clean_up(context.group, tx)?;
            }
        }
        tx.put(record_key(context.group, NEXT, b""), self.next.to_be_bytes().to_vec());
        Ok(outcomes)
    }

    fn frees_space(command: &[u8]) -> bool {
        command.starts_with(&Self::CLEANUP.to_be_bytes())
    }

    fn reload(&mut self, group: GroupId, store: &dyn StateStore) -> Result<(), StorageError> {
        self.next = number(store.get(Area::Records, &record_key(group, NEXT, b""))?)?.max(1);
        if self.defects.has(Defect::ReuseSequence) && self.next > 1 {
            self.next -= 1;
        }
        Ok(())
    }
}
