//! Runs a connection. As in Kafka, it handles one request at a time, so the responses are in order.

use std::fmt::Display;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ironhub_domain::HubError;
use kafka_protocol::messages::ApiKey;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::codec::Request;
use super::fetch::Fetcher;
use super::{KafkaContext, Session, login, metrics, refusals};
use crate::net::Peer;
use crate::net::admission::Login;

/// The largest request after the login. A producer with Kafka's default of 1 MiB must still get its error.
const FRAME_BYTES_MAX: usize = 1088 * 1024;
/// The size of a read, and of the requests that are read while another one is in progress.
const READ_BYTES: usize = 4096;
/// Time for the next complete request, as in Kafka.
const IDLE_TIME: Duration = Duration::from_secs(600);
/// Time in which a client must accept more of a response. Some read only when their program polls, by default within 5 minutes.
const STALL_TIME: Duration = Duration::from_secs(300);
/// Time for a request whose client has closed the connection. Its last commit should still be stored.
const CLOSE_TIME: Duration = Duration::from_secs(2);

/// The reason for the end of a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseCause {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("the client was idle, or did not read its response")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("{0}")]
    Protocol(String),
    #[error("the credentials are not valid")]
    Unauthorized,
    #[error("{0}")]
    Unavailable(#[from] HubError),
    #[error("the clients of its policy use too much memory")]
    Memory,
    #[error("failed to encode a response: {0}")]
    Encoding(anyhow::Error),
}

impl CloseCause {
    pub(super) const LABELS: [&str; 7] =
        ["client", "timeout", "protocol", "unauthorized", "unavailable", "memory", "internal"];

    pub(super) fn invalid(why: impl Display) -> Self {
        Self::Protocol(why.to_string())
    }

    fn label(&self) -> &'static str {
        match self {
            Self::Socket(_) => "client",
            Self::Timeout(_) => "timeout",
            Self::Protocol(_) => "protocol",
            Self::Unauthorized => "unauthorized",
            Self::Unavailable(_) => "unavailable",
            Self::Memory => "memory",
            Self::Encoding(_) => "internal",
        }
    }
}

/// Serves a connection until either side closes it. `stream` is already decrypted. The gate limits the time of the login.
pub(crate) async fn serve<S>(
    stream: S,
    peer: Peer,
    server_name: Option<String>,
    context: Arc<KafkaContext>,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut socket = Socket { stream, input: BytesMut::new(), login: peer.login.clone() };
    let mut draining = context.draining.clone();
    let run = async {
        let access = login::log_in(&mut socket, &peer, &context).await?;
        let _open = metrics::count_connection();
        let host = server_name.as_deref().unwrap_or(context.router.hub_host());
        let session = Session { context: &context, peer: &peer, access, host };
        tokio::select! {
            biased;
            () = session.access.wait_for_end(&context.router) => Err(CloseCause::Unauthorized),
            result = Box::pin(session.run(&mut socket)) => result,
        }
    };
    let cause = tokio::select! {
        Err(cause) = run => cause,
        () = peer.login.closing() => CloseCause::Memory,
        _ = draining.wait_for(|is_draining| *is_draining) => HubError::ShuttingDown.into(),
    };
    metrics::count_close(cause.label());
    tracing::debug!(%peer, reason = %cause, "Kafka connection closed");
    if timeout(Duration::from_millis(200), socket.stream.shutdown()).await.is_err() {
        peer.raw_socket.discard_unsent();
    }
}

