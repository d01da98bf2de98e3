//! Runs the state machine of the hub in the cluster simulator, with crashes, network partitions, lost disk writes and
//! snapshots.
//!
//! `SEED=42 cargo test --release -p ironhub --test sim` repeats one run of each workload, and `SIM_SEEDS=1000` sets the
//! number of runs.

mod audit;
mod audited_machine;
mod clients;
mod command_factory;
mod coverage;
mod fleet;
mod fleet_audit;
mod ledger;
mod notice_ledger;
mod plans;
mod queue_ledger;
mod stored;
mod telemetry;
mod twin_ledger;
mod upload_ledger;

use std::ops::Range;

use ironhub_cluster::partition::Defects;
use ironhub_cluster::testing::chaos;
use ironhub_cluster::testing::workload::Workload;

use audit::Mistake;
use clients::Clients;
use coverage::Coverage;
use fleet::Fleet;
use fleet_audit::FleetMistake;
use telemetry::Telemetry;

/// Number of runs without `SIM_SEEDS`.
const SEEDS: u64 = 12;
/// Number of runs within which each deliberate error must be detected.
const MISTAKE_SEEDS: u64 = 5;

fn seeds() -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let (first, count) = match (number("SEED"), number("SIM_SEEDS")) {
        (Some(seed), _) => (seed, 1),
        (None, Some(count)) => (rand::random::<u32>().into(), count),
        (None, None) => (1, SEEDS),
    };
    first..first + count
}

/// Executes one run and returns the number of acknowledged commands.
fn run_once<W: Workload>(seed: u64, workload: W) -> usize {
    let report = chaos::run(seed, Defects::new(None), workload).unwrap_or_else(|error| {
        panic!("SEED={seed} failed: {error}\nto repeat the run: SEED={seed} cargo test --release -p ironhub --test sim")
    });
    report.acknowledged
}

fn check_activity(seeds: &Range<u64>, acknowledged: usize) {
    let count = seeds.end - seeds.start;
    println!("{count} seeds from {}: {acknowledged} acknowledged", seeds.start);
    // A run with few commands does not test anything.
    assert!(acknowledged as u64 > count * 50, "{acknowledged} acknowledged in {count} runs");
}

#[test]
fn telemetry_and_devices_survive_all_failures() {
    let seeds = seeds();
    let acknowledged = seeds.clone().map(|seed| run_once(seed, Telemetry::default())).sum();
    check_activity(&seeds, acknowledged);
}

#[test]
fn messages_twins_and_sessions_survive_all_failures() {
    let seeds = seeds();
    let mut acknowledged = 0;
    let mut coverage = Coverage::default();
    for seed in seeds.clone() {
        let (clients, history) = Clients::new(None);
        acknowledged += run_once(seed, clients);
        for group in history.lock().groups.values() {
            coverage += group.ledger.coverage;
        }
    }
    check_activity(&seeds, acknowledged);
    println!("{coverage:?}");
    if seeds.end - seeds.start >= SEEDS {
        assert!(coverage.all_happened(), "{coverage:?}");
    }
}

#[test]
fn jobs_and_configurations_survive_all_failures() {
    let seeds = seeds();
    let mut acknowledged = 0;
    let mut jobs = 0;
    let mut repeated_updates = 0;
    for seed in seeds.clone() {
        let (fleet, observer) = Fleet::new(None);
        acknowledged += run_once(seed, fleet);
        for seen in observer.lock().groups.values() {
            jobs += seen.rows.len();
            repeated_updates += seen.repeated_updates;
        }
    }
    check_activity(&seeds, acknowledged);
    println!("{jobs} jobs, {repeated_updates} repeated updates");
    assert!(jobs as u64 > seeds.end - seeds.start && repeated_updates > 0);
}

fn is_detected(mistake: Mistake, words: &str) {
    for seed in 1..=MISTAKE_SEEDS {
        let (clients, _) = Clients::new(Some(mistake));
        if let Err(error) = chaos::run(seed, Defects::new(None), clients) {
            println!("{mistake:?} detected with seed {seed}: {error}");
            // A side effect of the mistake may be found first, but the intended check must also work.
            if error.contains(words) {
                return;
            }
        }
    }
    panic!("{mistake:?} was not detected with {words:?} in {MISTAKE_SEEDS} runs");
}

#[test]
fn accepting_too_many_messages_is_detected() {
    is_detected(Mistake::TooManyAccepted, "accepted with 50 live");
}

#[test]
fn delivering_a_locked_message_is_detected() {
    is_detected(Mistake::LockedTwice, "is given to two holders");
}

#[test]
fn a_skipped_twin_version_is_detected() {
    is_detected(Mistake::VersionSkipped, "versions are");
}

#[test]
fn a_lost_update_of_reported_properties_is_detected() {
    is_detected(Mistake::ReportLost, "versions are");
}

#[test]
fn lost_feedback_is_detected() {
    is_detected(Mistake::FeedbackLost, "feedback records are due");
}

#[test]
fn a_missing_file_notification_is_detected() {
    is_detected(Mistake::FileLost, "files are due");
}

#[test]
fn a_session_that_is_not_fenced_is_detected() {
    is_detected(Mistake::NotFenced, "was accepted although");
}

fn is_detected_in_a_fleet(mistake: FleetMistake, words: &str) {
    for seed in 1..=MISTAKE_SEEDS {
        let (fleet, _) = Fleet::new(Some(mistake));
        if let Err(error) = chaos::run(seed, Defects::new(None), fleet) {
            println!("{mistake:?} detected with seed {seed}: {error}");
            assert!(error.contains(words), "unexpected reason: {error}");
            return;
        }
    }
    panic!("{mistake:?} was not detected in {MISTAKE_SEEDS} runs");
}

#[test]
fn a_job_that_updates_a_twin_twice_is_detected() {
    is_detected_in_a_fleet(FleetMistake::ChangedAgain, "twice");
}

#[test]
fn an_uncounted_job_result_is_detected() {
    is_detected_in_a_fleet(FleetMistake::NotCounted, "counted are");
}

#[test]
fn missing_values_of_a_configuration_are_detected() {
    is_detected_in_a_fleet(FleetMistake::ValuesLost, "never come to rest");
}

#[test]
fn a_twin_that_a_rollout_skips_is_detected() {
    is_detected_in_a_fleet(FleetMistake::OldTargetsKept, "by its configurations");
}
