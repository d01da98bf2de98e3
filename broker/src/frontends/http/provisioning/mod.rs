//! The HTTPS endpoints of provisioning, with the paths of Azure's Device Provisioning Service (docs/features/provisioning.md).

pub(super) mod devices;
pub(super) mod enrollments;
pub(super) mod hub;
mod pages;
pub(super) mod registrations;

use http_body_util::Full;
use hyper::header::{HeaderName, HeaderValue};
use ironhub_domain::provisioning::device_api::error_json;

use super::errors::{ERROR_CODE, HttpError, Reply};
use crate::clock;

/// Gives an error response of the hub the body that the SDKs of provisioning parse.
pub(super) fn convert_error(mut reply: Reply, error: &HttpError, tracking_id: u128) -> Reply {
    let message = match error {
        HttpError::Hub(error) => error.client_message(),
        other => other.to_string(),
    };
    let code = error.error_info().code;
    let body = error_json(code, &message, &format!("{tracking_id:032x}"), clock::now());
    *reply.body_mut() = Full::new(body.to_string().into());
    let name = reply.headers().get(ERROR_CODE).cloned().unwrap_or(HeaderValue::from(code));
    reply.headers_mut().insert(HeaderName::from_static("x-ms-error-code"), name);
    reply
}
