//! Random faults, one seed at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};

use ironhub_cluster::partition::{Defect, Defects};
use ironhub_cluster::testing::chaos::{self, Report};
use ironhub_cluster::testing::workload::EventLogWorkload;

/// Runs of the ordinary test command.
const SEEDS: u64 = 40;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// One run; a panic counts as a failure too.
pub fn run(seed: u64, defects: Defects) -> Result<Report, String> {
    let work = || chaos::run(seed, defects, EventLogWorkload::default());
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let words = panic.downcast_ref::<String>().map(String::as_str);
        Err(format!("panic: {}", words.or(panic.downcast_ref::<&str>().copied()).unwrap_or("?")))
    })
}

/// The defect that the environment variable `DEFECT` names.
fn defects() -> Defects {
    let name = std::env::var("DEFECT").ok();
    let is_named = |defect: &Defect| name.as_deref() == Some(format!("{defect:?}").as_str());
    Defects::new(Defect::ALL.into_iter().find(is_named))
}

fn run_or_panic(seed: u64) -> Report {
    run(seed, defects()).unwrap_or_else(|error| {
        panic!(
            "SEED={seed} violated an invariant: {error}\n\
             repeat it: SEED={seed} cargo test --release -p ironhub-cluster --test sim chaos"
        )
    })
}

#[test]
fn invariants_hold_under_random_faults() {
    if let Some(seed) = number("SEED") {
        println!("SEED={seed}: {:?}", run_or_panic(seed));
        return;
    }
    let forever = number("SIM_FOREVER").is_some();
    let (first, count): (u64, u64) = match number("SIM_SEEDS") {
        Some(count) => (rand::random::<u32>().into(), count),
        None if forever => (rand::random::<u32>().into(), u64::MAX),
        None => (1, SEEDS),
    };
    let mut acknowledged = 0;
    let mut snapshots = 0;
    let mut lost_disks = 0;
    for seed in first..first.saturating_add(count) {
        let report = run_or_panic(seed);
        acknowledged += report.acknowledged;
        snapshots += report.snapshots;
        lost_disks += report.lost_disks;
        if forever {
            println!("SEED={seed}: {report:?}");
        }
    }
    println!(
        "{count} seeds from {first}: {acknowledged} acknowledged, {snapshots} snapshots, {lost_disks} lost disks"
    );
    // A run in which nothing happens proves nothing.
    assert!(acknowledged as u64 > count * 100, "{acknowledged} acknowledged in {count} runs");
    assert!(count < 10 || snapshots > 0 && lost_disks > 0, "{snapshots} {lost_disks}");
}

#[test]
fn the_same_seed_repeats_a_run_exactly() {
    let first = run_or_panic(7);
    assert_eq!(run_or_panic(7), first);
    assert_ne!(run_or_panic(8).trace, first.trace);
}
