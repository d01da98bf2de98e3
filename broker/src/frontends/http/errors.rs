//! Maps errors to HTTP responses: status, error code, and the body that SDKs parse (service-protocols.md 2.2).
//!
//! ```json
//! {"Message":"ErrorCode:{name};{text}","ExceptionMessage":"Tracking
//! ID:{id}-G:0-TimeStamp:{time}","errorCode":{number}}
//! ```
//! The Node SDK parses `Message`, C# requires the same code in the header `iothub-errorcode`, and Java reads the number
//! from `errorCode`. Body and header are therefore both created from one [`ErrorInfo`].

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use ironhub_domain::HubError;
use ironhub_domain::fault_injection::Refusal;
use serde_json::json;
use time::OffsetDateTime;
use time::macros::format_description;

use super::body::BodyError;

/// A complete response.
pub type Reply = Response<Full<Bytes>>;

/// Content type of all JSON responses.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");
/// Header with the name of the error code.
pub const ERROR_CODE: HeaderName = HeaderName::from_static("iothub-errorcode");
/// Seconds after which clients should retry a request that the hub cannot process now.
const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// The reason for which no operation was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error("path {0:?} not found")]
    UnknownPath(String),
    /// The path does not support this method.
    #[error("method {method} is not allowed, only {}", .allowed.join(", "))]
    MethodNotAllowed {
        method: String,
        /// The supported methods, for the `Allow` header.
        allowed: Vec<&'static str>,
    },
    /// An id is not valid percent-encoded UTF-8.
    #[error("invalid percent-encoding in the path: {0:?}")]
    BrokenEncoding(String),
}

impl RouteError {
    /// Creates the error for an unknown path, with a shortened copy of the path.
    pub fn unknown(path: &str) -> Self {
        Self::UnknownPath(echo(path))
    }
}

/// Maximum length of a path in an error text, in characters.
const ECHO_CHARS_MAX: usize = 200;

pub(super) fn echo(text: &str) -> String {
    text.chars().take(ECHO_CHARS_MAX).collect()
}

/// Status and error code of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorInfo {
    pub status: StatusCode,
    /// Six digits, which begin with the status.
    pub code: u32,
    /// Name of the code, as SDKs expect it.
    pub name: &'static str,
}

const fn info(status: StatusCode, code: u32, name: &'static str) -> ErrorInfo {
    ErrorInfo { status, code, name }
}

