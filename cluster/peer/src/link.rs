//! Connects to another member.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ironhub_cluster::partition::until_aligned;
use ironhub_proto as proto;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client};
use tonic::body::Body;
use tower_service::Service;

use crate::identity::NodeName;
use crate::limits::{
    CALL_BYTES_MAX, CONNECT_TIME, DIAL_TIME, ENVELOPE_BYTES_MAX, FULL_PACKET_INTERVAL,
    FULL_PACKET_PEERS, HEADERS_BYTES_MAX, PING_INTERVAL, PING_TIME, WINDOW_BYTES,
};
use crate::port::Shared;
use crate::rpc::node_service_client::NodeServiceClient;
use crate::socket::{CloseOnDrop, detect_failures_quickly, full_packet_bytes};
use crate::tls::{OTHER_HUB, client_peer, server_name};
use crate::{PROTOCOL, PROTOCOL_MIN};

/// A client of another member.
pub(crate) type Client = NodeServiceClient<Requests>;

/// A connection to another member. It ends when this is dropped.
pub(crate) struct Link {
    pub(crate) client: Client,
    /// Version of the program at the other end.
    pub(crate) program: String,
    /// The node at the other end.
    pub(crate) name: NodeName,
    /// A greeting that fills a packet.
    full_hello: proto::NodeVersion,
    driver: JoinHandle<()>,
    /// The driver has the receiver.
    open: watch::Sender<()>,
    _closer: CloseOnDrop,
}

impl Link {
    /// Sends a full packet, which the other node returns. With a wrong MTU, heartbeats arrive but log entries do not. This
    /// makes such a connection break, so that the nodes handle it like any other cut link.
    async fn send_full_packet(&self) -> Result<(), tonic::Status> {
        self.client.clone().hello(self.full_hello.clone()).await.map(drop)
    }

    /// Sends full packets regularly, and whenever `suspicion` is notified. Returns the reason when the connection has broken, or
    /// the process of the peer hangs.
    pub(crate) async fn keep_testing(&self, shared: &Shared, suspicion: &Notify) -> String {
        loop {
            let peers = shared.peers.read().len().max(1);
            let interval = FULL_PACKET_INTERVAL * peers.div_ceil(FULL_PACKET_PEERS) as u32;
            let _ = timeout(until_aligned(interval), suspicion.notified()).await;
            match timeout(PING_TIME, self.send_full_packet()).await {
                Ok(Ok(())) => {}
                Ok(Err(status)) => return cause(&status),
                Err(_) => return format!("no answer within {} s", PING_TIME.as_secs()),
            }
        }
    }

    /// Waits until the connection has ended.
    pub(crate) async fn wait_for_close(&self) {
        self.open.closed().await;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no answer within {} s", CONNECT_TIME.as_secs())]
    Timeout,
    #[error(
        "the other node refuses this node: it was removed from the hub, or another node has its id"
    )]
    NotMember,
    #[error(
        "the nodes do not trust each other's certificates: one of them was down while node-ca was renewed and the old one \
         ended. Start that node with an empty data directory, --join and the current join token"
    )]
    RetiredAuthority,
    #[error(
        "the node there belongs to another hub. After `backup restore` or `cluster recover`, keep the data of the node on \
         which it ran, and start the other nodes with empty data directories. Otherwise correct --join"
    )]
    OtherHub,
    #[error(
        "small packets arrive, but large ones are lost: check the MTU of the network between the nodes"
    )]
    LargePackets,
    #[error("the node has not joined the hub yet")]
    Joining,
    #[error("the node there is not the member that is expected at this address")]
    OtherNode,
    #[error(
        "incompatible versions: this node speaks protocol {PROTOCOL_MIN} to {PROTOCOL}, \
         the other (Ironhub {program}) {min} to {max}"
    )]
    Version { program: String, min: u32, max: u32 },
    #[error("{0}")]
    Http(#[from] hyper::Error),
    #[error("{}", cause(.0))]
    Refused(Box<tonic::Status>),
}

/// Whether two nodes have a common version of the protocol.
pub(crate) fn is_compatible(other: &proto::NodeVersion) -> bool {
    other.protocol_min <= PROTOCOL && PROTOCOL_MIN <= other.protocol
}

/// The first message to another node.
pub(crate) fn own_version(shared: &Shared) -> proto::NodeVersion {
    proto::NodeVersion {
        protocol: PROTOCOL,
        protocol_min: PROTOCOL_MIN,
        program: shared.program.clone(),
        address: shared.address.clone(),
        padding: Bytes::new(),
    }
}

/// Connects to a member, checks that it is the `expected` one, exchanges versions, and tests the network.
pub(crate) async fn connect(
    shared: &Shared,
    address: &str,
    expected: NodeName,
) -> Result<Link, LinkError> {
    let link = greet(shared, address, Some(expected)).await?;
    match timeout(CONNECT_TIME, link.send_full_packet()).await {
        Ok(Ok(())) => Ok(link),
        Ok(Err(_)) | Err(_) => Err(LinkError::LargePackets),
    }
}

