//! Runs bulk transfers, such as downloads of firmware, in the background of a worker thread.
//!
//! A thousand downloads are always ready to send, and each [turn](crate::turns) costs as much as a hundred messages. If they
//! took turns like other connections, every acknowledgement would wait for all of them. Instead they form one queue. The
//! thread lets one of them work, and then everything else that is ready. While devices are active, it also rests, so that
//! the threads that write their messages to disk get a core at once.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::task::yield_now;
use tokio::time::sleep;

/// Time that the transfers of a thread may work without a rest, while devices are active.
const WORK_TIME: Duration = Duration::from_micros(500);
/// The resolution of timers, and the shortest rest.
const TICK: Duration = Duration::from_millis(1);
/// Longest addition to a rest, so that transfers keep a tenth of the thread on a busy machine.
const EXTRA_REST_MAX: Duration = Duration::from_millis(3);
/// A rest that ends this late shows that threads wait for a core.
const LATE: Duration = Duration::from_micros(1500);
/// Devices count as active for this time after a turn.
const ACTIVE_TIME: Duration = Duration::from_secs(1);

const IDLE: u8 = 0;
const QUEUED: u8 = 1;
const GRANTED: u8 = 2;

/// Set by each turn of a device on any thread, and reset by the queues.
static HAS_DEVICE_WORKED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static QUEUE: Queue = Queue::default();
}

#[derive(Default)]
struct Queue {
    waiting: RefCell<VecDeque<(Ticket, Waker)>>,
    /// Whether [`grant_turns`] runs.
    is_served: Cell<bool>,
    /// Time that transfers have worked since the last rest.
    worked: Cell<Duration>,
    active_until: Cell<Option<Instant>>,
    extra_rest: Cell<Duration>,
}

impl Queue {
    fn needs_rest(&self) -> bool {
        if self.worked.get() < WORK_TIME {
            return false;
        }
        self.worked.take();
        let now = Instant::now();
        if HAS_DEVICE_WORKED.swap(false, Ordering::Relaxed) {
            self.active_until.set(Some(now + ACTIVE_TIME));
        }
        self.active_until.get().is_some_and(|until| now < until)
    }
}

/// Makes the transfers of all threads leave time for devices.
pub fn note_device_turn() {
    // Mostly only a read, which costs the threads nothing.
    if !HAS_DEVICE_WORKED.load(Ordering::Relaxed) {
        HAS_DEVICE_WORKED.store(true, Ordering::Relaxed);
    }
}

/// The place of one task in the queue of its thread.
#[derive(Clone, Debug, Default)]
pub struct Ticket(Arc<AtomicU8>);

impl Ticket {
    /// Lets the task work if it is its turn. Otherwise the task is woken when it is.
    pub fn poll<T>(
        &self,
        context: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        match self.0.swap(QUEUED, Ordering::Relaxed) {
            GRANTED => {
                self.0.store(IDLE, Ordering::Relaxed);
                let began = Instant::now();
                let result = work(context);
                QUEUE.with(|queue| queue.worked.set(queue.worked.get() + began.elapsed()));
                return result;
            }
            IDLE => QUEUE.with(|queue| {
                queue.waiting.borrow_mut().push_back((self.clone(), context.waker().clone()));
                if !queue.is_served.replace(true) {
                    actix_rt::spawn(grant_turns());
                }
            }),
            _ => {}
        }
        Poll::Pending
    }
}

async fn grant_turns() {
    while let Some((ticket, waker)) = QUEUE.with(|queue| queue.waiting.borrow_mut().pop_front()) {
        ticket.0.store(GRANTED, Ordering::Relaxed);
        waker.wake();
        // Returns after the thread has looked for new data of all clients.
        yield_now().await;
        if QUEUE.with(Queue::needs_rest) {
            rest().await;
        }
    }
    QUEUE.with(|queue| queue.is_served.set(false));
}

/// Rests longer while all cores are busy.
async fn rest() {
    let extra = QUEUE.with(|queue| queue.extra_rest.get());
    let began = Instant::now();
    sleep(TICK + extra).await;
    let is_late = began.elapsed() > TICK + extra + LATE;
    let extra = if is_late { EXTRA_REST_MAX.min(extra + TICK / 2) } else { extra - extra / 32 };
    QUEUE.with(|queue| queue.extra_rest.set(extra));
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::rc::Rc;

    use super::*;

    #[test]
    fn another_task_waits_for_few_transfers_and_all_transfers_get_their_turns() {
        actix_rt::System::new().block_on(count_turns());
    }

    async fn count_turns() {
        let turns: Rc<[Cell<u32>]> = vec![Cell::new(0); 200].into();
        for index in 0..turns.len() {
            let turns = turns.clone();
            let ticket = Ticket::default();
            actix_rt::spawn(poll_fn::<(), _>(move |context| {
                ticket.poll(context, |context| {
                    turns[index].set(turns[index].get() + 1);
                    context.waker().wake_by_ref();
                    Poll::Pending
                })
            }));
        }
        let mut before = 0;
        while turns.iter().any(|count| count.get() < 3) {
            yield_now().await;
            let after: u32 = turns.iter().map(Cell::get).sum();
            assert!(after - before <= 4, "{before} to {after}");
            before = after;
        }
        assert!(turns.iter().all(|count| count.get() <= 4));
    }
}
