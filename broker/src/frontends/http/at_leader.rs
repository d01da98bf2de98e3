//! Executes operations on the leader of the system partition, for the node that has received them.

use std::pin::pin;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, StatusCode};
use ironhub_api::requests::nodes::{Administer, HttpResponse};
use ironhub_domain::HubError;
use ironhub_domain::ids::PartitionId;

use super::HttpContext;
use super::access::admit;
use super::body::BodyError;
use super::errors::{HttpError, Reply};
use super::handle::refuse;
use super::operation::Call;
use super::route::route;

/// Passes an authorized request without its body to the leader, which may be this node.
pub(super) async fn forward(head: &Parts, context: &HttpContext) -> Result<Reply, HttpError> {
    let token = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes).unwrap_or_default();
    let request = Administer {
        method: head.method.to_string(),
        target: head.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
        token: Bytes::copy_from_slice(token),
    };
    let HttpResponse { status, headers, body } = context.router.call(request).await?;
    let mut reply = Reply::new(Full::new(body));
    *reply.status_mut() = StatusCode::from_u16(status as u16).map_err(internal_error)?;
    for (name, value) in headers {
        let name = HeaderName::try_from(name).map_err(internal_error)?;
        reply
            .headers_mut()
            .append(name, HeaderValue::from_maybe_shared(value).map_err(internal_error)?);
    }
    Ok(reply)
}

/// Executes a request that [`forward`] has sent. The node that has received it counts it, and writes the audit log.
pub(crate) async fn administer(request: Administer, context: &HttpContext) -> HttpResponse {
    let reply = execute(request, context).await.unwrap_or_else(|error| refuse(&error, false));
    let (head, body) = reply.into_parts();
    let headers = head.headers.iter();
    let headers =
        headers.map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())));
    let Ok(body) = body.collect().await;
    HttpResponse {
        status: head.status.as_u16().into(),
        headers: headers.collect(),
        body: body.to_bytes(),
    }
}

async fn execute(request: Administer, context: &HttpContext) -> Result<Reply, HttpError> {
    let router = context
        .router
        .as_system_leader()
        .ok_or(HubError::NoLeader { partition: PartitionId::System })?;
    let context = &HttpContext { router, ..context.clone() };
    let builder = Request::builder().method(&*request.method).uri(request.target);
    let request = builder.header(AUTHORIZATION, &request.token[..]).body(());
    let (head, ()) = request.map_err(internal_error)?.into_parts();
    let matched = &route(&head.method, head.uri.path())?;
    let sender = admit(matched, &head, context).await?;
    let body = pin!(Empty::new().map_err(|_| BodyError::Broken));
    (matched.operation.handler)(Call { matched, sender, head: &head, body, context }).await
}

fn internal_error(error: impl std::fmt::Display) -> HubError {
    HubError::Internal(error.to_string())
}
