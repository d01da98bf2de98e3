//! Connections whose clients have not sent anything.

use std::future::poll_fn;
use std::sync::Arc;

use ironhub_domain::device_log::Client;
use tokio::net::TcpStream;

use super::Gate;
use crate::accept::{RecordRefusal, note_refusal};
use crate::metrics::connections;

impl Gate {
    /// Waits until a client has sent data, with the limits of pending connections. Returns whether it did, and is still
    /// admitted.
    pub async fn wait_for_data(
        self: &Arc<Self>,
        client: Client,
        stream: &TcpStream,
        record: RecordRefusal,
    ) -> bool {
        let mut slot = match self.admit(Some(client.address.ip())) {
            Ok(slot) => slot,
            Err(reason) => {
                note_refusal(reason, client, record);
                return false;
            }
        };
        let mut first = [0];
        tokio::select! {
            data = stream.peek(&mut first) => data.is_ok_and(|bytes| bytes > 0),
            expired = poll_fn(|context| slot.poll_expired(context)) => {
                connections::count_expiry(expired.label());
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::admission::Limits;

    #[tokio::test]
    async fn only_clients_that_send_something_are_served() {
        let gate = Gate::new(Limits::new(10, 10, 10, std::time::Duration::from_secs(10)));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for sent in [&b""[..], b"x"] {
            let mut client = TcpStream::connect(address).await.unwrap();
            let (stream, from) = listener.accept().await.unwrap();
            client.write_all(sent).await.unwrap();
            drop(client);
            let client = crate::Peer::from(from).client();
            assert_eq!(gate.wait_for_data(client, &stream, |_, _, _| {}).await, !sent.is_empty());
            assert_eq!(gate.open(), 0);
        }
    }
}
