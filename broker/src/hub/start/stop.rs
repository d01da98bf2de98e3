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
        environment.figures.ready.store(false, Ordering::Relaxed);
        tracing::info!("stopping the hub: refusing new connections and closing sessions");
        gate.close();
        facts.stopping.store(true, Ordering::Relaxed);
        let patience = match mode {
            StopMode::Graceful(patience) => patience,
            StopMode::Leave => {
                self.pace
                    .get_or_init(|| GradualClose::new(environment.config.disconnects_per_second));
                gradual_close::TIME_MAX + LEAVE_TIME
            }
        };
        // Sending fails if there are no receivers.
        let _ = drain.send(true);
        stop_workers(workers, router, gate, self.pace.get().cloned(), patience).await;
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
    if router.has_other_nodes() {
        tokio::time::sleep(5 * CHECK).await;
    }
    for worker in workers {
        worker.stop();
    }
}
