//! The time, the random numbers and the history of a run.

use std::collections::VecDeque;

use ironhub_domain::partition::KeyHash;

use super::history::History;

pub const TICK_MS: u64 = 50;

/// A deliberate error in the simulated code around the shards.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Defect {
    OutputsBeforeCommit,
    SubackBeforeRoutesSpread,
    MatchBeforeRetaining,
    ForwardNotRepeated,
    RoutesOfOlderTerm,
    RoutesOlderThanInParent,
    WillNotStored,
    SharedMessageSettledEarly,
    BodyDeletedEarly,
    ResendReplacesRetained,
    PositionsNotStored,
    PacketIdsNotStored,
    BodyNeverDeleted,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Phase {
    Faults,
    /// All clients connect, and publish nothing new.
    Recovery,
    /// All clients disconnect.
    End,
}

pub struct World {
    pub now: u64,
    pub phase: Phase,
    pub history: History,
    pub defect: Option<Defect>,
    random: u64,
    /// Makes faults rarer in some runs.
    calm: u64,
}

impl World {
    pub fn new(seed: u64, defect: Option<Defect>) -> Self {
        Self {
            now: 0,
            phase: Phase::Faults,
            history: History::default(),
            defect,
            random: seed,
            calm: 1 + seed % 3,
        }
    }

    pub fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.random = KeyHash::of(self.random.to_be_bytes()).0;
        self.random % bound
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub fn fails_one_in(&mut self, count: u64) -> bool {
        self.phase == Phase::Faults && self.one_in(count * self.calm)
    }

    /// Returns a time after a delay that is usually short.
    pub fn draw_arrival(&mut self) -> u64 {
        let longest = if self.fails_one_in(15) { 2500 } else { 2 * TICK_MS };
        self.now + self.below(longest)
    }
}

/// Delays values and keeps their order.
pub struct Pipe<T>(VecDeque<(u64, T)>);

impl<T> Default for Pipe<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Pipe<T> {
    pub fn send(&mut self, value: T, world: &mut World) {
        self.0.push_back((world.draw_arrival(), value));
    }

    pub fn receive(&mut self, world: &World) -> Option<T> {
        self.0.pop_front_if(|(due, _)| *due <= world.now).map(|(_, value)| value)
    }
}
