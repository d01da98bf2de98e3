//! The worker threads, which run the connections and the device actors.
//!
//! While telemetry waits for its batch anyway, a worker sleeps between two polls of its sockets, as
//! [`PollSchedule`](ironhub_cluster::partition::PollSchedule) tells it. Reads, proposals, frames of links and acknowledgements then share one
//! wakeup.

use std::cell::Cell;

use actix::Arbiter;
use ironhub_cluster::partition::WorkTurn;

use crate::partition::Partition;

thread_local! {
    static TURN: Cell<Option<WorkTurn>> = const { Cell::new(None) };
}

pub(super) fn start_worker(partition: &Partition) -> Arbiter {
    let (waking, parking) = (partition.clone(), partition.clone());
    Arbiter::with_tokio_rt(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_unpark(move || TURN.set(waking.poll_schedule().start_turn()))
            .on_thread_park(move || {
                if let Some(turn) = TURN.take() {
                    parking.poll_schedule().finish_turn(turn);
                }
            })
            .build()
            .expect("the system has files for a runtime")
    })
}
