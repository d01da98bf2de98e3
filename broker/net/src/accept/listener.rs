//! Opens and closes listening sockets.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;

use crate::raw_socket::set_option;

/// How often [`expire_backlog`] counts the waiting clients within their waiting time.
const BACKLOG_CHECKS: u32 = 20;

/// Binds a socket. The error text explains how to fix the two most common causes.
pub fn bind(name: &str, flag: &str, addr: SocketAddr) -> anyhow::Result<std::net::TcpListener> {
    let bound = std::net::TcpListener::bind(addr).and_then(|listener| {
        if name.starts_with("mqtt") || name.starts_with("amqp") {
            limit_unread(&listener);
        }
        // Clients wait in the backlog while a hub starts. The system reduces this length to `net.core.somaxconn`.
        // SAFETY: the descriptor is open as long as `listener`.
        unsafe { libc::listen(listener.as_raw_fd(), libc::c_int::MAX) };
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
    set_option(listener.as_raw_fd(), libc::SOL_SOCKET, libc::SO_RCVBUF, bytes);
}

/// Refuses connections from now on, also on copies of the socket. Nobody can accept on it again.
pub fn close(listener: &std::net::TcpListener) {
    // SAFETY: the descriptor is open as long as `listener`.
    unsafe { libc::shutdown(listener.as_raw_fd(), libc::SHUT_RDWR) };
}

/// Closes each connection that has waited in the backlog for `patience`, so that its client tries another node. Runs until
/// dropped, and only while nothing else accepts on the listener.
pub async fn expire_backlog(listener: &std::net::TcpListener, patience: Duration) {
    // The number of clients that arrived between two checks, oldest first, like the backlog itself.
    let mut arrivals = VecDeque::from([0; BACKLOG_CHECKS as usize]);
    loop {
        arrivals.push_back(count_backlog(listener).saturating_sub(arrivals.iter().sum()));
        for _ in 0..arrivals.pop_front().unwrap_or(0) {
            // After an error, the client counts as a new arrival.
            drop(listener.accept());
        }
        tokio::time::sleep(patience / BACKLOG_CHECKS).await;
    }
}

fn count_backlog(listener: &std::net::TcpListener) -> u32 {
    // SAFETY: the struct has only integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut size = size_of_val(&info) as libc::socklen_t;
    let value = (&raw mut info).cast();
    // SAFETY: the option writes at most `size` bytes.
    unsafe {
        libc::getsockopt(
            listener.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            value,
            &raw mut size,
        )
    };
    // For a listener, Linux reports the length of the backlog in this field.
    info.tcpi_unacked
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_client_waits_in_the_backlog_for_its_own_time() {
        let listener = bind("mqtt", "", ([127, 0, 0, 1], 0).into()).unwrap();
        let mut expiring = std::pin::pin!(expire_backlog(&listener, Duration::from_secs(5)));
        let mut clients = Vec::new();
        for count in 1..=2 {
            clients.push(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            while count_backlog(&listener) < count {
                std::thread::yield_now();
            }
            timeout(Duration::from_secs(4), &mut expiring).await.unwrap_err();
            assert_eq!(count_backlog(&listener), 1);
        }
        assert_eq!(listener.accept().unwrap().1, clients[1].local_addr().unwrap());
    }
}
