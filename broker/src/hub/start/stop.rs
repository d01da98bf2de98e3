//! Closes the connections of the hub, and stops its threads.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Arbiter;

use super::{CHECK, Parts};
use crate::hub::StopMode;
use crate::metrics;
use crate::net::admission::Gate;
use crate::net::gradual_close::{self, GradualClose};
use crate::router::Router;

/// Time in which the last device of a node that leaves gets its acknowledgements.
const LEAVE_TIME: Duration = Duration::from_secs(1);

impl Parts {
    pub(super) async fn stop(self, mode: StopMode) {
        let Self { environment, workers, facts, state, router, gate, drain, .. } = self;
        let gradual_close = &environment.gradual_close;
        environment.figures.ready.store(false, Ordering::Relaxed);
        tracing::info!("stopping the hub: refusing new connections and closing sessions");
        environment.entry.close();
        gate.close();
        facts.stopping.store(true, Ordering::Relaxed);
        if matches!(mode, StopMode::Handover) {
            let _ = self.handover.set(gradual_close.clone());
        }
        if matches!(mode, StopMode::Leave) {
            let _ = self.pace.set(gradual_close.clone());
        }
        // Sending fails if there are no receivers.
        let _ = drain.send(true);
        let stop = |pace, patience| stop_workers(workers, router, gate, pace, patience);
        match mode {
            StopMode::Graceful(patience) => stop(None, patience).await,
            StopMode::Leave => {
                stop(Some(gradual_close.clone()), gradual_close::TIME_MAX + LEAVE_TIME).await
            }
            // The threads run until the idle clients are disconnected.
            StopMode::Handover => gradual_close.spawn(stop(None, gradual_close::TIME_MAX)),
        }
        environment.link_entry.0.store(None);
        state.links.close();
        state.services.store(None);
        state.health.clear();
        metrics::device::reset();
        metrics::connections::open(0);
        environment.figures.connections.store(0, Ordering::Relaxed);
    }
}

/// Closes all device sessions, waits at most this time for the end of all connections, and stops the threads.
async fn stop_workers(
    workers: Vec<Arbiter>,
    router: Router,
    gate: Arc<Gate>,
    pace: Option<Arc<GradualClose>>,
    patience: Duration,
) {
    let all_closed = async {
        while gate.open() > 0 {
            tokio::time::sleep(CHECK).await;
        }
    };
    let close_all = async {
        router.close_sessions(pace.as_deref()).await;
        pending().await
    };
    tokio::select! {
        biased;
        () = close_all => {}
        () = all_closed => {}
        () = tokio::time::sleep(patience) => {
            tracing::info!(open = gate.open(), "some connections did not close within the time limit");
        }
    }
    // The links must still write the ends of the last sessions.
    if router.leader().state().links.has_others() {
        tokio::time::sleep(5 * CHECK).await;
    }
    for worker in workers {
        worker.stop();
    }
}