/// Connects to the `expected` node of this hub or to any, exchanges versions, and tells it the address of this node.
pub(crate) async fn greet(
    shared: &Shared,
    address: &str,
    expected: Option<NodeName>,
) -> Result<Link, LinkError> {
    timeout(CONNECT_TIME, greet_now(shared, address, expected))
        .await
        .unwrap_or(Err(LinkError::Timeout))
}

async fn greet_now(
    shared: &Shared,
    address: &str,
    expected: Option<NodeName>,
) -> Result<Link, LinkError> {
    let stream = dial(address).await?;
    detect_failures_quickly(&stream)?;
    let closer = CloseOnDrop::new(&stream)?;
    let padding = vec![0; full_packet_bytes(&stream)].into();
    let stream = TlsConnector::from(shared.tls().client)
        .connect(server_name(), stream)
        .await
        .map_err(explain)?;
    let name = client_peer(stream.get_ref().1).ok_or(LinkError::OtherNode)?;
    if expected.is_some_and(|expected| expected != name) {
        return Err(LinkError::OtherNode);
    }
    let (sender, connection) = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_header_list_size(HEADERS_BYTES_MAX)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIME)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await?;
    let (open, running) = watch::channel(());
    let driver = tokio::spawn(async move {
        let _running = running;
        if let Err(error) = connection.await {
            tracing::debug!(%error, node = name.node.0, "a connection to a node broke");
        }
    });
    let client = NodeServiceClient::with_origin(Requests(sender), origin())
        .max_decoding_message_size(CALL_BYTES_MAX + (1 << 10))
        .max_encoding_message_size(ENVELOPE_BYTES_MAX);
    let full_hello = proto::NodeVersion { padding, ..own_version(shared) };
    let mut link =
        Link { client, program: String::new(), name, full_hello, driver, open, _closer: closer };
    let answer =
        link.client.hello(own_version(shared)).await.map_err(explain_refusal)?.into_inner();
    if !is_compatible(&answer) {
        let proto::NodeVersion { protocol, protocol_min, program, .. } = answer;
        return Err(LinkError::Version { program, min: protocol_min, max: protocol });
    }
    link.program = answer.program;
    Ok(link)
}

/// Opens a connection without gRPC to the `expected` member, with a TLS application protocol.
pub(crate) async fn connect_plain(
    shared: &Shared,
    address: &str,
    expected: NodeName,
    protocol: &[u8],
) -> io::Result<client::TlsStream<TcpStream>> {
    if let Some(peer) = shared.peers.read().get(&expected.node) {
        peer.route.reconnects.notify_one();
    }
    let mut config = ClientConfig::clone(&shared.tls().client);
    config.alpn_protocols = vec![protocol.to_vec()];
    let connect = async {
        let socket = dial(address).await?;
        detect_failures_quickly(&socket)?;
        TlsConnector::from(Arc::new(config)).connect(server_name(), socket).await
    };
    let stream = timeout(CONNECT_TIME, connect).await??;
    if client_peer(stream.get_ref().1) != Some(expected) {
        return Err(io::Error::other("another node has the address of this member"));
    }
    Ok(stream)
}

/// Connects to the first address of a name that accepts the connection.
pub(crate) async fn dial(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in lookup_host(address).await? {
        match timeout(DIAL_TIME, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

fn origin() -> http::Uri {
    http::Uri::from_static("https://ironhub")
}

/// Finds the TLS errors that mean that one of the nodes is not a member.
fn explain(error: io::Error) -> LinkError {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateRevoked)) => {
            LinkError::NotMember
        }
        Some(
            rustls::Error::AlertReceived(AlertDescription::UnknownCA)
            | rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer),
        ) => LinkError::RetiredAuthority,
        Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            LinkError::Joining
        }
        Some(rustls::Error::InvalidCertificate(error)) if *error == OTHER_HUB => {
            LinkError::OtherHub
        }
        _ => LinkError::Io(error),
    }
}

/// Converts the error of the first call. With TLS 1.3, a server refuses a certificate only after the client has
/// finished its handshake, so the alert arrives with this call.
fn explain_refusal(status: tonic::Status) -> LinkError {
    let mut source = std::error::Error::source(&status);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>()
            && let Some(rustls::Error::AlertReceived(alert)) =
                error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>())
        {
            match alert {
                AlertDescription::CertificateRevoked => return LinkError::NotMember,
                AlertDescription::UnknownCA => return LinkError::RetiredAuthority,
                _ => {}
            }
        }
        source = error.source();
    }
    LinkError::Refused(Box::new(status))
}

/// The root cause of a failed call. The status itself often says only "connection error".
pub(crate) fn cause(status: &tonic::Status) -> String {
    let mut cause = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        cause = error.to_string();
        source = error.source();
    }
    cause
}

/// Sends the requests of a generated client over one HTTP/2 connection.
#[derive(Clone)]
pub(crate) struct Requests(SendRequest<Body>);

impl Service<http::Request<Body>> for Requests {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
