//! CPU time and memory of processes, read from `/proc`, and the limit of open files.

use std::{fs, io};

#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("cannot read /proc/{pid}/{file}: {cause}")]
    Read { pid: u32, file: &'static str, cause: io::Error },
    #[error("unexpected format of /proc/{pid}/{file}")]
    Format { pid: u32, file: &'static str },
}

/// Resource usage of one or more processes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Usage {
    /// User and system time since the start of the processes. The resolution is 10 ms.
    pub cpu_seconds: f64,
    /// Resident memory.
    pub rss_bytes: u64,
}

/// Returns the total usage of `pids`.
pub fn usage(pids: &[u32]) -> Result<Usage, ProcessError> {
    let mut sum = Usage::default();
    for &pid in pids {
        let stat = read(pid, "stat")?;
        let ticks = cpu_ticks(&stat).ok_or(ProcessError::Format { pid, file: "stat" })?;
        let status = read(pid, "status")?;
        let rss = rss_bytes(&status).ok_or(ProcessError::Format { pid, file: "status" })?;
        sum.cpu_seconds += ticks as f64 / ticks_per_second();
        sum.rss_bytes += rss;
    }
    Ok(sum)
}

/// Returns the bytes that a process has written to storage. `None` for processes of other users.
pub fn written_bytes(pid: u32) -> Option<u64> {
    let io = read(pid, "io").ok()?;
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
}

/// Returns the CPU time of the calling thread, and the time for which it has waited for a CPU, in seconds. The second
/// value is 0 if the kernel does not report it.
pub fn thread_times() -> (f64, f64) {
    let mut cpu = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer refers to a valid, writable timespec.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut cpu) };
    let statistics = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let wait = statistics.split(' ').nth(1).and_then(|field| field.parse::<f64>().ok());
    (cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9, wait.unwrap_or(0.0) / 1e9)
}

fn read(pid: u32, file: &'static str) -> Result<String, ProcessError> {
    fs::read_to_string(format!("/proc/{pid}/{file}")).map_err(|cause| ProcessError::Read {
        pid,
        file,
        cause,
    })
}

/// Adds fields 14 and 15 of `/proc/PID/stat` (see proc(5)). The second field is the program name in parentheses, which
/// may contain any character. Therefore the fields are counted from the last closing parenthesis.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

fn rss_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

fn ticks_per_second() -> f64 {
    // SAFETY: sysconf takes an integer and accesses no memory of this program.
    let ticks = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    if ticks > 0 { ticks as f64 } else { 100.0 }
}

/// Raises the soft limit of open files to the hard limit, and returns it.
pub fn raise_file_limit() -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer refers to a valid, writable rlimit.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the pointer refers to a valid rlimit, which is only read.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(limit.rlim_cur)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_time_after_any_program_name() {
        let tail = "S 1 2 3 4 5 6 7 8 9 10 170 30 0 0 20 0 1 0 100 1000 10";
        for name in ["hub", "a b", "x) 9 9 9 (y"] {
            assert_eq!(cpu_ticks(&format!("42 ({name}) {tail}")), Some(200), "{name}");
        }
        assert_eq!(cpu_ticks("42 (hub) S 1 2"), None);
        assert_eq!(cpu_ticks(""), None);
    }

    #[test]
    fn parses_resident_memory() {
        assert_eq!(rss_bytes("Name:\tx\nVmHWM:\t 9 kB\nVmRSS:\t    1234 kB\n"), Some(1_263_616));
        assert_eq!(rss_bytes("Name:\tx\n"), None);
    }

    #[test]
    fn sums_the_usage_and_names_a_missing_process() {
        let own = std::process::id();
        let once = usage(&[own]).unwrap();
        let twice = usage(&[own, own]).unwrap();
        assert!(once.rss_bytes > 0 && twice.rss_bytes > once.rss_bytes);
        assert!(twice.cpu_seconds >= once.cpu_seconds);
        let error = usage(&[u32::MAX]).unwrap_err().to_string();
        assert!(error.contains("/proc/4294967295/stat"), "{error}");
    }
}
