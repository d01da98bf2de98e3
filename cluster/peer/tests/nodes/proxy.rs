//! A TCP proxy that can stop reading, or read slowly.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

#[derive(Clone)]
pub struct Proxy {
    pub address: SocketAddr,
    /// While set, the proxy reads nothing.
    pub stalled: Arc<AtomicBool>,
    /// While set, each connection carries about 1 MB per second.
    pub is_slow: Arc<AtomicBool>,
    /// The number of open connections.
    pub connections: Arc<AtomicUsize>,
}

impl Proxy {
    pub fn start(target: SocketAddr) -> Self {
        let (listener, address) = crate::hub::listener();
        let (stalled, is_slow, connections) = Default::default();
        let proxy = Self { address, stalled, is_slow, connections };
        let shared = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(target) else { continue };
                let proxy = shared.clone();
                thread::spawn(move || {
                    proxy.connections.fetch_add(1, Ordering::Relaxed);
                    thread::scope(|scope| {
                        scope.spawn(|| copy(&client, &server, &proxy));
                        copy(&server, &client, &proxy);
                    });
                    proxy.connections.fetch_sub(1, Ordering::Relaxed);
                });
            }
        });
        proxy
    }
}

fn copy(mut from: &TcpStream, mut to: &TcpStream, proxy: &Proxy) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        if proxy.is_slow.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(60));
        }
        while proxy.stalled.load(Ordering::Relaxed) {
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
