//! Lets the shards of a worker thread do their expensive work one at a time, in *time slices*.
//!
//! One account can have a backlog in every shard. If all shards worked on it at once, each step of another client would wait for all of
//! them. Between two slices, the thread therefore does everything else. A slice also causes work in frontends and on the disk, so the rest
//! after it grows while the cores are busy.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use crate::metrics::topics::record_slice_wait;

/// Time that the slices of a thread may take without a rest.
const WORK_TIME: Duration = Duration::from_millis(1);
/// The resolution of timers, and the shortest rest.
const TICK: Duration = Duration::from_millis(1);
/// A rest that ends this late shows that other clients wait as long.
const LATE: Duration = Duration::from_millis(2);
/// The longest rest, as a multiple of the work before it.
const REST_RATIO_MAX: f32 = 7.0;
/// A slice can seem long because the thread had no core.
const REST_MAX: Duration = Duration::from_millis(50);
/// Time for a shard to end its running commit and to take its slice. With a full disk, that can take any time.
const GRANT_TIME: Duration = Duration::from_millis(10);

thread_local! {
    /// Taken from the start of a slice until the end of the rest after it.
    static PERMIT: Arc<Semaphore> = Arc::new(Semaphore::new(1));
    /// The time of the slices since the last rest.
    static WORKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static REST_RATIO: Cell<f32> = const { Cell::new(0.0) };
}

/// The claim of a shard to the slices of its thread.
#[derive(Default)]
pub(super) struct Slices {
    waiting: Option<LocalBoxFuture<'static, Option<OwnedSemaphorePermit>>>,
    /// A slice that the shard has got. The thread waits until this is dropped.
    grant: Option<oneshot::Sender<Infallible>>,
}

impl Slices {
    /// Whether the next commit has a slice, because one was granted or the thread is free.
    pub(super) fn take(&mut self) -> bool {
        self.grant.take().is_some() || PERMIT.with(|permit| permit.available_permits() > 0)
    }

    /// Has no effect if the shard has asked already.
    pub(super) fn ask(&mut self) {
        if self.grant.is_none() && self.waiting.is_none() {
            self.waiting = Some(Box::pin(async {
                let began = Instant::now();
                let permit = PERMIT.with(Arc::clone).acquire_owned().await;
                record_slice_wait(began.elapsed());
                permit.ok()
            }));
        }
    }

    /// Returns when the requested slice is granted. Cancel safe.
    pub(super) async fn granted(&mut self) {
        let Some(waiting) = &mut self.waiting else { return pending().await };
        let permit = waiting.await;
        let (grant, taken) = oneshot::channel();
        (self.waiting, self.grant) = (None, Some(grant));
        actix_rt::spawn(timeout(GRANT_TIME, taken).then(|_| rest(permit)));
    }
}

/// Counts the time of a commit. A long one without a slice usually continues the work of a slice, such as its deliveries.
pub(super) fn note_work(time: Duration, has_slice: bool) {
    if !has_slice && time < WORK_TIME {
        return;
    }
    WORKED.set(WORKED.get() + time);
    if WORKED.get() >= WORK_TIME
        && let Ok(permit) = PERMIT.with(Arc::clone).try_acquire_owned()
    {
        actix_rt::spawn(rest(Some(permit)));
    }
}

async fn rest(_permit: Option<OwnedSemaphorePermit>) {
    // Returns after the thread has looked for new data of all clients.
    yield_now().await;
    if WORKED.get() >= WORK_TIME {
        let (ratio, began) = (REST_RATIO.get(), Instant::now());
        let time = WORKED.take().mul_f32(ratio).clamp(TICK, REST_MAX);
        sleep(time).await;
        let is_late = began.elapsed() > time + LATE;
        REST_RATIO.set(if is_late {
            REST_RATIO_MAX.min(ratio + 0.5)
        } else {
            ratio - ratio / 32.0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_long_slice_the_shards_get_theirs_one_at_a_time_and_in_order() {
        actix_rt::System::new().block_on(async {
            let mut shards: [Slices; 3] = Default::default();
            note_work(WORK_TIME / 2, true);
            assert!(shards[0].take(), "short slices need no rest");
            note_work(WORK_TIME / 2, true);
            for shard in &mut shards {
                shard.ask();
                assert!(shard.granted().now_or_never().is_none());
            }
            for next in 0..shards.len() {
                shards[next].granted().await;
                assert!(shards.iter_mut().map(Slices::take).eq((0..3).map(|at| at == next)));
                note_work(WORK_TIME, true);
            }
        });
    }
}
