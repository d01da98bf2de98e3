//! The worker threads, which run the connections and the device actors.
//!
//! A wakeup costs more than a message. While telemetry waits for its batch anyway, a worker therefore polls its sockets at
//! most once per [`POLL_INTERVAL`]. Reads, proposals, frames of links and acknowledgements then share one wakeup.

use std::cell::Cell;
use std::time::{Duration, Instant};

use actix::Arbiter;

use crate::partition::Partition;

/// Each step of a request through a worker can take this much longer. Half of it saved no CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

thread_local! {
    static POLLED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

pub(super) fn start_worker(partition: &Partition) -> Arbiter {
    let partition = partition.clone();
    Arbiter::with_tokio_rt(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_unpark(move || POLLED_AT.set(partition.is_batching().then(Instant::now)))
            .on_thread_park(move || {
                if let Some(polled_at) = POLLED_AT.take() {
                    std::thread::sleep(POLL_INTERVAL.saturating_sub(polled_at.elapsed()));
                }
            })
            .build()
            .expect("the system has files for a runtime")
    })
}
