//! Handles CONNECT: reads the packet, authenticates the device and opens its session (device-protocols.md 2.1 to 2.3).

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ironhub_api::requests::device::Authenticate;
use ironhub_api::requests::topics::HasTopicSession;
use ironhub_domain::HubError;
use ironhub_domain::auth::is_same_host;
use ironhub_domain::device_log::may_be_secret;
use ironhub_domain::ids::{DeviceId, IdentityId, ModuleId};
use ironhub_domain::topics::{EndReason, Owner, TopicAction};
use ironhub_domain::version::ClusterVersion;
use ironhub_wire::mqtt::decode::{DecodeError, claimed_version, decode};
use ironhub_wire::mqtt::encode::Encoder;
use ironhub_wire::mqtt::framer::{CONNECT_BYTES_MAX, Frame, PACKET_BYTES_MAX, next_frame};
use ironhub_wire::mqtt::packet::{Connect, Packet, QoS, Version};
use ironhub_wire::mqtt::properties::Property;
use ironhub_wire::mqtt::reason::ReasonCode;
use ironhub_wire::mqtt::username::{self, Username, UsernameError};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::deadlines::Deadlines;
use super::doubts::Doubts;
use super::downlink::Downlink;
use super::errors::{Cause, connack_code};
use super::provisioning::{self, Applicant};
use super::read_buffer::ReadBuffer;
use super::renewal::Renewer;
use super::session::{DevicePart, MqttSession};
use super::terms::{Reach, Terms};
use super::topics::{self, Claim, FreeTopics};
use super::write_buffer::WriteBuffer;
use super::{MqttContext, account, d2c_message, metrics, reports};
use crate::clock;
use crate::device_log::Cause as LogCause;
use crate::frontends::session::Inbox;
use crate::net::{Peer, turns};
use crate::router::request::{ConnectRequest, Credentials, SessionStart};

/// Time limit for sending a refusal.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The reason for which a connection is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    /// Sent to the client as a CONNACK.
    #[error("CONNECT refused with code {}: {why}", metrics::code_label(*.code))]
    Code {
        code: ReasonCode,
        why: String,
        /// `None` if the leader has written the refusal to the device log.
        cause: Option<LogCause>,
    },
    /// Only a client of MQTT 5 gets a CONNACK.
    #[error("{0}")]
    Malformed(#[from] DecodeError),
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
            Self::Malformed(_) | Self::NotMqtt(_) => "malformed",
            Self::Slow => "slow",
            Self::EndOfStream => "end_of_stream",
            Self::Draining => "draining",
            Self::Io(_) => "io",
        }
    }

    pub(super) fn new(code: ReasonCode, cause: LogCause, why: impl ToString) -> Self {
        Self::Code { code, why: why.to_string(), cause: Some(cause) }
    }

    fn not_authorized(cause: LogCause, why: impl ToString) -> Self {
        Self::new(ReasonCode::NOT_AUTHORIZED, cause, why)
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
        Self::new(
            ReasonCode::UNSUPPORTED_VERSION,
            LogCause::MqttVersion,
            format!("unsupported protocol level {level}"),
        )
    }

    fn hub(error: &HubError) -> Self {
        Self::Code { code: connack_code(error), why: error.to_string(), cause: None }
    }
}

/// For errors that no leader has written to the device log. Home Assistant stops retrying after "not authorized".
impl From<HubError> for Refusal {
    fn from(error: HubError) -> Self {
        Self::new(ReasonCode::UNAVAILABLE, (&error).into(), error)
    }
}

