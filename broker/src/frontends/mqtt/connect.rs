//! Handles CONNECT: reads the packet, authenticates the device and opens its session (device-protocols.md 2.1 to 2.3).

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::requests::device::Authenticate;
use ironhub_domain::HubError;
use ironhub_domain::auth::is_same_host;
use ironhub_domain::device_log::may_be_secret;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_wire::mqtt::decode::decode;
use ironhub_wire::mqtt::encode::{self, ConnackCode};
use ironhub_wire::mqtt::framer::{CONNECT_BYTES_MAX, Frame, PACKET_BYTES_MAX, next_frame};
use ironhub_wire::mqtt::packet::{Connect, Packet, UnsupportedVersion};
use ironhub_wire::mqtt::username::{self, Username, UsernameError};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::deadlines::Deadlines;
use super::downlink::Downlink;
use super::errors::{Cause, connack_code};
use super::provisioning::{self, Applicant};
use super::read_buffer::ReadBuffer;
use super::renewal::Renewer;
use super::session::MqttSession;
use super::write_buffer::WriteBuffer;
use super::{MqttContext, d2c_message, metrics, reports};
use crate::clock;
use crate::device_log::Cause as LogCause;
use crate::frontends::session::Inbox;
use crate::net::{Peer, turns};
use crate::router::DeviceSession;
use crate::router::request::{ConnectRequest, Credentials, SessionStart};

/// Time limit for sending a refusal.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The reason for which a connection is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    /// Sent to the client as a CONNACK.
    #[error("CONNECT refused with code {}: {why}", metrics::code_label(*.code))]
    Code {
        code: ConnackCode,
        why: String,
        /// `None` if the leader has written the refusal to the device log.
        cause: Option<LogCause>,
    },
    /// Sent to the client as a CONNACK of MQTT 5.
    #[error("MQTT 5 is not supported")]
    Version5,
    /// Not an MQTT CONNECT, so there is no reply.
    #[error("{0}")]
    NotMqtt(String),
    #[error("no complete CONNECT within the time limit")]
    Slow,
    #[error("the client closed the connection before CONNACK")]
    EndOfStream,
    #[error("the node is stopping")]
    Draining,
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
}

impl Refusal {
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Code { code, .. } => metrics::code_label(*code),
            Self::Version5 => "version5",
            Self::NotMqtt(_) => "malformed",
            Self::Slow => "slow",
            Self::EndOfStream => "end_of_stream",
            Self::Draining => "draining",
            Self::Io(_) => "io",
        }
    }

    fn not_authorized(cause: LogCause, why: impl ToString) -> Self {
        Self::Code { code: ConnackCode::NotAuthorized, why: why.to_string(), cause: Some(cause) }
    }

    fn invalid_name(why: impl ToString) -> Self {
        Self::not_authorized(LogCause::InvalidUserName, why)
    }

    /// Names both ids, but not the whole user name, which may be a misplaced secret.
    fn mismatch(user: &str, client_id: &str) -> Self {
        let Some(named) = reports::name_in_user_name(user) else {
            return Self::invalid_name("the user name is not HOST/ID/?api-version=VERSION");
        };
        let client_id = if may_be_secret(client_id) { "[secret removed]" } else { client_id };
        let why = format!("client id {client_id:?}, user name with {named:?}");
        Self::not_authorized(LogCause::ClientIdMismatch, why)
    }

    fn too_many_connections(error: &HubError) -> Self {
        let why = "the device and its modules have too many".to_owned();
        Self::Code { code: connack_code(error), why, cause: Some(LogCause::TooManyConnections) }
    }

    fn version(level: u8) -> Self {
        let why = format!("unsupported protocol level {level}");
        Self::Code {
            code: ConnackCode::UnacceptableProtocol,
            why,
            cause: Some(LogCause::MqttVersion),
        }
    }

    fn hub(error: &HubError) -> Self {
        Self::Code { code: connack_code(error), why: error.to_string(), cause: None }
    }
}

/// Reads the CONNECT of a new connection. Returns its session, or refuses the connection. A connection for
/// provisioning has no session, and is served until it ends.
pub(super) async fn open<S>(
    mut stream: S,
    peer: Peer,
    context: Arc<MqttContext>,
) -> Result<Option<Box<MqttSession<S>>>, Refusal>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut read_buffer = ReadBuffer::default();
    let first = wait_for_connect(&mut stream, &mut read_buffer, &context).await;
    if let Some(applicant) =
        first.as_ref().ok().and_then(|packet| Applicant::read(packet, &peer, &context))
    {
        // It is a part of the thread's read buffer.
        drop(first);
        Box::pin(provisioning::serve(stream, read_buffer, applicant, &peer, &context)).await;
        return Ok(None);
    }
    let (frame, opened) = match first {
        Ok(frame) => {
            let client_end = wait_for_end(&mut stream, &mut read_buffer);
            (Some(frame.clone()), handshake(&frame, &peer, &context, client_end).await)
        }
        Err(refusal) => (None, Err(refusal)),
    };
    match opened {
        Ok(parts) => {
            let mut write_buffer = WriteBuffer::default();
            encode::connack(write_buffer.end(), ConnackCode::Accepted, parts.session_present);
            Ok(Some(Box::new(MqttSession::new(stream, &peer, read_buffer, write_buffer, parts))))
        }
        Err(refusal) => {
            send_refusal(stream, &refusal).await;
            // After the reply, whose time must not reveal whether the device exists.
            reports::record_refusal(&refusal, frame.as_ref(), peer.client(), &context.router);
            Err(refusal)
        }
    }
}

