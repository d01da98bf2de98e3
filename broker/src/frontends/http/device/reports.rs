//! Writes refused requests of devices to the device log. The leader writes those with wrong credentials.

use http::request::Parts;
use ironhub_domain::ids::IdentityId;

use crate::clock;
use crate::device_log::{self, Cause, Client, Event, Protocol, Report};
use crate::frontends::http::HttpContext;
use crate::frontends::http::authorize::is_of_service;
use crate::frontends::http::body::BodyError;
use crate::frontends::http::errors::HttpError;
use crate::frontends::http::operation::Matched;

/// The sender of a request.
pub(crate) fn client(head: &Parts) -> Option<Client> {
    head.extensions.get().map(|address| Client { address: *address, protocol: Protocol::Https })
}

/// Records a login that was refused without the leader.
pub(crate) fn record_login(
    identity: &IdentityId,
    cause: Cause,
    detail: &str,
    head: &Parts,
    context: &HttpContext,
) {
    let report = Report::new(Event::ConnectionRefused, cause, detail);
    context.router.record_claim(report.with_identity(identity.clone()).with_client(client(head)));
}

/// Records the error of a request whose sender has logged in as a device or module.
pub(crate) fn record_error(matched: &Matched, head: &Parts, error: &HttpError) {
    let is_telemetry = matched.pattern.ends_with("/events");
    let event = if is_telemetry { Event::MessageRefused } else { Event::RequestRefused };
    let report = describe(event, head, error);
    device_log::record(report.with_identity(matched.identity().ok()));
}

/// Records a request without an operation, if its path names a device and its sender is no service.
pub(crate) fn record_unknown_path(head: &Parts, error: &HttpError, context: &HttpContext) {
    if let Some(identity) = device_log::find_identity(head.uri.path())
        && !is_of_service(&head.headers, &context.router, clock::now())
    {
        let report = describe(Event::RequestRefused, head, error);
        context.router.record_claim(report.with_identity(identity));
    }
}

fn describe(event: Event, head: &Parts, error: &HttpError) -> Report {
    let cause = match error {
        HttpError::Hub(error) | HttpError::Method(error) => {
            return device_log::report_error(event, error).with_client(client(head));
        }
        HttpError::Route(_) | HttpError::NotSupported(_) => Cause::UnknownAddress,
        HttpError::Body(BodyError::TooLarge { .. }) => Cause::TooLarge,
        HttpError::Injected(_) => Cause::FaultInjected,
        HttpError::RateLimit => Cause::Throttled,
        HttpError::Body(BodyError::TooSlow | BodyError::Broken)
        | HttpError::NotFound(..)
        | HttpError::Json(_)
        | HttpError::OtherHub
        | HttpError::Role(_) => Cause::InvalidRequest,
    };
    Report::new(event, cause, &error.to_string()).with_client(client(head))
}
