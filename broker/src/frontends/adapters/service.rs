//! The gRPC services of the listener.

use std::sync::Arc;

use hyper::body::Incoming;
use ironhub_gateway_proto::DESCRIPTORS;
use ironhub_gateway_proto::v1::AdapterBatch;
use ironhub_gateway_proto::v1::gateway_server::Gateway;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Request, Response, Status, Streaming};
use tonic_reflection::server::Builder;

use super::errors::status;
use super::login::AdapterLogin;
use super::outbox::{self, EventStream};
use super::stream::AdapterStream;
use super::{AdapterContext, metrics};
use crate::net::Peer;

/// Largest batch of an adapter: one message of the maximum size, and room for others. Small, because decoded requests
/// can need much more memory than encoded ones.
pub(super) const BATCH_BYTES_MAX: usize = 512 * 1024;

/// Maximum number of devices of a connection that log in at the same time. The logins of an adapter must not fill the
/// queues in which other clients wait.
const LOGINS_MAX: usize = 128;

/// The service for one connection.
pub(super) struct AdapterService {
    peer: Peer,
    context: Arc<AdapterContext>,
    /// Turns of the devices that log in.
    logins: Arc<Semaphore>,
}

impl AdapterService {
    pub(super) fn new(peer: Peer, context: Arc<AdapterContext>) -> Self {
        Self { peer, context, logins: Arc::new(Semaphore::new(LOGINS_MAX)) }
    }

    async fn log_in(
        &self,
        request: &Request<Streaming<AdapterBatch>>,
    ) -> Result<AdapterLogin, Status> {
        let login = AdapterLogin::verify(request.metadata(), &self.peer, &self.context.router);
        let login = login.await.and_then(|login| {
            self.peer.login.complete(login.identity())?;
            Ok(login)
        });
        login.map_err(|error| {
            metrics::count_refused_login(error.code().name);
            tracing::debug!(peer = %self.peer, %error, "login of an adapter refused");
            status(&error)
        })
    }
}

#[tonic::async_trait]
impl Gateway for AdapterService {
    type ConnectStream = EventStream;

    async fn connect(
        &self,
        request: Request<Streaming<AdapterBatch>>,
    ) -> Result<Response<EventStream>, Status> {
        let login = self.log_in(&request).await?;
        let router = self.context.router.clone();
        let (outbox, events) =
            outbox::channel(&self.peer, move |report| outbox::record(report, &router));
        let connection = self.peer.login.clone();
        let logins = self.logins.clone();
        let stream = AdapterStream::new(self.context.clone(), login, connection, outbox, logins);
        actix_rt::spawn(self.peer.login.clone().share_time(stream.run(request.into_inner())));
        Ok(Response::new(events))
    }
}

/// Responds to a reflection call, which needs no login: the API is public. `grpcurl` and similar tools use it.
pub(super) async fn reflect(request: hyper::Request<Incoming>) -> hyper::Response<Body> {
    /// Requests contain a name. Clients without a login must not fill the memory.
    const REQUEST_BYTES_MAX: usize = 4096;
    let builder = Builder::configure().register_encoded_file_descriptor_set(DESCRIPTORS);
    let reply = if request.uri().path().starts_with("/grpc.reflection.v1alpha.") {
        match builder.build_v1alpha() {
            Ok(service) => service.max_decoding_message_size(REQUEST_BYTES_MAX).call(request).await,
            Err(error) => Ok(Status::internal(error.to_string()).into_http()),
        }
    } else {
        match builder.build_v1() {
            Ok(service) => service.max_decoding_message_size(REQUEST_BYTES_MAX).call(request).await,
            Err(error) => Ok(Status::internal(error.to_string()).into_http()),
        }
    };
    reply.unwrap_or_else(|never| match never {})
}
