//! The requests of devices that register themselves.

use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER};
use ironhub_domain::provisioning::MESSAGE_BYTES_MAX;
use ironhub_domain::provisioning::device_api::DeviceAction;
use ironhub_wire::provisioning::RegistrationPath;

use crate::frontends::http::authorize::read_credentials;
use crate::frontends::http::body;
use crate::frontends::http::device::reports;
use crate::frontends::http::errors::{HttpError, Reply};
use crate::frontends::http::operation::{Access, Call, Json, OBJECT, Operation};
use crate::frontends::http::service::request::json_text;
use crate::router::request::Credentials;

/// Their paths start with the ID scope, so they must follow all others in the routing table.
pub(crate) const OPERATIONS: &[Operation] = &[
    Operation::new("PUT", &["{}/registrations/{}/register"], "register", Access::Enrolled, |it| {
        Box::pin(register(it))
    })
    .doc("Register a device, and return its hub", &[(202, Json("Object"))])
    .body(Json("Object"))
    .errors(&[409])
    .of_provisioning(),
    Operation::new(
        "GET",
        &["{}/registrations/{}/operations/{}"],
        "poll_registration",
        Access::Enrolled,
        |it| {
            let action = DeviceAction::Poll { operation: it.name().to_owned() };
            Box::pin(answer(it, action))
        },
    )
    .doc("Get the result of a registration again", OBJECT)
    .of_provisioning(),
    Operation::new(
        "POST",
        &["{}/registrations/{}"],
        "look_up_registration",
        Access::Enrolled,
        |it| Box::pin(answer(it, DeviceAction::Lookup)),
    )
    .doc("Get the registration state of a device, with its own credentials", OBJECT)
    .of_provisioning(),
];

/// The SDKs for C# and IoT Edge accept only the status 202, although the result is final.
async fn register(mut call: Call<'_>) -> Result<Reply, HttpError> {
    let body = body::read(call.body.as_mut(), MESSAGE_BYTES_MAX).await?;
    let mut reply = answer(call, DeviceAction::Register { body }).await?;
    if reply.status().is_success() {
        *reply.status_mut() = StatusCode::ACCEPTED;
        reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
    }
    Ok(reply)
}

async fn answer(call: Call<'_>, action: DeviceAction) -> Result<Reply, HttpError> {
    let Call { matched, head, context, .. } = call;
    let id = matched.ids.get(1).map_or("", String::as_str);
    let path = RegistrationPath { id_scope: matched.id(), id };
    // Missing credentials get the same refusal as wrong ones.
    let credentials = read_credentials(head).unwrap_or_else(|_| Credentials {
        client: reports::client(head),
        ..Credentials::default()
    });
    let response = context.router.provision(path, credentials, action, &context.login).await;
    let mut reply = json_text(response.body);
    *reply.status_mut() =
        StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    if let Some(seconds) = response.retry_seconds {
        reply.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    Ok(reply)
}
