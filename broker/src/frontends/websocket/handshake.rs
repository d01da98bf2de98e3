//! The opening handshake (RFC 6455 4.2).

use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Version};
use http_body_util::Full;
use ironhub_domain::HubError;
use ring::digest;

use crate::device_log::{self, Cause, Client, Protocol};
use crate::frontends::http::Reply;
use crate::frontends::http::errors::{HttpError, RouteError};

/// Paths of the WebSocket endpoints of IoT Hub and Event Hubs. Some clients use the second one for the hub as well.
const ENDPOINTS: [&str; 2] = ["/$iothub/websocket", "/$servicebus/websocket"];

/// Further paths at which the provisioning clients of C# and Java ask for an upgrade.
const PROVISIONING_PATHS: [&str; 2] = ["/", "/mqtt"];

/// GUID that the server appends to the key of the client (RFC 6455 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Size of the client's key in bytes.
const KEY_BYTES: usize = 16;

/// Protocol of the data in the frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subprotocol {
    /// MQTT 3.1.1, `mqtt`. MQTT 3.1 has another name, `mqttv3.1`, and is not supported.
    Mqtt,
    /// AMQP 1.0: the registered name `amqp`, or the older `AMQPWSB10`.
    Amqp,
}

impl Subprotocol {
    fn parse(name: &str) -> Option<Self> {
        [(Self::Mqtt, "mqtt"), (Self::Amqp, "amqp"), (Self::Amqp, "AMQPWSB10")]
            .into_iter()
            .find_map(|(subprotocol, known)| {
                known.eq_ignore_ascii_case(name).then_some(subprotocol)
            })
    }

    /// Label for metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Mqtt => "websocket_mqtt",
            Self::Amqp => "websocket_amqp",
        }
    }
}

/// The reason for which a handshake is refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Route(#[from] RouteError),
    #[error("{0}")]
    Malformed(&'static str),
    #[error("this endpoint accepts only WebSocket connections of version 13")]
    UpgradeRequired,
}

/// Whether this is the path of a WebSocket endpoint. Ignores the query, letter case, a trailing slash, and an encoded
/// `$` (device-protocols.md 2.13, service-protocols.md 2.1).
pub fn is_endpoint(path: &str) -> bool {
    let path = path.strip_suffix('/').unwrap_or(path).replace("%24", "$");
    ENDPOINTS.iter().any(|endpoint| endpoint.eq_ignore_ascii_case(&path))
}

/// Returns the response with status 101 and the subprotocol, or a refusal. The hub supports no extensions, and ignores
/// `Host` and `Origin`, because clients send their credentials later.
///
/// Each broker has another usual path, so a hub with free topics accepts MQTT at all paths that do not start with `/$`.
pub fn answer<B>(request: &Request<B>, has_free_topics: bool) -> (Reply, Option<Subprotocol>) {
    match negotiate(request, has_free_topics) {
        Ok((reply, subprotocol)) => (reply, Some(subprotocol)),
        Err(refusal) => {
            tracing::debug!(reason = %refusal, "WebSocket handshake refused");
            if let Some(address) = request.extensions().get().copied() {
                let is_path = !is_endpoint(request.uri().path());
                let cause = if is_path { Cause::UnknownAddress } else { Cause::ProtocolError };
                let client = Client { address, protocol: Protocol::Https };
                device_log::record_unidentified(client, cause, &format!("WebSocket: {refusal}"));
            }
            (refuse(&refusal), None)
        }
    }
}

fn negotiate<B>(
    request: &Request<B>,
    has_free_topics: bool,
) -> Result<(Reply, Subprotocol), Refusal> {
    let headers = request.headers();
    let path = request.uri().path();
    let is_free = has_free_topics
        && !path.starts_with("/$")
        && lists(headers, SEC_WEBSOCKET_PROTOCOL).find_map(Subprotocol::parse)
            == Some(Subprotocol::Mqtt);
    if !is_endpoint(path) && !PROVISIONING_PATHS.contains(&path) && !is_free {
        return Err(RouteError::unknown(path).into());
    }
    if request.method() != Method::GET {
        return Err(RouteError::MethodNotAllowed {
            method: request.method().to_string(),
            allowed: vec!["GET"],
        }
        .into());
    }
    if !lists(headers, UPGRADE).any(|name| name.eq_ignore_ascii_case("websocket")) {
        return Err(Refusal::UpgradeRequired);
    }
    if request.version() != Version::HTTP_11 {
        return Err(Refusal::Malformed("WebSocket connections must use HTTP/1.1"));
    }
    if !lists(headers, CONNECTION).any(|option| option.eq_ignore_ascii_case("upgrade")) {
        return Err(Refusal::Malformed("the Connection header must contain Upgrade"));
    }
    if headers.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return Err(Refusal::UpgradeRequired);
    }
    let accept = accept(headers)
        .ok_or(Refusal::Malformed("Sec-WebSocket-Key must be 16 bytes in base64"))?;
    let (subprotocol, spelled) = lists(headers, SEC_WEBSOCKET_PROTOCOL)
        .find_map(|name| Some((Subprotocol::parse(name)?, HeaderValue::from_str(name).ok()?)))
        .ok_or(Refusal::Malformed("Sec-WebSocket-Protocol must contain mqtt, amqp or AMQPWSB10"))?;
    let mut reply = Reply::new(Full::default());
    *reply.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = reply.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    // Some clients compare it with the text that they sent.
    headers.insert(SEC_WEBSOCKET_PROTOCOL, spelled);
    Ok((reply, subprotocol))
}

/// Returns the elements of a comma-separated header.
fn lists(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// Computes `Sec-WebSocket-Accept` (RFC 6455 4.2.2). SHA-1 is sufficient, because this is not a security feature.
fn accept(headers: &HeaderMap) -> Option<HeaderValue> {
    let key = headers.get(SEC_WEBSOCKET_KEY)?.as_bytes();
    if BASE64_STANDARD.decode(key).ok()?.len() != KEY_BYTES {
        return None;
    }
    let mut hash = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(key);
    hash.update(KEY_SUFFIX);
    HeaderValue::from_str(&BASE64_STANDARD.encode(hash.finish())).ok()
}

fn refuse(refusal: &Refusal) -> Reply {
    let error = match refusal {
        Refusal::Route(error) => HttpError::Route(error.clone()),
        Refusal::Malformed(why) => HttpError::Hub(HubError::InvalidArgument((*why).into())),
        Refusal::UpgradeRequired => return upgrade_required(refusal.to_string()),
    };
    error.reply(rand::random(), SystemTime::now().into())
}

/// Adds the supported versions (RFC 9110 15.5.22, RFC 6455 4.4).
fn upgrade_required(text: String) -> Reply {
    let mut reply = Reply::new(Full::new(text.into()));
    *reply.status_mut() = StatusCode::UPGRADE_REQUIRED;
    let headers = reply.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    reply
}
