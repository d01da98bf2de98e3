//! Shares the time of a worker thread fairly between its clients.
//!
//! The connections of a thread take turns, and each turn is short, because a connection reads no more data when its
//! time is over.
//!
//! Somebody with hundreds of busy connections would still get hundreds of turns. All connections of an identity
//! therefore share their time, and so do those of an address without a login: once they have used it, they wait until
//! all others had a turn. Many such addresses also have a common limit ([`strangers`]).

mod competition;
mod strangers;

use std::cell::{Cell, RefCell};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::task::yield_now;

pub use self::competition::has_competition;
pub(crate) use self::competition::note_client_turn;
use self::strangers::Strangers;

/// Time after which a connection reads no more data in the same turn.
const TURN: Duration = Duration::from_micros(500);
/// Time of one device, or of one address without a login, in each round, in microseconds.
const DEVICE_MICROS: u32 = 2000;
/// The same for one shared access policy. Its readers of events have more work than a device.
const POLICY_MICROS: u32 = 20_000;
/// Time of an account for each connection that has waited for the round, in microseconds. Each round wakes all of them, so short
/// rounds would do little else. An account gets at least the time of a device, and at most that of a policy.
const WAITER_MICROS: u32 = 2;
/// Places for groups, which are found by hash. Two groups with the same place share their time.
const PLACES: usize = 4096;

thread_local! {
    static TURNS: Turns = Turns::default();
}

struct Turns {
    /// When the current turn began.
    began: Cell<Option<Instant>>,
    /// The number of this round.
    round: Cell<u32>,
    used: Box<[Cell<Usage>]>,
    /// Connections that wait for the next round.
    waiting: RefCell<Vec<Waker>>,
    /// The number of those that waited for this one.
    woken: Cell<u32>,
    /// Bytes that were read in the current turn.
    received: Cell<usize>,
    strangers: RefCell<Strangers>,
}

/// The time that a group has used. It names its round, so that a new round need not clear all places.
#[derive(Clone, Copy, Default)]
struct Usage {
    round: u32,
    micros: u32,
}

impl Default for Turns {
    fn default() -> Self {
        let used = vec![Cell::default(); PLACES].into_boxed_slice();
        Self {
            began: Cell::new(None),
            round: Cell::new(0),
            used,
            waiting: RefCell::default(),
            woken: Cell::new(0),
            received: Cell::new(0),
            strangers: RefCell::default(),
        }
    }
}

impl Turns {
    /// Lets a task wait until all others had a turn.
    fn wait(&self, waker: &Waker) {
        let mut waiting = self.waiting.borrow_mut();
        waiting.push(waker.clone());
        if waiting.len() == 1 {
            actix_rt::spawn(async {
                // Returns after the thread has looked for new data of all clients.
                yield_now().await;
                TURNS.with(Turns::begin_round);
            });
        }
    }

    /// The time of a group in this round, in microseconds.
    fn find_share(&self, kind: Kind) -> u32 {
        match kind {
            Kind::Device | Kind::Stranger => DEVICE_MICROS,
            Kind::Account => (WAITER_MICROS * self.woken.get()).clamp(DEVICE_MICROS, POLICY_MICROS),
            Kind::Policy => POLICY_MICROS,
        }
    }

    fn begin_round(&self) {
        self.round.set(self.round.get().wrapping_add(1));
        self.strangers.borrow_mut().begin_round();
        let waiting = self.waiting.take();
        self.woken.set(waiting.len() as u32);
        for waker in waiting {
            waker.wake();
        }
    }
}

/// Whether the current task should leave the thread to others. Always false outside of [`poll`].
pub fn is_over() -> bool {
    TURNS.with(|turns| turns.began.get().is_some_and(|began| began.elapsed() >= TURN))
}

/// Leaves the thread to others if the turn of the current task is over. For loops over many small requests.
pub async fn pause() {
    if is_over() {
        yield_now().await;
    }
}

