//! Moves leaders and breaks links under live sessions, in a hub of three nodes. Each scenario runs once as it is, and once with
//! each [`Defect`] that it must catch.

mod fleet;
mod owners;
mod sessions;
mod without_replicas;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::test_hub::cluster::TestCluster;
use super::test_hub::run;
use crate::defects::{Defect, SEEDED};

/// With a defect, a step that has not ended after this time never does.
const HANG_TIME: Duration = Duration::from_secs(4);
/// On a busy machine, an unplanned election can take a scenario past its defect. It must show in one of these runs.
const RUNS_MAX: usize = 3;

/// Runs a scenario without a defect, and with each of these. A defect counts as caught only if the scenario fails with its
/// symptom, a part of the message of an assertion.
fn check(defects: &[(Defect, &str)], scenario: impl AsyncFn(&TestCluster)) {
    run(|| async { scenario(&TestCluster::start().await).await });
    for (defect, symptom) in defects {
        let mut results = Vec::new();
        let is_caught = (0..RUNS_MAX).any(|_| {
            results.push(run_with(*defect, &scenario));
            results.iter().flatten().any(|failure| failure.contains(symptom))
        });
        assert!(is_caught, "{defect:?} did not cause {symptom:?}, but {results:?}");
    }
}

/// Returns the message with which the scenario fails.
fn run_with(defect: Defect, scenario: &impl AsyncFn(&TestCluster)) -> Option<String> {
    let ended = catch_unwind(AssertUnwindSafe(|| {
        run(|| async {
            let cluster = TestCluster::start().await;
            SEEDED.set(Some(defect));
            scenario(&cluster).await;
        });
    }));
    SEEDED.set(None);
    let panic = ended.err()?;
    let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
    Some(literal.or(panic.downcast_ref::<String>().cloned()).unwrap_or_default())
}

/// Waits for a step that a defect can keep from ending. It then fails with `symptom`.
async fn expect_end<T>(symptom: &str, step: impl Future<Output = T>) -> T {
    if SEEDED.get().is_none() {
        return step.await;
    }
    tokio::time::timeout(HANG_TIME, step).await.expect(symptom)
}
