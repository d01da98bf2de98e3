//! Moves leaders and breaks links under live sessions, in a hub of three nodes. Each scenario runs once as it is, and once with
//! each [`Defect`] that it must catch.

mod fleet;
mod owners;
mod sessions;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::test_hub::cluster::TestCluster;
use super::test_hub::run;
use crate::defects::{Defect, SEEDED};

/// A scenario that a defect makes wait for ever is ended after this time.
const HANG_TIME: Duration = Duration::from_secs(4);

fn check(defects: &[Defect], scenario: impl AsyncFn(&TestCluster)) {
    run(|| async { scenario(&TestCluster::start().await).await });
    for defect in defects {
        // On a busy machine, an unplanned election can take the scenario past the defect.
        let is_caught = (0..3).any(|_| !passes_with(*defect, &scenario));
        assert!(is_caught, "{defect:?} was not caught");
    }
}

fn passes_with(defect: Defect, scenario: &impl AsyncFn(&TestCluster)) -> bool {
    let mut has_passed = false;
    let _ = catch_unwind(AssertUnwindSafe(|| {
        run(|| async {
            let cluster = TestCluster::start().await;
            SEEDED.set(Some(defect));
            has_passed = tokio::time::timeout(HANG_TIME, scenario(&cluster)).await.is_ok();
        });
    }));
    SEEDED.set(None);
    has_passed
}
