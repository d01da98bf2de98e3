//! The web console on the HTTPS listener: its pages, sign-in and sign-out (docs/features/console.md).
//!
//! Its scripts use the operations of the REST API with the cookie of a session. `roles.rs` decides which ones.

mod id_token;
mod oidc;
pub(super) mod roles;

use http::request::Parts;
use http_body_util::Full;
use hyper::header::{ACCEPT, HeaderValue, LOCATION, SET_COOKIE};
use hyper::{Method, StatusCode};
use ironhub_console::{HOME, Server, find_cookie, is_same_origin};
use ironhub_domain::HubError;
use ironhub_domain::auth::Permissions;
use ironhub_domain::console::{ConsoleSession, Role, SESSION_COOKIE, SESSION_MS};
use ironhub_domain::time::UnixMs;
use serde_json::json;

use super::authorize::authorize;
use super::errors::{HttpError, Reply, RouteError};
use super::service::request::{json_reply, no_content};
use super::{HttpContext, audit};
use crate::clock;
use crate::net::Identity;

pub use oidc::Provider;

/// Whether [`respond`] answers the request. A browser that asks for the hub itself is sent to the console.
pub(super) fn handles(head: &Parts) -> bool {
    let wants_page = || {
        head.headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"))
    };
    ironhub_console::is_console(head.uri.path()) || head.uri.path() == "/" && wants_page()
}

pub(super) async fn respond(head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    let path = head.uri.path();
    let mut reply = match (&head.method, path) {
        // Also for `ironhub console`, which brings its own pages and its own session.
        (&Method::GET, "/console/session") => describe_session(head, context).await?,
        (&Method::DELETE, "/console/session") => {
            check_origin(head)?;
            with_cookie(no_content(), SESSION_COOKIE, "", 0)
        }
        _ if !context.settings.load().console_enabled => {
            return Err(RouteError::unknown(path).into());
        }
        (&Method::POST, "/console/session") => sign_in(head, context).await?,
        (&Method::GET, "/console/login") => oidc::begin(head, context).await,
        (&Method::GET, "/console/callback") => oidc::finish(head, context).await,
        (&Method::GET, "/") => redirect(HOME),
        (&Method::GET | &Method::HEAD, _) => {
            return Ok(ironhub_console::respond(head, Server::Hub).map(Full::new));
        }
        _ => return Err(RouteError::unknown(path).into()),
    };
    ironhub_console::protect(reply.headers_mut());
    Ok(reply)
}

/// Returns the session in the cookie and the key that has signed it.
async fn open_session(
    cookie: &str,
    head: &Parts,
    context: &HttpContext,
) -> Result<(ConsoleSession, String), HubError> {
    check_origin(head)?;
    context.router.wait_for_facts().await?;
    let policies = context.router.policies();
    let settings = context.settings.load();
    let (session, key) = ConsoleSession::open(cookie, &policies, &settings.oidc, clock::now())?;
    match &session.person {
        None => context.login.complete(Identity::Policy(&session.policy))?,
        // A person has the limits of a device, and cannot use up those of the owner. No device id contains a space.
        Some(person) if settings.console_enabled => {
            context.login.complete(Identity::Device(&format!("person {}", person.subject)))?;
        }
        Some(_) => return Err(HubError::Unauthorized("the console is switched off".into())),
    }
    Ok((session, key.to_owned()))
}

/// Browsers also send the cookie with requests of other hosts in the same domain.
fn check_origin(head: &Parts) -> Result<(), HubError> {
    if is_same_origin(&head.headers) {
        return Ok(());
    }
    Err(HubError::Unauthorized("a session is valid only for requests of the console itself".into()))
}

/// Having no session is no error here, because each first visit asks.
async fn describe_session(head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    let session = match find_cookie(&head.headers, SESSION_COOKIE) {
        None => None,
        Some(cookie) => match open_session(cookie, head, context).await {
            Ok((session, _)) => Some(session),
            Err(HubError::Unauthorized(_)) => None,
            Err(error) => return Err(error.into()),
        },
    };
    let session = session.map(|ConsoleSession { policy, role, person, expires }| {
        let (person, subject) = audit::identify(person.as_ref());
        json!({
            "role": role.as_str(), "policy": policy, "person": person, "subject": subject,
            "expiryTime": expires.iso8601(),
        })
    });
    let has_provider = context.settings.load().oidc.is_complete();
    let hostname = context.router.hub_host();
    Ok(json_reply(
        &json!({ "session": session, "hostname": hostname, "hasProvider": has_provider }),
    ))
}

/// Exchanges a token of a shared access policy for a session, which does not outlast the token.
async fn sign_in(head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    check_origin(head)?;
    context.router.wait_for_facts().await?;
    let principal =
        authorize(&head.headers, context, Permissions::REGISTRY_READ, "console").await?;
    let policies = context.router.policies();
    let key = policies.get(&principal.policy).and_then(|policy| {
        let keys = [&policy.keys.primary, &policy.keys.secondary];
        keys.into_iter().find(|key| policy.mark(key) == principal.key)
    });
    let (Some(key), Some(role)) = (key, Role::of_policy(principal.permissions)) else {
        return Err(HubError::Unauthorized("the policy has just changed".into()).into());
    };
    let session =
        ConsoleSession { policy: principal.policy, role, person: None, expires: principal.expires };
    Ok(begin_session(no_content(), session, key, context))
}

fn begin_session(
    reply: Reply,
    mut session: ConsoleSession,
    key: &str,
    context: &HttpContext,
) -> Reply {
    session.expires = session.expires.min(UnixMs(clock::now().0 + SESSION_MS));
    let ConsoleSession { policy, person, role, .. } = &session;
    let (person, subject) = audit::identify(person.as_ref());
    tracing::info!(target: "ironhub::audit", policy, person, subject, role = role.as_str(), "signed in to the console");
    let cookie = session.seal(key, &context.settings.load().oidc);
    with_cookie(reply, SESSION_COOKIE, &cookie, SESSION_MS / 1000)
}

/// Sets a cookie that scripts cannot read. With 0 seconds, the browser deletes it.
fn with_cookie(mut reply: Reply, name: &str, value: &str, seconds: u64) -> Reply {
    // The browser returns from the provider as from another site, and must bring the cookie of the sign-in.
    let same_site = if name == SESSION_COOKIE { "Strict" } else { "Lax" };
    let text = format!(
        "{name}={value}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite={same_site}"
    );
    if let Ok(value) = HeaderValue::try_from(text) {
        reply.headers_mut().append(SET_COOKIE, value);
    }
    reply
}

fn redirect(location: &str) -> Reply {
    let mut reply = Reply::default();
    *reply.status_mut() = StatusCode::SEE_OTHER;
    let location = HeaderValue::try_from(location).unwrap_or(HeaderValue::from_static(HOME));
    reply.headers_mut().insert(LOCATION, location);
    reply
}
