//! Metrics of the process and its disk, read from the kernel.

use std::time::SystemTime;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use crate::blob::disk_space::Space;

pub const RESIDENT: &str = "process.resident.memory.bytes";
/// CPU time in user and system mode, in whole seconds.
pub const CPU: &str = "process.cpu.seconds.total";
/// Start of the process, as Unix time in seconds.
pub const START: &str = "process.start.time.seconds";
/// Resident memory above which the hub refuses new connections, in bytes.
pub const MEMORY_MAX: &str = "ironhub.memory.limit.bytes";
/// Free space on the file system of the data directory, in bytes.
pub const DISK_FREE: &str = "ironhub.disk.free.bytes";
/// Size of this file system, in bytes.
pub const DISK_SIZE: &str = "ironhub.disk.size.bytes";
/// Whether the disk is too full for a kind of writes.
pub const DISK_REFUSED: &str = "ironhub.disk.writes.refused";
/// Whether the clock may be wrong, so that messages wait.
pub const CLOCK_UNCONFIRMED: &str = "ironhub.clock.unconfirmed";
/// Always 1; the label contains the version.
pub const BUILD: &str = "ironhub.build.info";

pub(super) fn describe() {
    describe_gauge!(RESIDENT, Unit::Bytes, "resident memory");
    describe_counter!(CPU, Unit::Seconds, "CPU time used, user and system");
    describe_gauge!(START, Unit::Seconds, "start of the process, as Unix time");
    describe_gauge!(MEMORY_MAX, Unit::Bytes, "memory use above which connections are refused");
    describe_gauge!(DISK_FREE, Unit::Bytes, "free space of the data directory's file system");
    describe_gauge!(DISK_SIZE, Unit::Bytes, "size of the data directory's file system");
    describe_gauge!(DISK_REFUSED, Unit::Count, "1 while the disk is too full for these writes");
    describe_gauge!(CLOCK_UNCONFIRMED, Unit::Count, "1 while the clock may be wrong");
    describe_gauge!(BUILD, Unit::Count, "version of the program");
    gauge!(BUILD, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    gauge!(START).set(now.as_secs_f64());
}

/// Returns the resident memory in bytes, or 0 if the kernel does not report it.
pub(crate) fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| text.split(' ').nth(1)?.parse::<u64>().ok())
        .unwrap_or(0);
    pages * 4096
}

fn cpu_seconds() -> u64 {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: getrusage fills the struct passed to it, and an all-zero rusage is a valid one if it does not.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        usage.assume_init()
    };
    let micros = [usage.ru_utime, usage.ru_stime]
        .map(|time| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64);
    micros.iter().sum::<u64>() / 1_000_000
}

/// Updates the metrics, and returns the resident memory.
pub(crate) fn sample(disk: Space, memory_max: u64) -> u64 {
    let resident = resident_bytes();
    gauge!(RESIDENT).set(resident as f64);
    counter!(CPU).absolute(cpu_seconds());
    gauge!(MEMORY_MAX).set(memory_max as f64);
    gauge!(DISK_FREE).set(disk.free as f64);
    gauge!(DISK_SIZE).set(disk.size as f64);
    resident
}

/// Updates whether telemetry and registry changes are refused because the disk is full.
pub(crate) fn disk_refusals(telemetry: bool, registry: bool) {
    gauge!(DISK_REFUSED, "writes" => "telemetry").set(f64::from(telemetry));
    gauge!(DISK_REFUSED, "writes" => "registry").set(f64::from(registry));
}

/// Updates whether the clock may be wrong.
pub(crate) fn clock_unconfirmed(is_unconfirmed: bool) {
    gauge!(CLOCK_UNCONFIRMED).set(f64::from(is_unconfirmed));
}
