//! Opens and closes listening sockets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

/// Binds a socket. The error text explains how to fix the two most common causes.
pub fn bind(name: &str, flag: &str, addr: SocketAddr) -> anyhow::Result<std::net::TcpListener> {
    let bound = std::net::TcpListener::bind(addr).and_then(|listener| {
        if name.starts_with("mqtt") || name.starts_with("amqp") {
            limit_unread(&listener);
        }
        listener.set_nonblocking(true).map(|()| listener)
    });
    // The program need not be in the search path.
    let program = std::env::current_exe().unwrap_or_else(|_| "ironhub".into());
    let program = program.display();
    bound.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => anyhow::anyhow!(
            "cannot listen on {addr} for {name}: ports below 1024 require a permission. Run ironhub as root, or run \
             `sudo setcap cap_net_bind_service=+ep {program}`, or choose another address with {flag} \
             (SDKs always connect to port 443, so forward this port), or disable the listener with `{flag} off`"
        ),
        io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "cannot listen on {addr} for {name}: another program uses this address. Stop it, choose another address \
             with {flag}, or disable the listener with `{flag} off`"
        ),
        _ => anyhow::anyhow!("cannot listen on {addr} for {name} ({flag}): {error}"),
    })
}

/// Limits the unread data that the system keeps for each connection of a listener. By default it can be 6 MB, which
/// count towards the limit of a container. Not for HTTPS: over long distances, uploads would be slow.
fn limit_unread(listener: &std::net::TcpListener) {
    let bytes: libc::c_int = 256 * 1024;
    let size = size_of_val(&bytes) as libc::socklen_t;
    let value = (&raw const bytes).cast();
    // SAFETY: the option takes an int, and the descriptor is open as long as `listener`.
    unsafe {
        libc::setsockopt(listener.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVBUF, value, size)
    };
}

/// Refuses connections from now on, also on copies of the socket. Nobody can accept on it again.
pub fn close(listener: &std::net::TcpListener) {
    // SAFETY: the descriptor is open as long as `listener`.
    unsafe { libc::shutdown(listener.as_raw_fd(), libc::SHUT_RDWR) };
}