/// Returns the status and code of a hub error.
pub fn error_info(error: &HubError) -> ErrorInfo {
    let code = error.code();
    let status = StatusCode::from_u16(code.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    info(status, code.number, code.name)
}

const ARGUMENT_INVALID: ErrorInfo = info(StatusCode::BAD_REQUEST, 400004, "ArgumentInvalid");
const TOO_LARGE: ErrorInfo = info(StatusCode::PAYLOAD_TOO_LARGE, 413001, "MessageTooLarge");
const NOT_FOUND: ErrorInfo = info(StatusCode::NOT_FOUND, 404000, "GenericNotFound");
const NOT_SUPPORTED: ErrorInfo = info(StatusCode::NOT_IMPLEMENTED, 501000, "GenericNotImplemented");

fn route_error_info(error: &RouteError) -> ErrorInfo {
    match error {
        RouteError::UnknownPath(_) => NOT_FOUND,
        RouteError::MethodNotAllowed { .. } => {
            info(StatusCode::METHOD_NOT_ALLOWED, 405000, "GenericMethodNotAllowed")
        }
        RouteError::BrokenEncoding(_) => ARGUMENT_INVALID,
    }
}

fn injected_error_info(refusal: Refusal) -> ErrorInfo {
    match refusal {
        Refusal::Throttled => info(StatusCode::TOO_MANY_REQUESTS, 429001, "ThrottlingException"),
        Refusal::QuotaExceeded => info(StatusCode::FORBIDDEN, 403002, "IotHubQuotaExceeded"),
        Refusal::Unauthorized => info(StatusCode::UNAUTHORIZED, 401003, "IotHubUnauthorized"),
    }
}

fn body_error_info(error: &BodyError) -> ErrorInfo {
    match error {
        BodyError::TooLarge { .. } => TOO_LARGE,
        BodyError::TooSlow => info(StatusCode::REQUEST_TIMEOUT, 408000, "GenericTimeout"),
        BodyError::Broken => info(StatusCode::BAD_REQUEST, 400006, "IotHubFormatError"),
    }
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("{0}")]
    Hub(#[from] HubError),
    /// A direct method did not reach the device, or the device did not respond.
    #[error("{0}")]
    Method(HubError),
    /// Unknown path or method.
    #[error("{0}")]
    Route(#[from] RouteError),
    /// A part of the hub's settings that does not exist, such as an endpoint, and its name.
    #[error("{0} {1:?} not found")]
    NotFound(&'static str, String),
    /// The body could not be read.
    #[error("{0}")]
    Body(#[from] BodyError),
    /// The body is not valid JSON, or not the expected one.
    #[error("{0}")]
    Json(String),
    /// Telemetry was throttled in a hub with a rate limit for devices.
    #[error(
        "the device has exceeded its rate limit, or the hub is busy; send less, and retry later"
    )]
    RateLimit,
    /// Fault injection requested by the device (`docs/features/fault-injection.md`).
    #[error("refused by fault injection")]
    Injected(Refusal),
    /// The request names the id of another hub, such as a restored copy of this one.
    #[error("the request is meant for a hub with another id")]
    OtherHub,
    /// The role of a session of the console does not permit the request. The session stays valid.
    #[error("{0}")]
    Role(String),
    /// A request that this version does not support.
    #[error("not supported yet: {0}")]
    NotSupported(&'static str),
}

impl HttpError {
    /// Creates the error for a part of the hub's settings that does not exist, with a shortened copy of its name.
    pub fn not_found(kind: &'static str, name: &str) -> Self {
        Self::NotFound(kind, echo(name))
    }

    pub fn error_info(&self) -> ErrorInfo {
        match self {
            Self::Hub(error) | Self::Method(error) => error_info(error),
            Self::Route(error) => route_error_info(error),
            Self::NotFound(..) => NOT_FOUND,
            Self::Body(error) => body_error_info(error),
            Self::Json(_) => ARGUMENT_INVALID,
            Self::Injected(refusal) => injected_error_info(*refusal),
            Self::RateLimit => error_info(&HubError::Busy),
            Self::OtherHub => info(StatusCode::MISDIRECTED_REQUEST, 421000, "OtherHub"),
            Self::Role(_) => info(StatusCode::FORBIDDEN, 403000, "GenericForbidden"),
            Self::NotSupported(_) => NOT_SUPPORTED,
        }
    }

    /// Creates the response. `tracking_id` identifies the request in the log, and `now` is the current time.
    pub fn reply(&self, tracking_id: u128, now: OffsetDateTime) -> Reply {
        let error_info = self.error_info();
        let (message, exception) = self.texts(error_info, tracking_id, now);
        let body = json!({
            "Message": message,
            "ExceptionMessage": exception,
            "errorCode": error_info.code,
        });
        let mut reply = Reply::new(Full::new(body.to_string().into()));
        *reply.status_mut() = error_info.status;
        let headers = reply.headers_mut();
        headers.insert(CONTENT_TYPE, JSON);
        headers.insert(ERROR_CODE, HeaderValue::from_static(error_info.name));
        let retry_helps = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::TOO_MANY_REQUESTS]
            .contains(&error_info.status);
        if retry_helps {
            headers.insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
        }
        if let Self::Route(RouteError::MethodNotAllowed { allowed, .. }) = self
            && let Ok(value) = HeaderValue::from_str(&allowed.join(", "))
        {
            headers.insert(ALLOW, value);
        }
        reply
    }
}

impl HttpError {
    /// Returns `Message`, which SDKs parse, and `ExceptionMessage`. For errors of direct methods, `Message` is a string
    /// with JSON, and there is no exception: the Java SDK would append it to the JSON before it parses the code
    /// (service-protocols.md 2.2).
    fn texts(
        &self,
        error_info: ErrorInfo,
        tracking_id: u128,
        now: OffsetDateTime,
    ) -> (String, String) {
        let Self::Method(error) = self else {
            let stamp = now
                .format(format_description!("[month]/[day]/[year] [hour]:[minute]:[second]"))
                .unwrap_or_default();
            return (
                format!("ErrorCode:{};{self}", error_info.name),
                format!("Tracking ID:{tracking_id:032x}-G:0-TimeStamp:{stamp}"),
            );
        };
        let stamp = now
            .format(format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z"))
            .unwrap_or_default();
        let mut message = json!({
            "errorCode": error_info.code,
            "trackingId": format!("{tracking_id:032x}-G:0-TimeStamp:{stamp}"),
            "message": self.to_string(),
            "timestampUtc": stamp,
        });
        let waited = match error {
            HubError::NotOnline { waited_seconds } | HubError::MethodTimeout { waited_seconds } => {
                Some(*waited_seconds)
            }
            HubError::DeviceDisconnected => Some(0),
            // C# reads the code only if all members are strings or numbers.
            _ => None,
        };
        if let Some(waited) = waited {
            let hours = waited / 3600;
            let minutes = waited / 60 % 60;
            let seconds = waited % 60;
            message["info"] = json!({"timeout": format!("{hours:02}:{minutes:02}:{seconds:02}")});
        }
        (message.to_string(), String::new())
    }
}

#[cfg(test)]
mod tests {

    use ironhub_domain::ids::PartitionId;

    use super::*;

    #[test]
    fn codes_begin_with_the_status_and_sdks_can_parse_the_body() {
        let device = || "d1".to_string();
        let cases: Vec<(HttpError, u32, &str)> = vec![
            (HubError::DeviceNotFound(device()).into(), 404001, "DeviceNotFound"),
            (HubError::DeviceAlreadyExists(device()).into(), 409001, "DeviceAlreadyExists"),
            (HubError::DeviceDisabled(device()).into(), 401002, "IotHubUnauthorizedAccess"),
            (
                HubError::PreconditionFailed { current: device() }.into(),
                412001,
                "PreconditionFailed",
            ),
            (HubError::Unauthorized(device()).into(), 401003, "IotHubUnauthorized"),
            (HubError::Forbidden(device()).into(), 401002, "IotHubUnauthorizedAccess"),
            (HubError::InvalidArgument(device()).into(), 400004, "ArgumentInvalid"),
            (HubError::MessageTooLarge { size: 2, max: 1 }.into(), 413001, "MessageTooLarge"),
            (HubError::Busy.into(), 429001, "ThrottlingException"),
            (
                HubError::NoLeader { partition: PartitionId::Device(1) }.into(),
                503001,
                "ServiceUnavailable",
            ),
            (HubError::StorageFull.into(), 503001, "ServiceUnavailable"),
            (HubError::OutcomeUnknown.into(), 500008, "GenericTimeout"),
            (HubError::Internal(device()).into(), 500001, "ServerError"),
            (BodyError::TooSlow.into(), 408000, "GenericTimeout"),
            (BodyError::Broken.into(), 400006, "IotHubFormatError"),
            (HttpError::Injected(Refusal::Throttled), 429001, "ThrottlingException"),
            (HttpError::Injected(Refusal::QuotaExceeded), 403002, "IotHubQuotaExceeded"),
            (HttpError::Injected(Refusal::Unauthorized), 401003, "IotHubUnauthorized"),
            (HttpError::NotSupported("twins"), 501000, "GenericNotImplemented"),
        ];
        for (error, code, name) in cases {
            let error_info = error.error_info();
            assert_eq!((error_info.code, error_info.name), (code, name), "{error}");
            assert_eq!(error_info.code / 1000, u32::from(error_info.status.as_u16()), "{error}");
            let reply = error.reply(7, OffsetDateTime::UNIX_EPOCH);
            assert_eq!(reply.headers()["iothub-errorcode"], name);
            assert_eq!(reply.status(), error_info.status);
        }
    }

    #[test]
    fn errors_of_direct_methods_have_json_in_the_message() {
        let texts =
            |error: HttpError| error.texts(error.error_info(), 7, OffsetDateTime::UNIX_EPOCH);
        let unknown = || HubError::DeviceNotFound("d1".into());
        for (error, code, timeout) in [
            (HubError::NotOnline { waited_seconds: 3661 }, 404103, Some("01:01:01")),
            (unknown(), 404001, None),
            (HubError::ModuleNotFound("d1/m".into()), 404010, None),
        ] {
            let (message, exception) = texts(HttpError::Method(error));
            let message: serde_json::Value = serde_json::from_str(&message).unwrap();
            assert_eq!((&message["errorCode"], exception.as_str()), (&json!(code), ""));
            let info = timeout.map(|timeout| json!({"timeout": timeout}));
            assert_eq!(message.get("info"), info.as_ref());
        }
        let (message, exception) = texts(unknown().into());
        assert!(message.starts_with("ErrorCode:DeviceNotFound;"), "{message}");
        assert!(exception.starts_with("Tracking ID:"), "{exception}");
    }
}