/// Returns in a later turn that is not over. A read that the task has polled before in that turn is then pending only because
/// the socket has nothing more: neither data nor its end.
pub async fn wait_for_reads() {
    // The thread looks for new data of its sockets in the meantime.
    yield_now().await;
    while is_over() {
        yield_now().await;
    }
}

/// The connections that share their time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) hash: u64,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A device, or the devices of an enrollment that register.
    Device,
    Account,
    Policy,
    /// An address without a login.
    Stranger,
}

/// Notes that a client with this hash of its address has logged in on the current thread.
pub(crate) fn note_login(address: u64) {
    TURNS.with(|turns| turns.strangers.borrow_mut().note_login(address));
}

/// Counts bytes that were read in the current turn.
pub(crate) fn note_received(bytes: usize) {
    TURNS.with(|turns| turns.received.set(turns.received.get() + bytes));
}

/// Bytes that were read since the last turn began.
pub(crate) fn received_bytes() -> usize {
    TURNS.with(|turns| turns.received.get())
}

/// Lets a group work, or lets it wait for the next round if its time is used up.
pub(crate) fn poll<T>(
    group: Group,
    context: &mut Context<'_>,
    work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    TURNS.with(|turns| {
        turns.received.set(0);
        let place = &turns.used[group.hash as usize % PLACES];
        let round = turns.round.get();
        let used = if place.get().round == round { place.get().micros } else { 0 };
        let limit = turns.find_share(group.kind);
        let is_stranger = group.kind == Kind::Stranger;
        if used >= limit || is_stranger && !turns.strangers.borrow().has_time(group.hash) {
            turns.wait(context.waker());
            return Poll::Pending;
        }
        let began = Instant::now();
        turns.began.set(Some(began));
        let result = work(context);
        turns.began.set(None);
        let micros = u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX);
        place.set(Usage { round, micros: used.saturating_add(micros) });
        if is_stranger {
            turns.strangers.borrow_mut().charge(group.hash, micros, began);
        }
        result
    })
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::rc::Rc;

    use super::*;

    /// A task of a group that always has work, until it is dropped.
    async fn work(group: Group, turns: Rc<Cell<u32>>) {
        poll_fn::<(), _>(|context| {
            poll(group, context, |context| {
                turns.set(turns.get() + 1);
                while !is_over() {}
                context.waker().wake_by_ref();
                Poll::Pending
            })
        })
        .await;
    }

    #[test]
    fn many_connections_of_a_group_do_not_delay_another_group() {
        // The turns belong to a thread, and do not survive the end of its runtime.
        for kind in [Kind::Device, Kind::Account] {
            let run = move || actix_rt::System::new().block_on(compare_groups(kind));
            std::thread::spawn(run).join().unwrap();
        }
    }

    #[test]
    fn an_account_gets_the_time_of_a_policy_only_if_thousands_of_connections_wait() {
        let share_after = |waiters| {
            let turns = Turns::default();
            turns.waiting.replace(vec![Waker::noop().clone(); waiters]);
            turns.begin_round();
            turns.find_share(Kind::Account)
        };
        assert_eq!([0, 1000].map(share_after), [DEVICE_MICROS; 2]);
        assert_eq!(share_after(5000), POLICY_MICROS / 2);
        assert_eq!(share_after(50_000), POLICY_MICROS);
    }

    async fn compare_groups(kind: Kind) {
        const HOSTILE: u32 = 50;
        const ROUNDS: u32 = 40;
        let hostile = Rc::new(Cell::new(0));
        let other = Rc::new(Cell::new(0));
        let mut tasks: Vec<_> = (0..HOSTILE)
            .map(|_| actix_rt::spawn(work(Group { hash: 1, kind }, hostile.clone())))
            .collect();
        tasks.push(actix_rt::spawn(work(Group { hash: 2, kind }, other.clone())));
        while other.get() < ROUNDS {
            yield_now().await;
        }
        tasks.iter().for_each(actix_rt::task::JoinHandle::abort);
        assert!(hostile.get() < ROUNDS * HOSTILE / 4, "{} turns", hostile.get());
        assert!(hostile.get() > 0);
    }
}
