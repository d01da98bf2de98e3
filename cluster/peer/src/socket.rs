//! Options of TCP connections between nodes.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd};

use tokio::net::TcpStream;

use crate::limits::{FULL_PACKET_BYTES_MAX, PING_TIME, UNACKNOWLEDGED_MAX, UNSENT_BYTES_MAX};

/// Makes the system notice within about a second when packets to the peer are dropped.
pub(crate) fn detect_failures_quickly(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    keep_alive(stream, 1)?;
    let milliseconds = UNACKNOWLEDGED_MAX.as_millis() as libc::c_int;
    set(stream, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, milliseconds)
}

/// Like [`detect_failures_quickly`], for a peer that may not read for some seconds because its thread is busy.
pub(crate) fn detect_failures(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    keep_alive(stream, 1)?;
    let milliseconds = PING_TIME.as_millis() as libc::c_int;
    set(stream, libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, milliseconds)
}

/// Makes writes fail as soon as data waits for the network, so that the writer can let urgent messages pass.
pub(crate) fn limit_unsent(stream: &TcpStream) -> io::Result<()> {
    set(stream, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX as libc::c_int)
}

/// Sends probes on a connection without traffic after this many seconds, and ends it when four remain unanswered.
pub(crate) fn keep_alive(stream: &TcpStream, idle_seconds: libc::c_int) -> io::Result<()> {
    set(stream, libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1)?;
    set(stream, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, idle_seconds)?;
    set(stream, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, idle_seconds.min(10))?;
    set(stream, libc::IPPROTO_TCP, libc::TCP_KEEPCNT, 4)
}

fn set(
    stream: &TcpStream,
    level: libc::c_int,
    option: libc::c_int,
    value: libc::c_int,
) -> io::Result<()> {
    let size = size_of_val(&value) as libc::socklen_t;
    // SAFETY: all options above take an int, and the descriptor is open as long as `stream`.
    let result = unsafe {
        libc::setsockopt(stream.as_raw_fd(), level, option, (&raw const value).cast(), size)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Bytes that fill the largest packet of a connection.
pub(crate) fn full_packet_bytes(stream: &TcpStream) -> usize {
    let mut bytes: libc::c_int = 0;
    let mut size = size_of_val(&bytes) as libc::socklen_t;
    // SAFETY: the call writes one int and its size.
    unsafe {
        let value = (&raw mut bytes).cast();
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MAXSEG,
            value,
            &raw mut size,
        )
    };
    let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    bytes.map_or(FULL_PACKET_BYTES_MAX, |bytes| bytes.min(FULL_PACKET_BYTES_MAX))
}

/// Closes a connection when dropped, even if other tasks still use it.
pub(crate) struct CloseOnDrop(std::net::TcpStream);

impl CloseOnDrop {
    pub(crate) fn new(stream: &TcpStream) -> io::Result<Self> {
        Ok(Self(stream.as_fd().try_clone_to_owned()?.into()))
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        // Fails if the peer has ended the connection.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}