impl Session<'_> {
    async fn run(
        &self,
        socket: &mut Socket<impl AsyncRead + AsyncWrite + Unpin>,
    ) -> Result<(), CloseCause> {
        let mut fetcher = Fetcher::new(self.context.events.partition_count());
        loop {
            let request =
                Request::parse(timeout(IDLE_TIME, socket.read_frame(FRAME_BYTES_MAX)).await??)?;
            let _memory = self.peer.login.hold(request.memory_max());
            self.access.confirm(&self.context.router).await?;
            let response = tokio::select! {
                biased;
                response = self.answer(&request, &mut fetcher) => response?,
                error = socket.wait_for_close() => return Err(error.into()),
            };
            // The request may have waited while this node lost contact.
            self.access.confirm(&self.context.router).await?;
            socket.write(response).await?;
            if !socket.input.is_empty() {
                // Requests from the buffer must not keep the thread.
                tokio::task::yield_now().await;
            }
        }
    }

    pub(super) async fn answer(
        &self,
        request: &Request,
        fetcher: &mut Fetcher,
    ) -> Result<Bytes, CloseCause> {
        let version = request.version();
        match request.key {
            ApiKey::ApiVersions => request.respond_with_versions(),
            ApiKey::Metadata => request.respond(self.describe_topics(request.decode()?, version)),
            ApiKey::ListOffsets => request.respond(self.list_offsets(request.decode()?).await),
            ApiKey::DescribeConfigs => request.respond(self.describe_configs(request.decode()?)),
            ApiKey::Fetch => request.respond(fetcher.fetch(self, request.decode()?).await),
            ApiKey::FindCoordinator => request.respond(self.find_coordinator(&request.decode()?)),
            ApiKey::JoinGroup => {
                request.respond(self.join(request.decode()?, &request.header).await)
            }
            ApiKey::SyncGroup => request.respond(self.sync(request.decode()?).await),
            ApiKey::Heartbeat => request.respond(self.heartbeat(request.decode()?).await),
            ApiKey::LeaveGroup => request.respond(self.leave(request.decode()?, version).await),
            ApiKey::DescribeGroups => {
                request.respond(self.describe_groups(request.decode()?).await)
            }
            ApiKey::ListGroups => request.respond(self.list_groups(request.decode()?).await),
            ApiKey::DeleteGroups => request.respond(self.delete_groups(request.decode()?).await),
            ApiKey::OffsetCommit => request.respond(self.commit_offsets(request.decode()?).await),
            ApiKey::OffsetFetch => request.respond(self.fetch_offsets(request.decode()?).await),
            ApiKey::OffsetDelete => request.respond(self.delete_offsets(request.decode()?).await),
            ApiKey::Produce => request.respond(refusals::produce(request.decode()?)?),
            ApiKey::InitProducerId => request.respond(refusals::init_producer(&request.decode()?)),
            ApiKey::CreateTopics => {
                request.respond(refusals::create_topics(self, request.decode()?))
            }
            ApiKey::AlterConfigs => request.respond(refusals::alter_configs(request.decode()?)),
            ApiKey::IncrementalAlterConfigs => {
                request.respond(refusals::alter_single_configs(request.decode()?))
            }
            other => Err(CloseCause::invalid(format!("{other:?} after the login"))),
        }
    }
}

/// Frames with a length in front. Counts their memory for the client.
pub(super) struct Socket<S> {
    stream: S,
    input: BytesMut,
    login: Login,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(super) async fn read_frame(&mut self, bytes_max: usize) -> Result<Bytes, CloseCause> {
        self.fill(4).await?;
        let length = self.input.get_u32() as usize;
        if length > bytes_max {
            return Err(CloseCause::invalid(format!(
                "a request has {length} bytes, the maximum is {bytes_max}"
            )));
        }
        let _memory = self.login.hold(length);
        self.fill(length).await?;
        let frame = self.input.split_to(length).freeze();
        if length > READ_BYTES {
            // The large buffer must not outlive its request.
            self.input = self.input[..].into();
        }
        Ok(frame)
    }

    /// Reads until the buffer has at least this length.
    async fn fill(&mut self, length: usize) -> io::Result<()> {
        while self.input.len() < length {
            self.input.reserve(length.max(READ_BYTES) - self.input.len());
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Returns a moment after the client has closed the connection. A join can otherwise wait for minutes.
    async fn wait_for_close(&mut self) -> io::Error {
        let Err(error) = self.fill(READ_BYTES).await else { return pending().await };
        sleep(CLOSE_TIME).await;
        error
    }

    pub(super) async fn write(&mut self, mut frame: Bytes) -> Result<(), CloseCause> {
        let _memory = self.login.hold(frame.len());
        while !frame.is_empty() {
            timeout(STALL_TIME, self.stream.write_buf(&mut frame)).await??;
        }
        Ok(timeout(STALL_TIME, self.stream.flush()).await??)
    }
}
