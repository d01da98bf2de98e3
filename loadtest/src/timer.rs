//! A timer with a resolution below one millisecond, which tokio's timers do not have.

use std::io;
use std::mem::size_of;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::time::Duration;

use tokio::io::unix::AsyncFd;

/// A timerfd(2) on the monotonic clock.
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Must be called in a tokio runtime.
    pub fn new() -> io::Result<Self> {
        let flags = libc::TFD_NONBLOCK | libc::TFD_CLOEXEC;
        // SAFETY: takes only integers, and returns a new descriptor or -1.
        let raw = unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, flags) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is open and has no other owner.
        let timer = unsafe { OwnedFd::from_raw_fd(raw) };
        // SAFETY: an OwnedFd keeps its descriptor open until it is dropped.
        Ok(Self(unsafe { AsyncFd::register(timer) }?))
    }

    /// Returns a timer that expires after each `period`.
    pub fn periodic(period: Duration) -> io::Result<Self> {
        let timer = Self::new()?;
        timer.set(period, period)?;
        Ok(timer)
    }

    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        // Zero would stop the timer.
        self.set(time.max(Duration::from_nanos(1)), Duration::ZERO)?;
        self.tick().await
    }

    fn set(&self, first: Duration, period: Duration) -> io::Result<()> {
        let [it_value, it_interval] = [first, period].map(|time| libc::timespec {
            tv_sec: libc::time_t::try_from(time.as_secs()).unwrap_or(libc::time_t::MAX),
            tv_nsec: time.subsec_nanos().into(),
        });
        let setting = libc::itimerspec { it_interval, it_value };
        let raw = self.0.as_raw_fd();
        // SAFETY: `setting` is valid during the call, and the old setting is not requested.
        if unsafe { libc::timerfd_settime(raw, 0, &setting, std::ptr::null_mut()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    }

    /// Waits for the next expiration. Several missed expirations count as one.
    pub async fn tick(&mut self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            let mut expirations = 0u64;
            let read = ready.try_io(|timer| {
                let at = (&raw mut expirations).cast();
                // SAFETY: `at` is valid for writes of eight bytes, and a timerfd returns eight bytes.
                let read = unsafe { libc::read(timer.as_raw_fd(), at, size_of::<u64>()) };
                if read < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
            });
            // An error means that the timer has not expired yet.
            if let Ok(result) = read {
                // One read consumes all expirations. This avoids another system call that would find none.
                ready.clear_ready();
                return result;
            }
        }
    }
}
