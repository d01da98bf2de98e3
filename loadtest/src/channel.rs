//! The connection between a coordinator and an agent.
//!
//! Both sides derive a key from their shared secret and two random numbers. Each message is signed together with its
//! direction and its position, so nobody without the secret can insert, change or replay one. Messages are not
//! encrypted: they contain plans and results, but no credentials.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use hmac::{Hmac, Mac as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, timeout_at};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

use crate::engine::{Event, Job};

pub const DEFAULT_PORT: u16 = 7600;
pub const SECRET_VARIABLE: &str = "IRONHUB_LOADTEST_SECRET";
/// An observer of the connection can try to guess the secret offline.
const SECRET_CHARACTERS_MIN: usize = 32;
const SIGNATURE_BYTES: usize = 32;
/// The coordinator pings each second, and the agent answers. A side that is silent for this time has failed.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A message of the coordinator.
#[derive(Serialize, Deserialize)]
pub enum Order {
    Prepare(Job),
    Ping,
    /// Contains the time until the start of the warm-up.
    Start(Duration),
    Stop,
}

/// A message of the agent.
#[derive(Serialize, Deserialize)]
pub enum Answer {
    Hello { version: String, threads: usize, hosts: String },
    Pong,
    Event(Event),
}

#[derive(Clone, Copy, PartialEq)]
pub enum Role {
    Coordinator,
    Agent,
}

/// Reads the secret from the environment, where other users cannot see it.
pub fn read_secret() -> anyhow::Result<String> {
    let secret = std::env::var(SECRET_VARIABLE).unwrap_or_default();
    ensure!(
        secret.len() >= SECRET_CHARACTERS_MIN,
        "{SECRET_VARIABLE} must have at least {SECRET_CHARACTERS_MIN} characters, and be the same for \
         the coordinator and its agents; create it with `openssl rand -hex 16`"
    );
    Ok(secret)
}

/// Signs or verifies the messages of one direction.
struct Signer {
    mac: Hmac<Sha256>,
    count: u64,
}

impl Signer {
    fn next(&mut self, message: &[u8]) -> Hmac<Sha256> {
        self.count += 1;
        self.mac.clone().chain_update(self.count.to_be_bytes()).chain_update(message)
    }
}

pub struct Reader {
    frames: FramedRead<OwnedReadHalf, LengthDelimitedCodec>,
    signer: Signer,
    last_message: Instant,
}

pub struct Writer {
    frames: FramedWrite<OwnedWriteHalf, LengthDelimitedCodec>,
    signer: Signer,
}

/// The coordinator proves first that it has the secret. Until then, the agent sends only its random number.
pub async fn open(
    mut stream: TcpStream,
    secret: &str,
    role: Role,
) -> anyhow::Result<(Reader, Writer)> {
    stream.set_nodelay(true)?;
    let mut numbers = [rand::random::<[u8; 32]>(), [0; 32]];
    stream.write_all(&numbers[0]).await?;
    stream.read_exact(&mut numbers[1]).await?;
    if role == Role::Agent {
        numbers.reverse();
    }
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes())?.chain_update(numbers.concat());
    let [mut orders, answers] =
        [b"o", b"a"].map(|direction| Signer { mac: mac.clone().chain_update(direction), count: 0 });
    let proof = orders.next(b"");
    let (incoming, outgoing) = if role == Role::Agent {
        let mut signature = [0; SIGNATURE_BYTES];
        stream.read_exact(&mut signature).await?;
        proof.verify_slice(&signature).map_err(|_| anyhow!("wrong secret"))?;
        (orders, answers)
    } else {
        stream.write_all(&proof.finalize().into_bytes()).await?;
        (answers, orders)
    };
    let (reader, writer) = stream.into_split();
    let frames = FramedRead::new(reader, LengthDelimitedCodec::new());
    let reader = Reader { frames, signer: incoming, last_message: Instant::now() };
    let frames = FramedWrite::new(writer, LengthDelimitedCodec::new());
    Ok((reader, Writer { frames, signer: outgoing }))
}

impl Reader {
    /// Cancel safe.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> anyhow::Result<T> {
        let frame = timeout_at(self.last_message + SILENCE_MAX, self.frames.next()).await;
        let frame = frame.context("the peer is silent")?.context("the connection was closed")??;
        self.last_message = Instant::now();
        let (signature, message) = frame.split_at_checked(SIGNATURE_BYTES).unwrap_or_default();
        self.signer
            .next(message)
            .verify_slice(signature)
            .map_err(|_| anyhow!("wrong signature"))?;
        Ok(serde_json::from_slice(message)?)
    }
}

impl Writer {
    pub async fn send(&mut self, message: &impl Serialize) -> anyhow::Result<()> {
        let message = serde_json::to_vec(message)?;
        let signature = self.signer.next(&message).finalize().into_bytes();
        Ok(self.frames.send(Bytes::from([&signature[..], &message].concat())).await?)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn connect(secret: &str) -> (Writer, anyhow::Result<Reader>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let server = listener.accept().await.unwrap().0;
        let (coordinator, agent) =
            tokio::join!(open(client, secret, Role::Coordinator), open(server, "a", Role::Agent));
        (coordinator.unwrap().1, agent.map(|(reader, _)| reader))
    }

    #[tokio::test]
    async fn refuses_another_secret() {
        assert_eq!(connect("b").await.1.err().unwrap().to_string(), "wrong secret");
    }

    #[tokio::test]
    async fn refuses_a_replayed_message() {
        let (mut writer, reader) = connect("a").await;
        let mut reader = reader.unwrap();
        writer.send(&7).await.unwrap();
        assert_eq!(reader.receive::<u8>().await.unwrap(), 7);
        writer.signer.count -= 1;
        writer.send(&7).await.unwrap();
        assert_eq!(reader.receive::<u8>().await.unwrap_err().to_string(), "wrong signature");
    }
}
