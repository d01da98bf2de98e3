//! Threads for the signatures of TLS handshakes.
//!
//! After a power cut, thousands of devices connect at once. On a worker thread, each of their signatures would delay the
//! messages of all connected devices. The sources of connections take turns, so a flood from one address hardly delays others.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

static SIGNERS: LazyLock<Signers> = LazyLock::new(Signers::default);

/// Jobs for which the newest connections go first after a waiting one was closed. In such an overload the gate closes the oldest
/// connections, so their signatures would be wasted.
const NEWEST_FIRST_JOBS: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Signers {
    waiting: Mutex<Waiting>,
    has_jobs: Condvar,
}

/// Each job belongs to a pending connection, and the gate limits these.
#[derive(Default)]
struct Waiting {
    /// The sources that have jobs, in the order of their turns.
    sources: VecDeque<u64>,
    /// The jobs of each source with their numbers, oldest first.
    jobs: HashMap<u64, VecDeque<(u64, Job)>>,
    next_number: u64,
    /// The rest of [`NEWEST_FIRST_JOBS`].
    newest_first: usize,
    threads: usize,
}

impl Waiting {
    /// Returns the number of the job.
    fn push(&mut self, source: u64, job: Job) -> u64 {
        let jobs = self.jobs.entry(source).or_insert_with(|| {
            self.sources.push_back(source);
            VecDeque::new()
        });
        self.next_number += 1;
        jobs.push_back((self.next_number, job));
        self.next_number
    }

    fn pop(&mut self) -> Option<Job> {
        let is_reversed = self.newest_first > 0;
        self.newest_first = self.newest_first.saturating_sub(1);
        let source = take(&mut self.sources, is_reversed)?;
        let mut jobs = self.jobs.remove(&source)?;
        let (_, job) = take(&mut jobs, is_reversed)?;
        if !jobs.is_empty() {
            self.jobs.insert(source, jobs);
            self.sources.insert(if is_reversed { 0 } else { self.sources.len() }, source);
        }
        Some(job)
    }

    fn remove(&mut self, source: u64, number: u64) {
        if let Some(jobs) = self.jobs.get_mut(&source)
            && let Ok(place) = jobs.binary_search_by_key(&number, |(number, _)| *number)
        {
            jobs.remove(place);
            self.newest_first = NEWEST_FIRST_JOBS;
            // In an overload, old sources get no turn that would remove them.
            if jobs.is_empty() {
                self.jobs.remove(&source);
                if let Some(place) = self.sources.iter().position(|known| *known == source) {
                    self.sources.remove(place);
                }
            }
        }
    }
}

fn take<T>(queue: &mut VecDeque<T>, is_reversed: bool) -> Option<T> {
    if is_reversed { queue.pop_back() } else { queue.pop_front() }
}

/// Removes the job of a connection that has ended.
struct Ticket {
    source: u64,
    number: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        SIGNERS.waiting.lock().remove(self.source, self.number);
    }
}

/// Runs `work` on another thread, in the turn of `source`.
pub(crate) async fn run<T: Send + 'static>(
    source: u64,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    // The other cores stay free for connected devices.
    static THREADS: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2));
    let (reply, result) = oneshot::channel();
    let _ticket = {
        let mut waiting = SIGNERS.waiting.lock();
        if waiting.threads < *THREADS {
            std::thread::Builder::new().name("tls-signer".into()).spawn(run_jobs)?;
            waiting.threads += 1;
        }
        Ticket { source, number: waiting.push(source, Box::new(|| drop(reply.send(work())))) }
    };
    SIGNERS.has_jobs.notify_one();
    result.await.map_err(io::Error::other)
}

fn run_jobs() {
    loop {
        let mut waiting = SIGNERS.waiting.lock();
        let Some(job) = waiting.pop() else {
            SIGNERS.has_jobs.wait(&mut waiting);
            continue;
        };
        drop(waiting);
        // A panic ends only the connection of this job.
        let _ = catch_unwind(AssertUnwindSafe(job));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn sources_take_turns_and_the_newest_go_first_in_an_overload() {
        let jobs = [(1, "a"), (1, "b"), (1, "c"), (2, "d"), (3, "e"), (3, "f")];
        for (closed, expected) in [(None, "adebfc"), (Some(0), "fdceb"), (Some(3), "fceba")] {
            let (sender, order) = mpsc::channel();
            let mut waiting = Waiting::default();
            let numbers = jobs.map(|(source, name)| {
                let sender = sender.clone();
                waiting.push(source, Box::new(move || sender.send(name).unwrap()))
            });
            if let Some(closed) = closed {
                waiting.remove(jobs[closed].0, numbers[closed]);
            }
            while let Some(job) = waiting.pop() {
                job();
            }
            assert_eq!(order.try_iter().collect::<String>(), expected);
            assert!(waiting.jobs.is_empty());
        }
    }

    #[tokio::test]
    async fn a_panic_fails_only_its_own_job() {
        assert!(run::<()>(0, || panic!("deliberate")).await.is_err());
        assert_eq!(run(0, || 7).await.unwrap(), 7);
    }
}
