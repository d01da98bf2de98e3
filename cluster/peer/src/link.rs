//! Connects to another member.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ironhub_cluster::NodeId;
use ironhub_proto as proto;
use rustls::{AlertDescription, CertificateError};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tower_service::Service;

use crate::limits::{
    CALL_BYTES_MAX, CONNECT_TIME, DIAL_TIME, ENVELOPE_BYTES_MAX, HEADERS_BYTES_MAX, PING_INTERVAL,
    PING_TIME, WINDOW_BYTES,
};
use crate::members::Member;
use crate::rpc::node_service_client::NodeServiceClient;
use crate::socket::{CloseOnDrop, detect_failures_quickly};
use crate::tls::{NodeTls, client_peer, server_name};
use crate::{PROTOCOL, PROTOCOL_MIN};

/// A client of another member.
pub(crate) type Client = NodeServiceClient<Requests>;

/// A connection to another member. It ends when this is dropped.
pub(crate) struct Link {
    pub(crate) client: Client,
    /// Version of the program at the other end.
    pub(crate) program: String,
    driver: JoinHandle<()>,
    _closer: CloseOnDrop,
}

impl Link {
    /// Waits until the connection has ended.
    pub(crate) async fn wait_for_close(&mut self) {
        // The driver does not panic, and nothing aborts it before this is dropped.
        let _ = (&mut self.driver).await;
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
pub(crate) fn own_version(program: &str) -> proto::NodeVersion {
    proto::NodeVersion {
        protocol: PROTOCOL,
        protocol_min: PROTOCOL_MIN,
        program: program.to_owned(),
    }
}

/// Connects to a member, checks that it is the expected one, and exchanges versions.
pub(crate) async fn connect(
    tls: &NodeTls,
    node: NodeId,
    member: &Member,
    program: &str,
) -> Result<Link, LinkError> {
    timeout(CONNECT_TIME, connect_now(tls, node, member, program))
        .await
        .unwrap_or(Err(LinkError::Timeout))
}

async fn connect_now(
    tls: &NodeTls,
    node: NodeId,
    member: &Member,
    program: &str,
) -> Result<Link, LinkError> {
    let stream = dial(&member.address).await?;
    detect_failures_quickly(&stream)?;
    let closer = CloseOnDrop::new(&stream)?;
    let stream = TlsConnector::from(Arc::clone(&tls.client))
        .connect(server_name(), stream)
        .await
        .map_err(explain)?;
    let other = client_peer(stream.get_ref().1).ok_or(LinkError::OtherNode)?;
    if (other.node, other.incarnation) != (node, member.incarnation) {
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
    let driver = tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, node = node.0, "a connection to a node broke");
        }
    });
    let client = NodeServiceClient::with_origin(Requests(sender), origin())
        .max_decoding_message_size(CALL_BYTES_MAX + (1 << 10))
        .max_encoding_message_size(ENVELOPE_BYTES_MAX);
    let mut link = Link { client, program: String::new(), driver, _closer: closer };
    let answer =
        link.client.hello(own_version(program)).await.map_err(explain_refusal)?.into_inner();
    if !is_compatible(&answer) {
        let proto::NodeVersion { protocol, protocol_min, program } = answer;
        return Err(LinkError::Version { program, min: protocol_min, max: protocol });
    }
    link.program = answer.program;
    Ok(link)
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
        Some(rustls::Error::InvalidCertificate(CertificateError::Revoked)) => LinkError::OtherNode,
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
                error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>())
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
