//! Handles a request without access to sockets: finds its operation, authorizes it, reads the body and executes it.
//!
//! The order is important: the body is read only after the sender is authenticated. Read next: `route.rs`,
//! `service/devices.rs`, `errors.rs`.

use std::pin::pin;
use std::time::SystemTime;

use bytes::Bytes;
use http::request::Parts;
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::header::{COOKIE, EXPECT, UPGRADE};
use hyper::{HeaderMap, Method, Request};
use ironhub_domain::HubError;
use ironhub_domain::error::ErrorClass;
use tracing::{debug, error};

use super::access::{Access, Sender, admit};
use super::body::{self, BodyError};
use super::console::{self, roles};
use super::errors::{HttpError, Reply};
use super::operation::{Call, Matched, RequestBody};
use super::route::route;
use super::{HttpContext, audit, authorize, device, provisioning};
use crate::client::rest::HUB_ID_HEADER;
use crate::clock;
use crate::metrics::device::{login_accepted, login_refused};
use crate::metrics::http::count_response;

pub async fn handle<B>(request: Request<B>, context: &HttpContext) -> Reply
where
    B: Body<Data = Bytes> + Send,
{
    let (mut head, body) = request.into_parts();
    let mut body = pin!(body.map_err(|_| BodyError::Broken));
    if console::handles(&head) {
        let reply = Box::pin(console::respond(&head, context)).await;
        let reply = reply.unwrap_or_else(|error| refuse(&error, false));
        count_response("console", reply.status().as_u16());
        return reply;
    }
    let mut matched = if wants_websocket(&head.headers) {
        Err(HttpError::NotSupported("WebSocket connections"))
    } else if is_for_other_hub(&head.headers, context) {
        Err(HttpError::OtherHub)
    } else {
        route(method(&head), head.uri.path()).map_err(HttpError::from)
    };
    let label = matched.as_ref().map_or("none", |matched| matched.operation.name);
    if let Ok(Matched { operation, .. }) = &matched
        && head.headers.contains_key(COOKIE)
        && let Err(error) = Box::pin(roles::admit(operation, &mut head, context)).await
    {
        matched = Err(error);
    }
    let is_of_console = head.extensions.get::<roles::Visit>().is_some();
    let audited =
        matched.as_ref().ok().and_then(|matched| audit::Entry::of(matched, &head, context));
    let of_provisioning = matched.as_ref().is_ok_and(|matched| matched.operation.of_provisioning);
    let mut is_revoked = false;
    let outcome = match matched {
        Ok(matched) => {
            let revoked = wait_for_revocation(&matched, &head, context);
            tokio::select! {
                biased;
                outcome = act(&matched, &head, body.as_mut(), context) => {
                    if matched.operation.access != Access::Enrolled {
                        count_login(&outcome);
                    }
                    outcome
                }
                () = revoked => {
                    is_revoked = true;
                    Err(HubError::Unauthorized("the credentials were revoked".into()).into())
                }
            }
        }
        // The path names a device of the other hub, or the sender is a browser.
        Err(error @ (HttpError::OtherHub | HttpError::Hub(_) | HttpError::Role(_))) => Err(error),
        Err(error) => {
            device::reports::record_unknown_path(&head, &error, context);
            Err(error)
        }
    };
    // Free the headers first, so that clients without login cannot use much memory by sending bodies slowly.
    let waits = head.headers.contains_key(EXPECT);
    drop(head);
    // Do not read the remaining body if the client waits for `100-continue` or was too slow. GET requests can have one,
    // too.
    let is_gone = matches!(outcome, Err(HttpError::Body(BodyError::TooSlow | BodyError::Broken)));
    if !waits && !is_gone && !is_revoked {
        body::discard(body).await;
    }
    let mut reply = outcome.unwrap_or_else(|error| refuse(&error, of_provisioning));
    count_response(label, reply.status().as_u16());
    if let Some(entry) = audited {
        Box::pin(entry.log(&mut reply, &context.router)).await;
    }
    if is_of_console {
        ironhub_console::protect(reply.headers_mut());
    }
    reply
}

fn is_for_other_hub(headers: &HeaderMap, context: &HttpContext) -> bool {
    let ids = headers.get(HUB_ID_HEADER).zip(context.cluster.as_ref());
    ids.is_some_and(|(wanted, cluster)| *wanted != cluster.hub_id())
}

/// Counts the login of a request, because each one has its own credentials.
fn count_login(outcome: &Result<Reply, HttpError>) {
    match outcome {
        Err(HttpError::Hub(error)) if error.class() == ErrorClass::Unauthorized => {
            login_refused("https", error.label());
        }
        _ => login_accepted("https"),
    }
}

/// Returns when the credentials of the request are revoked.
fn wait_for_revocation<'a>(
    matched: &Matched,
    head: &'a Parts,
    context: &'a HttpContext,
) -> impl Future<Output = ()> + use<'a> {
    let policies = context.router.policies();
    let began = clock::now();
    let sender =
        device::sender(matched, || authorize::is_of_policy(&head.headers, &context.router, began));
    async move {
        match sender {
            Some(identity) => device::wait_for_revocation(&identity, head, context).await,
            None => {
                authorize::wait_for_revocation(&head.headers, &context.router, policies, began)
                    .await;
            }
        }
    }
}

async fn act(
    matched: &Matched,
    head: &Parts,
    body: RequestBody<'_>,
    context: &HttpContext,
) -> Result<Reply, HttpError> {
    let operation = matched.operation;
    context.router.wait_for_facts().await?;
    let sender = admit(matched, head, context).await?;
    if operation.at_leader && context.cluster.is_some() {
        return super::at_leader::forward(head, context).await;
    }
    let is_of_device = matches!(sender, Sender::Identity(_));
    let outcome = (operation.handler)(Call { matched, sender, head, body, context }).await;
    if is_of_device && let Err(error) = &outcome {
        device::reports::record_error(matched, head, error);
    }
    outcome
}

/// Creates an error response with a tracking id, which is also in the log.
pub(super) fn refuse(error: &HttpError, of_provisioning: bool) -> Reply {
    let tracking_id: u128 = rand::random();
    let hex = format_args!("{tracking_id:032x}");
    if let HttpError::Hub(HubError::Internal(_)) | HttpError::Method(HubError::Internal(_)) = error
    {
        error!(tracking_id = %hex, %error, "HTTP request failed");
    } else {
        debug!(tracking_id = %hex, %error, "HTTP request refused");
    }
    let reply = error.reply(tracking_id, SystemTime::now().into());
    if of_provisioning { provisioning::convert_error(reply, error, tracking_id) } else { reply }
}

/// Returns the intended method. The HTTP client of Java cannot send PATCH, so the SDK sends POST with a header.
fn method(head: &Parts) -> &Method {
    const OVERRIDE: &str = "x-http-method-override";
    let is_patch = head.headers.get(OVERRIDE).is_some_and(|name| {
        name.as_bytes().eq_ignore_ascii_case(Method::PATCH.as_str().as_bytes())
    });
    if is_patch && head.method == Method::POST { &Method::PATCH } else { &head.method }
}

/// Whether the client requests an upgrade to WebSocket. Other upgrades (`h2c`) may be ignored (RFC 9110 7.8).
pub fn wants_websocket(headers: &HeaderMap) -> bool {
    headers.get_all(UPGRADE).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').any(|protocol| protocol.trim().eq_ignore_ascii_case("websocket"))
    })
}
