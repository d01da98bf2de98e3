//! A timer with a resolution below one millisecond, which tokio's timers do not have.

use std::io;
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

    /// Not cancel safe: the next call could return early.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        // Zero would stop the timer.
        let first = time.max(Duration::from_nanos(1));
        let [it_value, it_interval] = [first, Duration::ZERO].map(|time| libc::timespec {
            tv_sec: libc::time_t::try_from(time.as_secs()).unwrap_or(libc::time_t::MAX),
            tv_nsec: time.subsec_nanos().into(),
        });
        let setting = libc::itimerspec { it_interval, it_value };
        let raw = self.0.as_raw_fd();
        // SAFETY: `setting` is valid during the call, and the old setting is not requested.
        if unsafe { libc::timerfd_settime(raw, 0, &setting, std::ptr::null_mut()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        // The next setting resets the count of expirations, so no system call has to read it.
        self.0.readable().await?.clear_ready();
        Ok(())
    }
}
