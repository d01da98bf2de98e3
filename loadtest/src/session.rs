//! Opens connections over TCP, TLS or WebSocket, and opens and closes MQTT sessions.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use rumqttc::{Connect, ConnectReturnCode, Packet};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::mqtt::{self, MqttError};
use crate::target::{Identity, Target};
use crate::websocket::WebSocket;

/// Includes the TLS handshake and CONNACK.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("tcp: {0}")]
    Tcp(io::Error),
    #[error("tls: {0}")]
    Tls(io::Error),
    #[error("websocket: {0}")]
    WebSocket(io::Error),
    #[error("before connack: {0}")]
    BeforeConnack(io::Error),
    #[error("closed before connack")]
    Closed,
    /// The return code of CONNACK (MQTT 3.1.1, 3.2.2.3).
    #[error("refused with connack {0}")]
    Refused(u8),
    #[error("mqtt: {0}")]
    Mqtt(#[from] MqttError),
    #[error("no connack within {} s", CONNECT_TIMEOUT.as_secs())]
    Timeout,
}

impl ConnectError {
    /// A short text for the error statistics.
    pub fn kind(&self) -> String {
        match self {
            Self::Tcp(error) => format!("connect: tcp {}", io_kind(error)),
            Self::Tls(error) => format!("connect: tls {}", innermost(error)),
            Self::WebSocket(error) => format!("connect: websocket {}", innermost(error)),
            Self::BeforeConnack(error) => format!("connect: {}", io_kind(error)),
            Self::Closed | Self::Refused(_) | Self::Mqtt(_) | Self::Timeout => {
                format!("connect: {self}")
            }
        }
    }
}

/// The description of the error kind, which is the same for all errors of this kind.
pub fn io_kind(error: &io::Error) -> String {
    error.kind().to_string()
}

fn innermost(error: &io::Error) -> String {
    match error.get_ref() {
        Some(inner) => inner.to_string(),
        None => io_kind(error),
    }
}

#[derive(Debug)]
pub enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    WebSocket(Box<WebSocket<Transport>>),
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream.as_mut()).poll_read(cx, buffer),
            Self::WebSocket(stream) => Pin::new(stream.as_mut()).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream.as_mut()).poll_write(cx, bytes),
            Self::WebSocket(stream) => Pin::new(stream.as_mut()).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream.as_mut()).poll_flush(cx),
            Self::WebSocket(stream) => Pin::new(stream.as_mut()).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
            Self::WebSocket(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }
}

/// Connects device `index` and waits for CONNACK. `keep_alive` is in seconds. `source` is the local address.
pub async fn connect(
    target: &Target,
    index: usize,
    identity: &Identity,
    keep_alive: u16,
    source: Option<IpAddr>,
) -> Result<Transport, ConnectError> {
    let packet = mqtt::connect(&identity.client_id, identity.login.as_ref(), keep_alive);
    let connecting = async {
        let mut stream = open_with(target, index, source, "mqtt").await?;
        log_in(&mut stream, packet).await?;
        Ok(stream)
    };
    timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| ConnectError::Timeout)?
}

/// Opens a TCP or TLS connection to the address of device `index`. Ignores [`Target::websocket`].
pub async fn open(
    target: &Target,
    index: usize,
    source: Option<IpAddr>,
) -> Result<Transport, ConnectError> {
    let tcp = connect_tcp(target.address(index), source).await.map_err(ConnectError::Tcp)?;
    tcp.set_nodelay(true).map_err(ConnectError::Tcp)?;
    let Some(tls) = &target.tls else { return Ok(Transport::Plain(tcp)) };
    let stream = tls.connector.connect(tls.server.clone(), tcp).await;
    Ok(Transport::Tls(Box::new(stream.map_err(ConnectError::Tls)?)))
}

/// Opens a connection, and a WebSocket with this subprotocol if the target requires one.
pub async fn open_with(
    target: &Target,
    index: usize,
    source: Option<IpAddr>,
    subprotocol: &str,
) -> Result<Transport, ConnectError> {
    let stream = open(target, index, source).await?;
    if !target.websocket {
        return Ok(stream);
    }
    let upgraded = WebSocket::open(stream, &target.address(index).to_string(), subprotocol).await;
    Ok(Transport::WebSocket(Box::new(upgraded.map_err(ConnectError::WebSocket)?)))
}

async fn connect_tcp(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(address).await };
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(source, 0))?;
    socket.connect(address).await
}

/// Sends CONNECT and waits for CONNACK.
pub async fn log_in(stream: &mut Transport, packet: Connect) -> Result<(), ConnectError> {
    let bytes = mqtt::encode(&Packet::Connect(packet))?;
    stream.write_all(&bytes).await.map_err(ConnectError::BeforeConnack)?;
    stream.flush().await.map_err(ConnectError::BeforeConnack)?;
    // CONNACK has four bytes. Later packets stay in the stream.
    let mut input = BytesMut::zeroed(4);
    stream.read_exact(&mut input).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => ConnectError::Closed,
        _ => ConnectError::BeforeConnack(error),
    })?;
    match mqtt::read(&mut input)? {
        Some(Packet::ConnAck(answer)) if answer.code == ConnectReturnCode::Success => Ok(()),
        Some(Packet::ConnAck(answer)) => Err(ConnectError::Refused(answer.code as u8)),
        _ => Err(MqttError::Unexpected.into()),
    }
}

/// Writes a packet and flushes it.
pub async fn send(stream: &mut Transport, packet: &Packet) -> io::Result<()> {
    stream.write_all(&mqtt::encode(packet).map_err(io::Error::other)?).await?;
    stream.flush().await
}

/// Sends DISCONNECT and closes the connection. Ignores errors.
pub async fn disconnect(mut stream: Transport) {
    let disconnecting = async {
        let _ = send(&mut stream, &Packet::Disconnect).await;
        let _ = stream.shutdown().await;
    };
    let _ = timeout(Duration::from_secs(2), disconnecting).await;
}
