//! Simulates shards and clients with delays, crashes, broken channels, lost frontends, takeovers and splits.
//!
//! `SEED=42 scripts/cargo-test -p ironhub-domain --test topics sim` repeats one run, and `SIM_SEEDS=1000` makes that many runs from a
//! random seed.

mod client;
mod connection;
mod history;
mod hub;
mod leader;
mod system;
mod world;

use std::hash::{BuildHasher, RandomState};
use std::panic::catch_unwind;

use self::client::Client;
use self::history::Violation;
use self::hub::Hub;
use self::world::{Defect, Phase, TICK_MS, World};
use crate::values::SESSION_SECONDS;

/// Number of runs without `SIM_SEEDS`.
const SEEDS: u64 = 20;
/// Number of runs within which each defect must be detected.
const DEFECT_SEEDS: u64 = 200;
const CLIENTS: usize = 6;
/// Longer than an unused route stays.
const FAULTS_MS: u64 = 80_000;
const RECOVERY_MS: u64 = 300_000;

struct Simulation {
    world: World,
    hub: Hub,
    clients: Vec<Client>,
}

impl Simulation {
    /// Returns the number of deliveries.
    fn run(seed: u64, defect: Option<Defect>) -> Result<usize, Violation> {
        let mut world = World::new(seed, defect);
        let clients = (0..CLIENTS).map(|number| Client::new(number, &mut world)).collect();
        let mut run = Self { hub: Hub::new(&mut world), world, clients };
        run.tick_until(|run| run.world.now >= FAULTS_MS)?;

        run.world.phase = Phase::Recovery;
        run.tick_until(|run| run.clients.iter().all(Client::is_idle) && run.hub.is_idle())?;
        run.world.history.check_deliveries()?;
        run.world.history.check_retained(&run.hub.system.retained)?;

        run.world.phase = Phase::End;
        run.tick_until(|run| !run.hub.has_connections())?;
        run.world.now += u64::from(SESSION_SECONDS) * 1000;
        run.tick_until(|run| run.hub.is_empty())?;
        run.world.history.check_wills()?;
        Ok(run.world.history.deliveries)
    }

    fn tick_until(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        for _ in 0..RECOVERY_MS / TICK_MS {
            self.world.now += TICK_MS;
            self.hub.tick(&mut self.world)?;
            for client in &mut self.clients {
                client.tick(&mut self.hub, &mut self.world)?;
            }
            if condition(self) {
                return Ok(());
            }
        }
        Err(format!("work, rows or routes remain in the phase {:?}", self.world.phase))
    }
}

fn read_number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

#[test]
fn guarantees_hold_under_faults() {
    let (first, count) = match (read_number("SEED"), read_number("SIM_SEEDS")) {
        (Some(seed), _) => (seed, 1),
        (None, Some(count)) => (RandomState::new().hash_one(0) >> 32, count),
        (None, None) => (1, SEEDS),
    };
    let (mut deliveries, mut failures) = (0, Vec::new());
    for seed in first..first + count {
        match catch_unwind(|| Simulation::run(seed, None)).unwrap_or(Err("panic".into())) {
            Ok(count) => deliveries += count as u64,
            Err(violation) => failures.push(format!("SEED={seed} failed: {violation}")),
        }
    }
    println!("{count} seeds from {first}: {deliveries} deliveries");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(deliveries >= 50 * count, "a run with few deliveries does not test anything");
}

#[test]
fn a_new_partition_needs_routes_as_new_as_those_of_its_parent() {
    // About one run in 10,000 has this race, and any change of the simulation moves it.
    const RACE_SEED: u64 = 25_988;
    let has_race = |seed: &u64| {
        let result = Simulation::run(*seed, Some(Defect::RoutesOlderThanInParent));
        result.is_err_and(|violation| violation.contains("outdated at client"))
    };
    let seed = (RACE_SEED..RACE_SEED + read_number("SIM_SEEDS").unwrap_or(1))
        .find(has_race)
        .expect("the seed has lost its race; find a new one with SIM_SEEDS=50000 and --nocapture");
    println!("SEED={seed}");
    assert_eq!(Simulation::run(seed, None).err(), None, "SEED={seed}");
}

#[test]
fn each_defect_is_detected_by_its_symptom() {
    for (defect, symptom) in [
        (Defect::OutputsBeforeCommit, "acknowledged but not stored"),
        (Defect::SubackBeforeRoutesSpread, "missed by client"),
        (Defect::MatchBeforeRetaining, "outdated at client"),
        (Defect::ForwardNotRepeated, "missed by client"),
        (Defect::RoutesOfOlderTerm, "missed by client"),
        (Defect::WillNotStored, "will not published"),
        (Defect::SharedMessageSettledEarly, "missed by its group"),
        (Defect::BodyDeletedEarly, "missing body"),
        (Defect::ResendReplacesRetained, "outdated in the store"),
        (Defect::PositionsNotStored, "repeated or out of order"),
        (Defect::PacketIdsNotStored, "published twice"),
        (Defect::BodyNeverDeleted, "remain in the phase End"),
    ] {
        let seed = (1..=DEFECT_SEEDS).find(|seed| {
            Simulation::run(*seed, Some(defect)).is_err_and(|violation| violation.contains(symptom))
        });
        println!(
            "{defect:?}: seed {}",
            seed.unwrap_or_else(|| panic!("{defect:?} was not detected"))
        );
    }
}
