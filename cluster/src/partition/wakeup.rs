//! Lets the engine thread sleep until another thread has work for it, or one of its sockets is ready.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

const RUNNING: u8 = 0;
const NOTIFIED: u8 = 1;
/// Without sockets, the thread waits for a futex, which needs fewer system calls.
const PARKED: u8 = 2;
const POLLING: u8 = 3;

/// Wakes one thread. Only the first notification of a sleep costs a system call.
///
/// It uses `ppoll` instead of a library for `epoll`, whose timeouts are whole milliseconds. The deadlines of the engine are
/// shorter than that, and it has few sockets.
pub struct Wakeup {
    state: AtomicU8,
    thread: OnceLock<Thread>,
    eventfd: File,
}

impl Wakeup {
    /// Fails if the process has too many open files.
    pub fn new() -> io::Result<Self> {
        // SAFETY: the call has no preconditions.
        let descriptor = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        if descriptor < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is open, and has no other owner.
        let eventfd = unsafe { File::from_raw_fd(descriptor) };
        Ok(Self { state: AtomicU8::new(RUNNING), thread: OnceLock::new(), eventfd })
    }

    /// Ends the current or the next [`wait`](Self::wait).
    pub fn notify(&self) {
        match (self.state.swap(NOTIFIED, Ordering::SeqCst), self.thread.get()) {
            (PARKED, Some(thread)) => thread.unpark(),
            // Fails only if the counter is full, which wakes the thread too.
            (POLLING, _) => drop((&self.eventfd).write(&1_u64.to_ne_bytes())),
            _ => {}
        }
    }

    /// Sleeps until a notification, an event of one of the `sockets`, or the timeout, and sets their `revents`. It may
    /// return earlier. Always call it from the same thread.
    pub fn wait(&self, sockets: &mut Vec<libc::pollfd>, timeout: Duration) {
        self.thread.get_or_init(thread::current);
        let sleep = if sockets.is_empty() { PARKED } else { POLLING };
        let sleeps = !timeout.is_zero() && self.state.swap(sleep, Ordering::SeqCst) == RUNNING;
        if sleep == POLLING {
            self.poll(sockets, if sleeps { timeout } else { Duration::ZERO });
        } else if sleeps {
            thread::park_timeout(timeout);
        }
        // A swap, so that the thread sees the work of a notification that this overwrites.
        self.state.swap(RUNNING, Ordering::SeqCst);
    }

    fn poll(&self, sockets: &mut Vec<libc::pollfd>, timeout: Duration) {
        let fd = self.eventfd.as_raw_fd();
        sockets.push(libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
        let tv_sec = timeout.as_secs() as _;
        let timeout = libc::timespec { tv_sec, tv_nsec: timeout.subsec_nanos().into() };
        let count = sockets.len() as libc::nfds_t;
        // SAFETY: the pointers are valid for the call, and `count` is the length of the list. After an error, such as a
        // signal, no socket counts as ready.
        unsafe { libc::ppoll(sockets.as_mut_ptr(), count, &timeout, std::ptr::null()) };
        if sockets.pop().is_some_and(|own| own.revents != 0) {
            // Resets the counter.
            drop((&self.eventfd).read(&mut [0; 8]));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::sync::atomic::AtomicU32;

    use super::*;

    /// A lost notification would let the test hang.
    #[test]
    fn no_notification_is_lost() {
        const ROUNDS: u32 = 5_000;
        let (socket, _peer) = UnixStream::pair().unwrap();
        let socket = libc::pollfd { fd: socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let wakeups = [(); 2].map(|()| Wakeup::new().unwrap());
        let turn = AtomicU32::new(0);
        let play = |player: u32, mut sockets: Vec<libc::pollfd>| {
            for round in 0..ROUNDS {
                while turn.load(Ordering::SeqCst) != 2 * round + player {
                    wakeups[player as usize].wait(&mut sockets, Duration::from_secs(3_600));
                }
                turn.fetch_add(1, Ordering::SeqCst);
                wakeups[1 - player as usize].notify();
            }
        };
        thread::scope(|scope| {
            scope.spawn(|| play(0, Vec::new()));
            play(1, vec![socket]);
        });
    }
}
