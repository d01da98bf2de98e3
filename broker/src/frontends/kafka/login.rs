//! SASL PLAIN, with the credentials of a shared access policy.

use std::time::Duration;

use bytes::Bytes;
use ironhub_domain::HubError;
use ironhub_domain::auth::{Permissions, Principal, SasToken, authenticate_policy};
use ironhub_domain::limits::{SAS_CLOCK_SKEW_MS, SAS_TOKEN_BYTES_MAX};
use ironhub_domain::time::UnixMs;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::KafkaContext;
use super::codec::Request;
use super::connection::{CloseCause, Socket};
use super::topics::list_logs;
use crate::client::connection_string::Fields;
use crate::clock;
use crate::frontends::policy_key::login_with_key;
use crate::leader::event_source::EventSource;
use crate::metrics::device::{login_accepted, login_refused};
use crate::net::Peer;
use crate::net::admission::Identity;
use crate::router::Router;

/// The largest request before the login: a connection string with a token.
const FRAME_BYTES_MAX: usize = SAS_TOKEN_BYTES_MAX + 4096;
/// Requests for the versions before each step of the login. Clients step down from their newest one.
const VERSION_REQUESTS_MAX: usize = 8;
/// Interval between two checks of a token's expiry, because the clock can jump.
const EXPIRY_CHECK_MS: u64 = 60_000;
const MECHANISM: &str = "PLAIN";
const PERMISSION: Permissions = Permissions::SERVICE_CONNECT;

/// The rights of a client.
pub(super) struct Access {
    principal: Principal,
    /// The `EntityPath` of the connection string. As in Azure Event Hubs, it hides all other topics.
    entity: Option<String>,
    ends: UnixMs,
}

pub(super) async fn log_in(
    socket: &mut Socket<impl AsyncRead + AsyncWrite + Unpin>,
    peer: &Peer,
    context: &KafkaContext,
) -> Result<Access, CloseCause> {
    let handshake = expect(socket, ApiKey::SaslHandshake).await?;
    let response = SaslHandshakeResponse::default().with_mechanisms(vec![MECHANISM.into()]);
    if handshake.decode::<SaslHandshakeRequest>()?.mechanism != *MECHANISM {
        let refusal = response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
        socket.write(handshake.respond(refusal)?).await?;
        return Err(CloseCause::Unauthorized);
    }
    socket.write(handshake.respond(response)?).await?;
    if handshake.version() == 0 {
        // The credentials and the empty answer are frames without headers.
        let message = socket.read_frame(FRAME_BYTES_MAX).await?;
        let access = admit(&message, peer, context).await?.map_err(|_| CloseCause::Unauthorized)?;
        return socket.write(Bytes::from_static(&[0; 4])).await.map(|()| access);
    }
    let request = expect(socket, ApiKey::SaslAuthenticate).await?;
    let access =
        admit(&request.decode::<SaslAuthenticateRequest>()?.auth_bytes, peer, context).await?;
    let refusal = access.as_ref().err();
    let response = SaslAuthenticateResponse::default()
        .with_error_code(refusal.map_or(0, |_| ResponseError::SaslAuthenticationFailed.code()))
        .with_error_message(refusal.map(|error| error.to_string().into()));
    socket.write(request.respond(response)?).await?;
    access.map_err(|_| CloseCause::Unauthorized)
}

/// Returns the next request, apart from those for the versions.
async fn expect(
    socket: &mut Socket<impl AsyncRead + AsyncWrite + Unpin>,
    key: ApiKey,
) -> Result<Request, CloseCause> {
    for _ in 0..=VERSION_REQUESTS_MAX {
        match Request::parse(socket.read_frame(FRAME_BYTES_MAX).await?)? {
            request if request.key == key => return Ok(request),
            request if request.key == ApiKey::ApiVersions => {
                socket.write(request.respond_with_versions()?).await?
            }
            _ => break,
        }
    }
    Err(CloseCause::invalid(format!("expected {key:?}; the client must use SASL_SSL")))
}

