//! A TCP proxy that can stop reading.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

pub struct Proxy {
    pub address: SocketAddr,
    /// While set, the proxy reads nothing.
    pub stalled: Arc<AtomicBool>,
}

impl Proxy {
    pub fn start(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let stalled = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stalled);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(target) else { continue };
                let from_client = client.try_clone().unwrap();
                let from_server = server.try_clone().unwrap();
                for (from, to) in [(from_client, server), (from_server, client)] {
                    let flag = Arc::clone(&flag);
                    thread::spawn(move || copy(from, to, &flag));
                }
            }
        });
        Self { address, stalled }
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, stalled: &AtomicBool) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        while stalled.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(5));
        }
        match from.read(&mut buffer) {
            Ok(read) if read > 0 && to.write_all(&buffer[..read]).is_ok() => {}
            _ => break,
        }
    }
    // Fails if the connection has ended already.
    let _ = to.shutdown(Shutdown::Write);
}
