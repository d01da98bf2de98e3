//! Reads the clocks of the machine.

use std::time::Duration;

use ironhub_domain::time::UnixMs;

/// The kernel's clock, if a time server has set it.
pub(super) fn synchronized_clock() -> Option<UnixMs> {
    // SAFETY: adjtimex fills the struct passed to it, and `modes: 0` changes nothing.
    let (state, time) = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&mut timex), timex.time)
    };
    let is_synchronized = (0..libc::TIME_ERROR).contains(&state);
    is_synchronized.then(|| UnixMs(u64::try_from(time.tv_sec).unwrap_or(0).saturating_mul(1000)))
}

/// The time since the machine started, also while it was suspended.
pub(super) fn running() -> Duration {
    // SAFETY: the call fills the struct passed to it, and every Linux kernel has this clock.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(libc::CLOCK_BOOTTIME, &mut time);
        time
    };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Whether the machine has a clock that runs while it is off.
pub(super) fn has_battery_clock() -> bool {
    std::fs::read_dir("/sys/class/rtc").is_ok_and(|mut clocks| clocks.next().is_some())
}

/// The time since the machine started. Long if the kernel does not tell it.
pub(super) fn uptime() -> Duration {
    let text = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds = text.split(' ').next().and_then(|text| text.parse().ok());
    Duration::from_secs_f64(
        seconds.filter(|seconds: &f64| *seconds >= 0.0 && *seconds < 1e10).unwrap_or(1e10),
    )
}
