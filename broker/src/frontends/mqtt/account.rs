//! The login of an account, which uses only free topics.

use std::sync::Arc;
use std::time::Duration;

use ironhub_domain::event::{AuthMethod, AuthScope, AuthType};
use ironhub_domain::topics::limits::CLIENT_ID_BYTES_MAX;
use ironhub_domain::topics::name::is_printable;
use ironhub_domain::topics::{Account, Owner, SessionKey};
use ironhub_wire::mqtt::packet::{Connect, Version};
use ironhub_wire::mqtt::reason::ReasonCode;
use tokio::time::{Instant, sleep_until};

use super::MqttContext;
use super::connect::{Refusal, SessionParts};
use super::deadlines::Deadlines;
use super::terms::{Reach, Terms};
use super::topics::{Claim, FreeTopics};
use crate::clock;
use crate::device_log::{self, Cause, Event, Protocol, Report};
use crate::net::Peer;
use crate::net::admission::Identity;

/// The time until a wrong password is refused. It is the same for names without an account.
const REFUSAL_TIME: Duration = Duration::from_millis(250);

/// Returns the name of the account that a CONNECT claims, or `None` for a device. In a hub without accounts, all clients are devices.
pub(super) fn find_name(
    connect: &Connect<'_>,
    peer: &Peer,
    context: &MqttContext,
) -> Option<String> {
    let name = match connect.username {
        Some(name) if name.contains(['/', '=']) => return None,
        Some(name) => name.to_owned(),
        None if peer.protocol == Protocol::MqttPlain
            && context.is_plain_local
            && peer.addr.ip().to_canonical().is_loopback() =>
        {
            context.router.live_settings().load().mqtt_anonymous_account.clone()
        }
        None => return None,
    };
    (!name.is_empty() && !context.router.topic_access().accounts().is_empty()).then_some(name)
}

pub(super) async fn verify(
    name: &str,
    connect: &Connect<'_>,
    peer: &Peer,
    context: &MqttContext,
) -> Result<Account, Refusal> {
    let (began, router) = (Instant::now(), &context.router);
    let account = router.topic_access().accounts().get(name).cloned();
    if let Some(account) = account
        && (connect.username.is_none()
            || router
                .passwords()
                .verify(&account, connect.password.unwrap_or_default(), peer.addr.ip())
                .await?)
    {
        return Ok(account);
    }
    sleep_until(began + REFUSAL_TIME).await;
    Err(Refusal::new(ReasonCode::BAD_PASSWORD, Cause::WrongPassword, ""))
}

pub(super) async fn log_in(
    name: String,
    connect: &Connect<'_>,
    peer: &Peer,
    context: &Arc<MqttContext>,
) -> Result<SessionParts, Refusal> {
    let account = verify(&name, connect, peer, context).await?;
    let key = SessionKey { owner: Owner::Account(name), client_id: choose_client_id(connect)? };
    context.router.check_admits_sessions()?;
    let admitted = peer.login.complete(Identity::Account(&key.owner.label()));
    admitted.map_err(|_| {
        Refusal::new(
            ReasonCode::QUOTA_EXCEEDED,
            Cause::TooManyConnections,
            "the account has too many",
        )
    })?;
    let terms = Terms::new(connect, Reach::Free, &context.router.live_settings().load());
    terms.check_connack(connect, &key.client_id)?;
    let auth = AuthMethod { scope: AuthScope::Hub, kind: AuthType::SymmetricKey };
    let claim = Claim { key: key.clone(), auth, credential: account.credential() };
    let mut topics = FreeTopics::new(context.clone(), peer.client());
    let session_present =
        topics.connect(claim, terms, connect.clean_session, connect.will.as_ref()).await?;
    let report =
        Report::new(Event::Connected, Cause::Connected, &format!("client {:?}", key.client_id));
    device_log::record(report.with_identity(key.owner.identity()).with_client(peer.client()));
    Ok(SessionParts {
        write_buffer: terms.accept(connect, &key.client_id, session_present),
        deadlines: Deadlines::new(
            Instant::now(),
            clock::now(),
            terms.keep_alive_seconds,
            None,
            Duration::ZERO,
        ),
        device: None,
        topics,
        terms,
    })
}

fn choose_client_id(connect: &Connect<'_>) -> Result<String, Refusal> {
    let why = match connect.client_id {
        "" if connect.clean_session || connect.version == Version::V5 => {
            return Ok(format!("auto{:019x}", rand::random::<u128>() >> 52));
        }
        "" => "a persistent session needs a client id".to_owned(),
        id if id.len() <= CLIENT_ID_BYTES_MAX && is_printable(id) => return Ok(id.to_owned()),
        _ => format!(
            "the client id must have at most {CLIENT_ID_BYTES_MAX} bytes and no control characters"
        ),
    };
    Err(Refusal::new(ReasonCode::INVALID_CLIENT_ID, Cause::InvalidRequest, why))
}
