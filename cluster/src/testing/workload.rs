//! The simulated clients, and the guarantees that they check.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use rand::Rng;
use rand::rngs::StdRng;

use super::event_log::EventLog;
use crate::machine::{GroupId, StateMachine};
use crate::partition::Defects;
use crate::storage::StateStore;

/// Generates commands for a simulated state machine, and checks the guarantees for its clients.
///
/// The simulator proposes each command once, under a number that it never uses again, and reports the result.
pub trait Workload {
    /// The state machine under test.
    type Machine: StateMachine;

    /// Creates the state machine of a group for a node that starts.
    fn machine(&self, group: GroupId, defects: Defects) -> Self::Machine;

    /// The command with this number.
    fn command(&mut self, group: GroupId, number: u64, rng: &mut StdRng) -> Bytes;

    /// Called when a command took effect. An error is a violated guarantee and ends the run.
    fn on_acknowledged(
        &mut self,
        group: GroupId,
        number: u64,
        outcome: <Self::Machine as StateMachine>::Outcome,
    ) -> Result<(), String>;

    /// Called when a command was refused, with the guarantee that it never takes effect.
    fn on_refused(&mut self, group: GroupId, number: u64);

    /// Checks the state of one replica, which must contain the effects of these acknowledged commands.
    fn check(
        &mut self,
        group: GroupId,
        store: &dyn StateStore,
        acknowledged: &[u64],
    ) -> Result<(), String>;

    /// Whether the clients of a group have work left when all faults have ended. They are asked for commands until
    /// they have finished.
    fn is_at_work(&mut self, _group: GroupId) -> bool {
        false
    }
}

/// Clients of [`EventLog`]: each event exactly once, numbered without gaps, never renumbered or changed, and in the
/// order of acknowledgements.
#[derive(Default)]
pub struct EventLogWorkload {
    /// Size of a command's payload; 0 for short random ones.
    pub payload_bytes: usize,
    /// Highest acknowledged sequence of the group when a command was proposed.
    floors: HashMap<u64, u64>,
    highest: BTreeMap<GroupId, u64>,
    sequences: HashMap<u64, u64>,
    refused: HashSet<u64>,
    /// The command that was first seen at a sequence number.
    seen: HashMap<(GroupId, u64), Vec<u8>>,
}

impl Workload for EventLogWorkload {
    type Machine = EventLog;

    fn machine(&self, _group: GroupId, defects: Defects) -> EventLog {
        EventLog::new(defects)
    }

    fn command(&mut self, group: GroupId, number: u64, rng: &mut StdRng) -> Bytes {
        self.floors.insert(number, self.highest.get(&group).copied().unwrap_or(0));
        let length = match self.payload_bytes {
            0 if rng.random_bool(0.05) => 3_000,
            0 => rng.random_range(0..120),
            bytes => bytes,
        };
        let payload: Vec<u8> = (0..length).map(|place| (number as usize + place) as u8).collect();
        let client = if rng.random_bool(0.02) { EventLog::CLEANUP } else { rng.random_range(0..8) };
        EventLog::command(client, number, &payload)
    }

    fn on_acknowledged(
        &mut self,
        group: GroupId,
        number: u64,
        sequence: u64,
    ) -> Result<(), String> {
        let floor = self.floors.get(&number).copied().unwrap_or(0);
        if sequence <= floor {
            return Err(format!(
                "command {number} got sequence {sequence}, but {floor} was acknowledged before it was sent"
            ));
        }
        let highest = self.highest.entry(group).or_default();
        *highest = sequence.max(*highest);
        match self.sequences.insert(number, sequence) {
            None => Ok(()),
            Some(before) => Err(format!("command {number} answered twice: {before}, {sequence}")),
        }
    }

    fn on_refused(&mut self, _group: GroupId, number: u64) {
        self.refused.insert(number);
    }

    fn check(
        &mut self,
        group: GroupId,
        store: &dyn StateStore,
        acknowledged: &[u64],
    ) -> Result<(), String> {
        let first = EventLog::first(group, store).map_err(|error| error.to_string())?;
        let events = EventLog::events(group, store).map_err(|error| error.to_string())?;
        let mut places = HashMap::with_capacity(events.len());
        for (sequence, event) in (first..).zip(events) {
            if event.sequence != sequence {
                return Err(format!("sequence {} instead of {sequence}", event.sequence));
            }
            if self.refused.contains(&event.request) {
                return Err(format!("command {} took effect though it was refused", event.request));
            }
            if let Some(first) = places.insert(event.request, event.sequence) {
                return Err(format!(
                    "command {} took effect twice, at {first} and {}",
                    event.request, event.sequence
                ));
            }
            let seen =
                self.seen.entry((group, event.sequence)).or_insert_with(|| event.command.clone());
            if *seen != event.command {
                return Err(format!("sequence {} has changed its content", event.sequence));
            }
        }
        for number in acknowledged {
            let promised = self.sequences.get(number).copied();
            let found = places.get(number).copied();
            let is_deleted = promised.is_some_and(|sequence| sequence < first);
            if found != promised && !is_deleted {
                return Err(format!(
                    "command {number} was acknowledged as {promised:?} and is at {found:?}"
                ));
            }
        }
        Ok(())
    }
}
