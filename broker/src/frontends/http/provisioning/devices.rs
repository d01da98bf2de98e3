//! The requests of devices that register themselves.

use bytes::Bytes;
use http::request::Parts;
use hyper::StatusCode;
use hyper::header::RETRY_AFTER;
use ironhub_domain::provisioning::MESSAGE_BYTES_MAX;
use ironhub_domain::provisioning::device_api::DeviceAction;
use ironhub_wire::provisioning::RegistrationPath;

use crate::frontends::http::authorize::read_credentials;
use crate::frontends::http::device::reports;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, Json, Matched, OBJECT, Operation};
use crate::frontends::http::service::request::json_text;
use crate::frontends::http::{HttpContext, body};
use crate::router::Admission;
use crate::router::request::Credentials;

/// Their paths start with the ID scope, so they must follow all others in the routing table.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new(
        "PUT",
        &["{}/registrations/{}/register"],
        "register",
        Access::Enrolled,
        |call| Box::pin(register(call)),
    )
    .doc("Register a device, and return the id of the operation", &[(202, Json("Object"))])
    .body(Json("Object"))
    .errors(&[409])
    .ends_with_client()
    .of_provisioning(),
    Operation::new(
        "GET",
        &["{}/registrations/{}/operations/{}"],
        "poll_registration",
        Access::Enrolled,
        |call| {
            let action = DeviceAction::Poll { operation: call.name().to_owned() };
            Box::pin(answer(call, action))
        },
    )
    .doc("Get the result of a registration", OBJECT)
    .ends_with_client()
    .of_provisioning(),
    Operation::new(
        "POST",
        &["{}/registrations/{}"],
        "look_up_registration",
        Access::Enrolled,
        |call| Box::pin(answer(call, DeviceAction::Lookup)),
    )
    .doc("Get the registration state of a device, with its own credentials", OBJECT)
    .ends_with_client()
    .of_provisioning(),
];

async fn register(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { matched, head, body, context, .. } = call;
    let admission = admit(matched, head, context).await;
    let body = if admission.is_granted() {
        body::read(body, MESSAGE_BYTES_MAX).await?
    } else {
        Bytes::new()
    };
    Ok(respond(admission, DeviceAction::Register { body }, context).await)
}

async fn answer(call: Call<'_>, action: DeviceAction) -> Result<Reply, HttpError> {
    let Call { matched, head, context, .. } = call;
    Ok(respond(admit(matched, head, context).await, action, context).await)
}

async fn admit(matched: &Matched, head: &Parts, context: &HttpContext) -> Admission {
    let id = matched.ids.get(1).map_or("", String::as_str);
    let path = RegistrationPath { id_scope: matched.id(), id };
    // Missing credentials get the same refusal as wrong ones.
    let credentials = read_credentials(head).unwrap_or_else(|_| Credentials {
        client: reports::client(head),
        ..Credentials::default()
    });
    context.router.admit(path, &credentials, &context.login).await
}

async fn respond(admission: Admission, action: DeviceAction, context: &HttpContext) -> Reply {
    let response = context.router.provision(admission, action).await;
    let mut reply = json_text(response.body);
    *reply.status_mut() =
        StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if let Some(seconds) = response.retry_seconds {
        reply.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    reply
}