/// For a will or a session on free topics.
impl From<Cause> for Refusal {
    fn from(cause: Cause) -> Self {
        let (code, why) = match &cause {
            Cause::Topics(EndReason::NotAllowed | EndReason::OverQuota) => {
                (cause.disconnect_code(), cause.to_string())
            }
            Cause::Topics(_) => (None, cause.to_string()),
            _ => (cause.disconnect_code(), format!("will: {cause}")),
        };
        Self::new(code.unwrap_or(ReasonCode::UNAVAILABLE), reports::classify(&cause), why)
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
    let version = first.as_ref().map(claimed_version).unwrap_or_default();
    let mut applicant =
        first.as_ref().ok().and_then(|packet| Applicant::read(packet, &peer, &context));
    if let Some(applicant) = applicant.take_if(|_| version == Version::V311) {
        // It is a part of the thread's read buffer.
        drop(first);
        Box::pin(provisioning::serve(stream, read_buffer, applicant, &peer, &context)).await;
        return Ok(None);
    }
    let (frame, opened) = match first {
        // As in Azure, provisioning has no MQTT 5.
        Ok(frame) if applicant.is_some() => (Some(frame), Err(Refusal::version(5))),
        Ok(frame) => {
            let client_end = wait_for_end(&mut stream, &mut read_buffer);
            (Some(frame.clone()), handshake(&frame, &peer, &context, client_end).await)
        }
        Err(refusal) => (None, Err(refusal)),
    };
    match opened {
        Ok(parts) => Ok(Some(Box::new(MqttSession::new(stream, &peer, read_buffer, parts)))),
        Err(refusal) => {
            send_refusal(stream, &refusal, version).await;
            // After the reply, whose time must not reveal whether the device exists.
            reports::record_refusal(&refusal, frame.as_ref(), peer.client(), &context.router);
            Err(refusal)
        }
    }
}

/// The parts from which a session is created.
pub(super) struct SessionParts {
    /// With the CONNACK.
    pub(super) write_buffer: WriteBuffer,
    pub(super) deadlines: Deadlines,
    pub(super) terms: Terms,
    pub(super) device: Option<DevicePart>,
    pub(super) topics: FreeTopics,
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
    context: &Arc<MqttContext>,
    client_end: impl Future<Output = ()>,
) -> Result<SessionParts, Refusal> {
    let connect = match decode(frame, Version::default())? {
        Packet::Connect(connect) => connect,
        Packet::ConnectV31(connect) => return Err(refuse_version_31(&connect, peer, context).await),
        Packet::UnsupportedVersion(level) => return Err(Refusal::version(level)),
        _ => return Err(Refusal::NotMqtt("the first packet must be CONNECT".into())),
    };
    if connect.properties.get(Property::AuthenticationMethod).is_some() {
        let why = "enhanced authentication is not supported; send a user name and a password";
        return Err(Refusal::new(
            ReasonCode::BAD_AUTHENTICATION_METHOD,
            LogCause::InvalidRequest,
            why,
        ));
    }
    // Outdated accounts or an outdated version must not cause a final refusal.
    if connect.version == Version::V5 || connect.username.is_none_or(|name| !name.contains('/')) {
        context.router.wait_for_facts().await?;
    }
    if connect.version == Version::V5
        && let Err(error) = context.router.cluster_version().require(ClusterVersion::V0_2, "MQTT 5")
    {
        return Err(Refusal::new(ReasonCode::UNSUPPORTED_VERSION, LogCause::MqttVersion, error));
    }
    match account::find_name(&connect, peer, context) {
        Some(name) => {
            unless_gone(client_end, Box::pin(account::log_in(name, &connect, peer, context)))
                .await?
        }
        None => log_in(&connect, peer, context, client_end).await,
    }
}

/// A login that its client has given up must not close the next connection of this client.
async fn unless_gone<T>(
    client_end: impl Future<Output = ()>,
    login: impl Future<Output = T>,
) -> Result<T, Refusal> {
    let login = async {
        turns::wait_for_reads().await;
        login.await
    };
    tokio::select! {
        biased;
        () = client_end => Err(Refusal::EndOfStream),
        result = login => Ok(result),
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
    if let Some(name) = account::find_name(connect, peer, context) {
        return account::verify(&name, connect, peer, context)
            .await
            .err()
            .unwrap_or(Refusal::version(3));
    }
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
    context: &Arc<MqttContext>,
    client_end: impl Future<Output = ()>,
) -> Result<SessionParts, Refusal> {
    let (name, identity, credentials) = read(connect, peer, context)?;
    let will =
        match connect.will.as_ref().map(|will| d2c_message::will(will, &identity)).transpose() {
            Ok(will) => will.map(Box::new),
            // Many devices have a will with a topic of another broker. The hub ignores it unless a rule allows it.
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
    let device = unless_gone(client_end, context.router.connect(request))
        .await?
        .map_err(|error| Refusal::hub(&error))?;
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
    let has_rules = context.router.topic_access().has_rules()
        && !context.router.topic_access().grants(&Owner::Device(identity.clone())).is_empty();
    let terms = Terms::new(connect, if has_rules { Reach::Both } else { Reach::Hub }, &settings);
    terms.check_connack(connect, connect.client_id)?;
    if !has_rules
        && connect.version == Version::V5
        && connect.will.as_ref().is_some_and(|will| will.qos == QoS::ExactlyOnce)
    {
        return Err(Cause::QoS2.into());
    }
    let deadlines = Deadlines::new(
        Instant::now(),
        clock::now(),
        terms.keep_alive_seconds,
        expires,
        Duration::from_secs(settings.mqtt_sas_grace_seconds),
    );
    let resumed = device.info().resumed.as_ref();
    let mut session_present = resumed.is_some();
    let mut downlink = Downlink::new(terms, resumed, &identity, Instant::now());
    if session_present || terms.expiry_seconds > 0 {
        downlink.set_expiry(
            (connect.version == Version::V5).then_some(terms.expiry_seconds),
            &identity,
        );
    }
    downlink.renewer = Renewer::new(&identity, peer, &context.router);
    downlink.doubts = Doubts::new(name.client_type.as_deref(), Instant::now());
    downlink.report_features(&device);
    let device = DevicePart {
        identity,
        session: device,
        inbox,
        downlink,
        will,
        fault_injection: settings.fault_injection,
    };
    let mut topics = FreeTopics::new(context.clone(), peer.client());
    if has_rules {
        session_present |=
            Box::pin(open_topics(&mut topics, Claim::of_device(&device), terms, connect)).await?;
    }
    Ok(SessionParts {
        write_buffer: terms.accept(connect, connect.client_id, session_present),
        deadlines,
        terms,
        device: Some(device),
        topics,
    })
}

/// Opens the session of a device on free topics if it has a stored one, or a will there. Returns whether a session was present.
async fn open_topics(
    topics: &mut FreeTopics,
    claim: Claim,
    terms: Terms,
    connect: &Connect<'_>,
) -> Result<bool, Refusal> {
    let will = connect.will.as_ref().filter(|will| {
        topics::allows(topics.router(), &claim.key, TopicAction::Publish, will.topic)
    });
    let is_needed =
        will.is_some() || topics.router().call(HasTopicSession { key: claim.key.clone() }).await?;
    Ok(is_needed && topics.connect(claim, terms, connect.clean_session, will).await?)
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

async fn send_refusal<S>(mut stream: S, refusal: &Refusal, version: Version)
where
    S: AsyncWrite + Unpin,
{
    let mut answer = Vec::with_capacity(8);
    let encoder = Encoder { version, ..Encoder::default() };
    match refusal {
        // MQTT 3.1.1 has no code for a violation of the protocol.
        Refusal::Malformed(_) | Refusal::Code { code: ReasonCode::MALFORMED, .. }
            if version == Version::V311 => {}
        Refusal::Code { code, .. } => encoder.connack(&mut answer, *code, false, &[]),
        Refusal::Malformed(error) => encoder.connack(&mut answer, error.code(), false, &[]),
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
