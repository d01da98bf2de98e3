//! The connections of publishers and subscribers.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::BytesMut;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rumqttc::{Connect, Packet, PubAck, PubComp, PubRec, PubRel, Subscribe, SubscribeReasonCode};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::TopicsArgs;
use super::traffic::Traffic;
use crate::mqtt::{self, MqttError, Qos};
use crate::scenario::CONCURRENT_CONNECTS_MAX;
use crate::session::{self, CONNECT_TIMEOUT, ConnectError, Transport};
use crate::target::Target;

const KEEP_ALIVE_SECONDS: u16 = 240;
/// The free space of an input buffer. It grows with the reads, so that many subscribers need little memory.
const READ_BYTES_MIN: usize = 1024;
const READ_BYTES_MAX: usize = 64 * 1024;
/// With one filter (MQTT 3.1.1, 3.9).
const SUBACK_BYTES: usize = 5;

pub struct Connector {
    pub target: Target,
    /// The name of the run, which is part of its topics and client ids.
    pub name: String,
    /// User name and password.
    pub login: Option<(String, String)>,
}

impl Connector {
    pub fn topic(&self, last_level: &str) -> String {
        format!("loadtest/{}/{last_level}", self.name)
    }

    /// Connects a client. A subscriber also waits for its SUBACK.
    pub async fn open(&self, args: &TopicsArgs, client: usize) -> anyhow::Result<Transport> {
        let mut stream = self.connect(client, !args.persistent).await?;
        if client >= args.publishers as usize {
            let filter = self.topic("+");
            let result =
                timeout(CONNECT_TIMEOUT, subscribe(&mut stream, &filter, rumqttc::qos(args.qos)?))
                    .await;
            result
                .context("no SUBACK")
                .flatten()
                .with_context(|| format!("cannot subscribe to {filter}"))?;
        }
        Ok(stream)
    }

    /// A clean session replaces the persistent one (MQTT 3.1.1, 3.1.2.4).
    pub async fn delete_sessions(&self, clients: usize) -> anyhow::Result<()> {
        let deletions = stream::iter(0..clients).map(async |client| {
            session::disconnect(self.connect(client, true).await?).await;
            Ok(())
        });
        deletions.buffer_unordered(CONCURRENT_CONNECTS_MAX).try_collect().await
    }

    async fn connect(&self, client: usize, clean_session: bool) -> anyhow::Result<Transport> {
        let id = format!("{}-{client}", self.name);
        let packet = Connect {
            clean_session,
            ..mqtt::connect(&id, self.login.as_ref(), KEEP_ALIVE_SECONDS)
        };
        let connecting = async {
            let mut stream = session::open_with(&self.target, client, None, "mqtt").await?;
            session::log_in(&mut stream, packet).await.map(|()| stream)
        };
        let result =
            timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or(Err(ConnectError::Timeout));
        result.with_context(|| format!("cannot connect {id} to {}", self.target))
    }
}

async fn subscribe(stream: &mut Transport, filter: &str, qos: Qos) -> anyhow::Result<()> {
    session::send(stream, &Packet::Subscribe(Subscribe { pkid: 1, ..Subscribe::new(filter, qos) }))
        .await?;
    let mut input = BytesMut::zeroed(SUBACK_BYTES);
    stream.read_exact(&mut input).await?;
    let Some(Packet::SubAck(answer)) = mqtt::read(&mut input)? else {
        bail!(MqttError::Unexpected)
    };
    let codes = answer.return_codes;
    ensure!(codes == [SubscribeReasonCode::Success(qos)], "the broker answered {codes:?}");
    Ok(())
}

/// Reads and writes until the connection fails.
pub async fn drive(
    stream: Transport,
    client: usize,
    traffic: Rc<Traffic>,
) -> anyhow::Result<Infallible> {
    let (reader, mut writer) = tokio::io::split(stream);
    let output = traffic.output(client);
    let ping = async {
        loop {
            sleep(Duration::from_secs(KEEP_ALIVE_SECONDS.into()) / 2).await;
            output.push(&Packet::PingReq)?;
        }
    };
    let write = async {
        let mut bytes = BytesMut::new();
        loop {
            output.take_into(&mut bytes).await;
            writer.write_all(&bytes).await?;
            writer.flush().await?;
        }
    };
    tokio::select! {
        result = read_all(reader, client, &traffic) => result,
        result = ping => result,
        result = write => result,
    }
}

async fn read_all(
    mut reader: impl AsyncRead + Unpin,
    client: usize,
    traffic: &Traffic,
) -> anyhow::Result<Infallible> {
    let mut input = BytesMut::with_capacity(READ_BYTES_MIN);
    let output = traffic.output(client);
    loop {
        let length = reader.read_buf(&mut input).await?;
        ensure!(length > 0, "closed by the broker");
        let now = traffic.now();
        while let Some(packet) = mqtt::read(&mut input)? {
            match packet {
                Packet::Publish(message) => {
                    traffic.receive(client, &message.payload, now).context("unexpected message")?;
                    match message.qos {
                        Qos::AtMostOnce => {}
                        Qos::AtLeastOnce => {
                            output.push(&Packet::PubAck(PubAck::new(message.pkid)))?
                        }
                        Qos::ExactlyOnce => {
                            output.push(&Packet::PubRec(PubRec::new(message.pkid)))?
                        }
                    }
                }
                Packet::PubAck(_) | Packet::PubComp(_) => {
                    traffic.acknowledge(client, now).context("unexpected acknowledgement")?;
                }
                Packet::PubRec(PubRec { pkid }) => output.push(&Packet::PubRel(PubRel { pkid }))?,
                Packet::PubRel(PubRel { pkid }) => {
                    output.push(&Packet::PubComp(PubComp { pkid }))?
                }
                Packet::PingResp => {}
                _ => bail!(MqttError::Unexpected),
            }
        }
        input.reserve((2 * length).clamp(READ_BYTES_MIN, READ_BYTES_MAX));
    }
}