/// The inner error is for the client, which then gives up. A passing problem only closes the connection, so that it retries.
async fn admit(
    message: &[u8],
    peer: &Peer,
    context: &KafkaContext,
) -> Result<Result<Access, HubError>, CloseCause> {
    context.router.wait_for_facts().await?;
    let access = Access::verify(message, context, clock::now());
    match &access {
        Ok(access) => {
            peer.login.complete(Identity::Policy(access.policy()))?;
            login_accepted("kafka");
        }
        Err(error) => login_refused("kafka", error.label()),
    }
    Ok(access)
}

impl Access {
    /// Checks a message of SASL PLAIN (RFC 4616).
    pub(super) fn verify(
        message: &[u8],
        context: &KafkaContext,
        now: UnixMs,
    ) -> Result<Self, HubError> {
        let router = &context.router;
        let parts = Vec::from_iter(str::from_utf8(message).unwrap_or_default().splitn(4, '\0'));
        let (principal, entity) = match parts[..] {
            [_, "$ConnectionString", text] => {
                let fields = Fields::parse(text).map_err(|_| explain_credentials())?;
                let principal =
                    match ["SharedAccessKeyName", "SharedAccessKey", "SharedAccessSignature"]
                        .map(|name| fields.get(name))
                    {
                        [Some(policy), Some(key), _] => login_with_key(policy, key, router, now)?.1,
                        [_, _, Some(token)] => authenticate_policy(
                            &SasToken::parse(token)?,
                            router.hub_host(),
                            &router.policies(),
                            now,
                        )?,
                        _ => return Err(explain_credentials()),
                    };
                (principal, fields.get("EntityPath").map(str::to_owned))
            }
            [_, policy, key] if !key.contains(';') => {
                (login_with_key(policy, key, router, now)?.1, None)
            }
            _ => return Err(explain_credentials()),
        };
        if !principal.permissions.contains(PERMISSION) {
            return Err(HubError::Forbidden(format!(
                "policy {:?} does not have the permission {PERMISSION}",
                principal.policy
            )));
        }
        // As over AMQP, a token that has just expired may come from a clock that is behind.
        let grace_ms = if now < principal.expires { 0 } else { SAS_CLOCK_SKEW_MS };
        let access = Self { ends: UnixMs(principal.expires.0 + grace_ms), principal, entity };
        if !list_logs(&context.events).any(|log| access.may_see(&*log)) {
            return Err(HubError::Forbidden(
                "the EntityPath and the scope of the token must name an event log of this hub"
                    .into(),
            ));
        }
        Ok(access)
    }

    pub(super) fn policy(&self) -> &str {
        &self.principal.policy
    }

    /// Whether the credentials are valid for the whole hub.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.principal.may(PERMISSION, "")
    }

    pub(super) fn may_see(&self, log: &dyn EventSource) -> bool {
        let name = log.entity_name();
        self.entity.as_ref().is_none_or(|entity| entity.eq_ignore_ascii_case(name))
            && (self.principal.may(PERMISSION, name)
                || log.is_built_in() && self.principal.may(PERMISSION, "messages/events"))
    }

    fn is_valid(&self, router: &Router) -> bool {
        clock::now() < self.ends
            && router.policies().permissions_of(self.principal.key).contains(PERMISSION)
    }

    /// Waits while this node would not learn of a revocation.
    pub(super) async fn confirm(&self, router: &Router) -> Result<(), CloseCause> {
        if router.has_facts() {
            return Ok(());
        }
        router.wait_for_facts().await?;
        if self.is_valid(router) { Ok(()) } else { Err(CloseCause::Unauthorized) }
    }

    /// Returns when the token has expired, or its key has lost the permission.
    pub(super) async fn wait_for_end(&self, router: &Router) {
        let mut changes = router.watch_credentials();
        while self.is_valid(router) {
            let left_ms = self.ends.0.saturating_sub(clock::now().0).min(EXPIRY_CHECK_MS);
            // The sender lives as long as the router.
            let _ = timeout(Duration::from_millis(left_ms), changes.changed()).await;
        }
    }
}

fn explain_credentials() -> HubError {
    HubError::Unauthorized(
        "the user name must be $ConnectionString, and the password the connection string of a shared access policy".into(),
    )
}
