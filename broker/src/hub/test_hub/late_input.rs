//! Input that the operating system has, but that the runtime has not noticed yet.
//!
//! This happens when a thread is descheduled, and then runs its woken tasks before it polls its sockets.

use std::io::Write;
use std::time::Duration;

use ironhub_domain::ids::IdentityId;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::TestHub;
use crate::net::{Peer, RawSocket};

/// The socket below a stream in memory. A byte in it stands for the input that the stream does not return yet.
pub struct LateInput {
    client: std::net::TcpStream,
    server: TcpStream,
}

impl LateInput {
    pub async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        Self { client, server: listener.accept().await.unwrap().0 }
    }

    pub fn peer(&self) -> Peer {
        Peer { raw_socket: RawSocket::of(&self.server), ..self.client.local_addr().unwrap().into() }
    }

    /// Checks that the message of `send` is stored, although a newer session of `identity` is noticed first.
    pub async fn check_takeover(
        &mut self,
        hub: &TestHub,
        identity: &IdentityId,
        send: impl Future,
    ) {
        self.client.write_all(&[0]).unwrap();
        self.server.readable().await.unwrap();
        tokio::join!(hub.connect(identity), async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            send.await;
            self.server.read_u8().await.unwrap();
        });
        let stored = tokio::time::timeout(Duration::from_secs(30), hub.events(1)).await;
        assert!(stored.is_ok(), "the message of the older session is lost");
    }
}