/// The parts from which a session is created.
pub(super) struct SessionParts {
    pub(super) identity: IdentityId,
    pub(super) will: Option<Box<ironhub_domain::event::D2cMessage>>,
    pub(super) device: DeviceSession,
    pub(super) inbox: Arc<Inbox>,
    pub(super) deadlines: Deadlines,
    pub(super) downlink: Downlink,
    pub(super) session_present: bool,
    pub(super) fault_injection: bool,
}

async fn wait_for_connect<S>(
    stream: &mut S,
    read_buffer: &mut ReadBuffer,
    context: &MqttContext,
) -> Result<Frame, Refusal>
where
    S: AsyncRead + Unpin,
{
    let mut draining = context.draining.clone();
    // Only the time for reading is limited. The session would be lost if the device actor opened it after a timeout.
    tokio::select! {
        biased;
        frame = timeout(context.handshake_timeout, first_frame(stream, read_buffer)) => frame.map_err(|_| Refusal::Slow)?,
        Ok(_) = draining.wait_for(|draining| *draining) => Err(Refusal::Draining),
    }
}

/// Returns when the client closes the connection without a packet after its CONNECT. If it has sent one, the session must
/// process it, even if the client has not waited for the CONNACK (MQTT 3.1.1 §3.1.4).
async fn wait_for_end<S>(stream: &mut S, read_buffer: &mut ReadBuffer)
where
    S: AsyncRead + Unpin,
{
    if read_buffer.len() == 0 {
        match poll_fn(|cx| read_buffer.poll_read(stream, cx)).await {
            Ok(input) if !input.is_empty() => read_buffer.keep(&input, PACKET_BYTES_MAX),
            Ok(_) | Err(_) => return,
        }
    }
    std::future::pending().await
}

async fn handshake(
    frame: &Frame,
    peer: &Peer,
    context: &MqttContext,
    client_end: impl Future<Output = ()>,
) -> Result<SessionParts, Refusal> {
    match decode(frame) {
        Ok(Packet::Connect(connect)) => log_in(&connect, peer, context, client_end).await,
        Ok(Packet::ConnectV31(connect)) => Err(refuse_version_31(&connect, peer, context).await),
        Ok(Packet::UnsupportedVersion(UnsupportedVersion::Five)) => Err(Refusal::Version5),
        Ok(Packet::UnsupportedVersion(UnsupportedVersion::Level(level))) => {
            Err(Refusal::version(level))
        }
        Ok(_) => Err(Refusal::NotMqtt("the first packet must be CONNECT".into())),
        Err(error) => Err(Refusal::NotMqtt(error.to_string())),
    }
}

async fn first_frame<S>(stream: &mut S, read_buffer: &mut ReadBuffer) -> Result<Frame, Refusal>
where
    S: AsyncRead + Unpin,
{
    loop {
        let mut input = poll_fn(|cx| read_buffer.poll_read(stream, cx)).await?;
        if input.is_empty() {
            return Err(Refusal::EndOfStream);
        }
        match next_frame(&mut input, CONNECT_BYTES_MAX) {
            Ok(Some(frame)) => {
                // The client may send more packets before it receives the CONNACK.
                read_buffer.keep(&input, PACKET_BYTES_MAX);
                return Ok(frame);
            }
            Ok(None) => read_buffer.keep(&input, CONNECT_BYTES_MAX),
            Err(error) => return Err(Refusal::NotMqtt(error.to_string())),
        }
    }
}

/// After any refusal, some clients retry with MQTT 3.1 and report only the last error to the user. If the credentials
/// are wrong, this reply must therefore say so.
async fn refuse_version_31(connect: &Connect<'_>, peer: &Peer, context: &MqttContext) -> Refusal {
    let (_, identity, credentials) = match read(connect, peer, context) {
        Ok(read) => read,
        Err(refusal) => return refusal,
    };
    match context.router.call(Authenticate { identity, credentials }).await {
        Ok(_) => Refusal::version(3),
        Err(error) => Refusal::hub(&error),
    }
}

