//! A minimal broker that acknowledges and discards messages, to measure the maximum rate of the generator itself.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use bytes::BytesMut;
use rumqttc::{ConnAck, ConnectReturnCode, Packet, PubAck};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::LocalSet;

use crate::mqtt::{self, MqttError, Qos};
use crate::scenario::wait_for_interrupt;

/// Initial size of the input buffer of a connection.
const READ_BYTES: usize = 16 * 1024;

/// Run a broker on the loopback interface that acknowledges and discards all messages
#[derive(Debug, Clone, clap::Args)]
pub struct SinkArgs {
    /// Port, or 0 to use a free one. The address is printed to standard output
    #[arg(long, default_value_t = 1883)]
    port: u16,
}

/// Runs until Ctrl-C.
pub async fn run(args: SinkArgs) -> anyhow::Result<bool> {
    let _ = crate::process::raise_file_limit();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let listener =
        TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
    println!("listening on {}", listener.local_addr()?);
    let serve = async {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                // The limit of open files is reached, or the client has disconnected. Try again.
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                continue;
            };
            tokio::task::spawn_local(async move {
                // An error affects only this connection.
                let _ = serve_connection(stream).await;
            });
        }
    };
    LocalSet::new()
        .run_until(async {
            tokio::select! {
                () = serve => {}
                () = wait_for_interrupt() => {}
            }
        })
        .await;
    Ok(true)
}

async fn serve_connection(mut stream: TcpStream) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut input = BytesMut::with_capacity(READ_BYTES);
    let mut output = BytesMut::new();
    loop {
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
        while let Some(packet) = mqtt::read(&mut input)? {
            let answer = match packet {
                Packet::Connect(_) => {
                    Packet::ConnAck(ConnAck::new(ConnectReturnCode::Success, false))
                }
                Packet::Publish(message) if message.qos == Qos::AtMostOnce => continue,
                Packet::Publish(message) => Packet::PubAck(PubAck::new(message.pkid)),
                Packet::PingReq => Packet::PingResp,
                Packet::Disconnect => return Ok(()),
                _ => return Err(MqttError::Unexpected.into()),
            };
            mqtt::write(&answer, &mut output)?;
        }
        // The decoder rejects long packets, so the remaining input is bounded by the longest valid packet.
        input.reserve(READ_BYTES);
        stream.write_all(&output).await?;
        output.clear();
    }
}
