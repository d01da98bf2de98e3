//! Answers other members.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ironhub_cluster::partition::{Envelope, MessageKind};
use ironhub_proto as proto;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::server::TlsStream;
use tonic::{Request, Response, Status};
use tower_service::Service as _;

use crate::identity::NodeName;
use crate::lane::Lane;
use crate::limits::{
    CALL_BYTES_MAX, CALLS_MAX, ENVELOPE_BYTES_MAX, HEADERS_BYTES_MAX, PING_TIME, REPLACEMENT_TIME,
    WINDOW_BYTES,
};
use crate::link::{is_compatible, own_version};
use crate::metrics::LaneMetrics;
use crate::port::Shared;
use crate::rpc::node_service_server::{NodeService, NodeServiceServer};
use crate::socket::CloseOnDrop;
use crate::tls::issuer;

/// Serves a connection of another member until it ends, or until the node is no longer a member.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    stream: TlsStream<TcpStream>,
    name: NodeName,
    closer: CloseOnDrop,
) {
    let mut members = shared.members.clone();
    let mut secrets = shared.secrets.clone();
    let issuer = issuer(stream.get_ref().1);
    let service = Member { shared, name, is_compatible_peer: AtomicBool::new(false) };
    let server = NodeServiceServer::new(service)
        .max_decoding_message_size(ENVELOPE_BYTES_MAX)
        .max_encoding_message_size(CALL_BYTES_MAX + (1 << 10));
    let connection = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(CALLS_MAX as u32 + 2)
        .max_header_list_size(HEADERS_BYTES_MAX)
        // Rarer than the pings of the client, because this side only frees its memory.
        .keep_alive_interval(PING_TIME)
        .keep_alive_timeout(PING_TIME)
        .serve_connection(
            TokioIo::new(stream),
            service_fn(move |request| server.clone().call(request)),
        );
    let removed = async {
        if members.wait_for(|members| !members.contains(name.node, name.incarnation)).await.is_err()
        {
            // The sender is dropped when this node stops.
            pending::<()>().await;
        }
    };
    let untrusted = async {
        let retired = secrets
            .wait_for(|secrets| !issuer.as_ref().is_some_and(|issuer| secrets.trusts(issuer)));
        if retired.await.is_err() {
            pending::<()>().await;
        }
        sleep(REPLACEMENT_TIME).await;
    };
    tokio::select! {
        ended = connection => if let Err(error) = ended {
            tracing::debug!(%error, node = name.node.0, "a connection of a node broke");
        },
        () = removed => tracing::info!(node = name.node.0, "closed the connection of a removed node"),
        () = untrusted => tracing::warn!(
            node = name.node.0,
            "closed a connection whose certificate authority was ended"
        ),
    }
    drop(closer);
}

/// Another member, on one connection.
struct Member {
    shared: Arc<Shared>,
    name: NodeName,
    /// Whether the peer has called `hello` with a compatible version.
    is_compatible_peer: AtomicBool,
}

impl Member {
    fn check_version(&self) -> Result<(), Status> {
        if self.is_compatible_peer.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(Status::failed_precondition("the versions are not compatible"))
        }
    }
}

#[tonic::async_trait]
impl NodeService for Member {
    async fn hello(
        &self,
        request: Request<proto::NodeVersion>,
    ) -> Result<Response<proto::NodeVersion>, Status> {
        let other = request.into_inner();
        let is_compatible = is_compatible(&other);
        self.is_compatible_peer.store(is_compatible, Ordering::Relaxed);
        let node = self.name.node;
        if is_compatible {
            if let Some(peer) = self.shared.peers.read().get(&node) {
                peer.on_hello(node, &other.address);
            }
        } else if self.shared.log.is_due(format!("version {}", node.0)) {
            tracing::error!(
                node = node.0,
                version = other.program,
                protocol = other.protocol,
                "refused a node with an incompatible version"
            );
        }
        Ok(Response::new(proto::NodeVersion {
            padding: other.padding,
            ..own_version(&self.shared)
        }))
    }

    async fn deliver(
        &self,
        request: Request<proto::Envelope>,
    ) -> Result<Response<proto::DeliverReply>, Status> {
        self.check_version()?;
        let envelope = Envelope::try_from(request.into_inner())
            .map_err(|()| Status::invalid_argument("the envelope is invalid"))?;
        if !self.name.has_sent(&envelope) {
            return Err(Status::permission_denied("the envelope names another sender"));
        }
        if envelope.messages.iter().any(|message| message.kind != MessageKind::Snapshot) {
            return Err(Status::invalid_argument("only snapshots can be delivered with this call"));
        }
        LaneMetrics::new(self.name.node, Lane::Snapshot).count_received(envelope.payload_bytes());
        self.shared.with_engine(|engine| engine.receive(envelope));
        Ok(Response::new(proto::DeliverReply {}))
    }

    async fn call(
        &self,
        request: Request<proto::CallRequest>,
    ) -> Result<Response<proto::CallReply>, Status> {
        self.check_version()?;
        let proto::CallRequest { method, body } = request.into_inner();
        let shared = Arc::clone(&self.shared);
        let from = self.name.node;
        let call = async move {
            let body = shared.answer_call(from, &method, body).await?;
            if body.len() > CALL_BYTES_MAX {
                return Err(format!("the result of {method} exceeds {CALL_BYTES_MAX} bytes"));
            }
            Ok(body)
        };
        let result = self.shared.run_aside(call).await;
        let result =
            result.ok_or_else(|| Status::aborted("the call has ended without a result"))?;
        let (error, body) = match result {
            Ok(body) => (None, body),
            Err(error) => (Some(error), Bytes::new()),
        };
        Ok(Response::new(proto::CallReply { error, body }))
    }
}