/// Reads the identity and credentials.
fn read<'a>(
    connect: &Connect<'a>,
    peer: &Peer,
    context: &MqttContext,
) -> Result<(Username<'a>, IdentityId, Credentials), Refusal> {
    let name = connect.username.ok_or_else(|| Refusal::invalid_name("the user name is missing"))?;
    let name = username::parse(name, connect.client_id).map_err(|error| match error {
        UsernameError::ClientId | UsernameError::ClientIdDiffers => {
            Refusal::mismatch(name, connect.client_id)
        }
        UsernameError::Host | UsernameError::ModelIdTooLong(_) => Refusal::invalid_name(error),
    })?;
    check_host(name.host, context.router.hub_host())?;
    let identity = IdentityId {
        device: DeviceId::new(name.device).map_err(Refusal::invalid_name)?,
        module: name.module.map(ModuleId::new).transpose().map_err(Refusal::invalid_name)?,
    };
    let token = connect.password.map(std::str::from_utf8).transpose();
    let token = token.map_err(|_| {
        Refusal::not_authorized(LogCause::TokenMalformed, "the password must be UTF-8")
    })?;
    let credentials = Credentials {
        token: token.map(str::to_owned),
        certificate: peer.certificate.clone(),
        client: Some(peer.client()),
        ..Credentials::default()
    };
    Ok((name, identity, credentials))
}

async fn log_in(
    connect: &Connect<'_>,
    peer: &Peer,
    context: &MqttContext,
    client_end: impl Future<Output = ()>,
) -> Result<SessionParts, Refusal> {
    let (name, identity, credentials) = read(connect, peer, context)?;
    let will =
        match connect.will.as_ref().map(|will| d2c_message::will(will, &identity)).transpose() {
            Ok(will) => will.map(Box::new),
            // Many devices have a will with a topic of another broker. The hub ignores it.
            Err(Cause::UnknownTopic(_) | Cause::OtherIdentity(_)) => None,
            Err(cause) => {
                return Err(Refusal::not_authorized(
                    LogCause::InvalidRequest,
                    format!("will: {cause}"),
                ));
            }
        };
    let inbox: Arc<Inbox> = Arc::new(Inbox::default());
    let request = ConnectRequest {
        identity: identity.clone(),
        credentials,
        start: if connect.clean_session { SessionStart::Clean } else { SessionStart::Resume },
        model_id: name.model_id.map(|model_id| model_id.into_owned()),
        protocol: "mqtt",
        sink: inbox.clone(),
    };
    // A login that its client has given up must not close the next connection of this client.
    let login = async {
        turns::wait_for_reads().await;
        context.router.connect(request).await
    };
    let device = tokio::select! {
        biased;
        () = client_end => return Err(Refusal::EndOfStream),
        opened = login => opened.map_err(|error| Refusal::hub(&error))?,
    };
    let group = device.info().group;
    peer.login
        .complete_in((&identity).into(), group)
        .map_err(|error| Refusal::too_many_connections(&error))?;
    tracing::debug!(
        device = %identity.device,
        module = identity.module_name(),
        client = name.client_type.as_deref(),
        api_version = name.api_version.as_deref(),
        "MQTT session opened"
    );
    let expires = device.info().token_expires;
    let settings = context.router.live_settings().load();
    let deadlines = Deadlines::new(
        Instant::now(),
        clock::now(),
        connect.keep_alive,
        expires,
        Duration::from_secs(settings.mqtt_sas_grace_seconds),
    );
    let resumed = device.info().resumed.as_ref();
    let session_present = resumed.is_some();
    let mut downlink = Downlink::new(!connect.clean_session, resumed, &identity, Instant::now());
    downlink.renewer = Renewer::new(&identity, peer, &context.router);
    downlink.report_features(&device);
    let fault_injection = settings.fault_injection;
    Ok(SessionParts {
        identity,
        will,
        device,
        inbox,
        deadlines,
        downlink,
        session_present,
        fault_injection,
    })
}

/// Accepts the full host name of the hub or its first label (device-protocols.md 2.1).
pub(super) fn is_hub_host(host: &str, hub_host: &str) -> bool {
    let short = hub_host.split('.').next().unwrap_or(hub_host);
    is_same_host(host, hub_host) || host.eq_ignore_ascii_case(short)
}

fn check_host(host: &str, hub_host: &str) -> Result<(), Refusal> {
    if is_hub_host(host, hub_host) {
        return Ok(());
    }
    let why = format!("the user name names {host:?}, but this hub is {hub_host:?}");
    Err(Refusal::not_authorized(LogCause::WrongHostName, why))
}

async fn send_refusal<S>(mut stream: S, refusal: &Refusal)
where
    S: AsyncWrite + Unpin,
{
    let mut answer = Vec::with_capacity(8);
    match refusal {
        Refusal::Code { code, .. } => encode::connack(&mut answer, *code, false),
        Refusal::Version5 => encode::connack_v5_unsupported(&mut answer),
        Refusal::NotMqtt(_)
        | Refusal::Slow
        | Refusal::EndOfStream
        | Refusal::Draining
        | Refusal::Io(_) => {}
    }
    let sent = async {
        stream.write_all(&answer).await?;
        stream.shutdown().await
    };
    // Errors are ignored, because the connection closes anyway.
    let _ = timeout(REFUSAL_TIME_MAX, sent).await;
}
