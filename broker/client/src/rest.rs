//! Client of the service API over HTTPS. Each request uses its own connection.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, HOST, HeaderName, HeaderValue, IF_MATCH};
use hyper::http::response::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::ClientError;
use super::connection_string::ServiceConnectionString;
use super::http::HttpClient;
use super::percent::encode;
use super::sas::{KeyForm, expiry_from_now, token};
use super::tls::{Address, HttpsListener, Trust};

/// API version of all requests. The hub accepts any version.
pub(super) const API_VERSION: &str = "2021-04-12";
/// Header with the id of the hub that a request is meant for. Other hubs refuse the request with status 421.
pub const HUB_ID_HEADER: &str = "ironhub-hub-id";
/// Time limit for a complete response.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a response: a full page of devices whose fields have the maximum length.
pub(super) const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A request to the service API.
pub(super) struct Call {
    /// HTTP method.
    pub method: Method,
    /// Path with encoded ids, and an optional query.
    pub path: String,
    /// Additional headers.
    pub headers: Vec<(String, String)>,
    /// Request body, can be empty.
    pub body: Bytes,
    /// Additional time for requests during which the hub waits for a device.
    pub wait_time: Duration,
}

impl Call {
    pub(super) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: Bytes::new(),
            wait_time: Duration::ZERO,
        }
    }

    pub(super) fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Adds a parameter to the query, if it has a value.
    pub(super) fn parameter(mut self, name: &str, value: Option<impl ToString>) -> Self {
        if let Some(value) = value {
            let separator = if self.path.contains('?') { '&' } else { '?' };
            self.path += &format!("{separator}{name}={}", encode(&value.to_string()));
        }
        self
    }

    /// Adds `If-Match` with this ETag, which can be `*`.
    pub(super) fn if_match(self, etag: Option<&str>) -> Self {
        match etag.map(|etag| etag.trim_matches('"')) {
            Some(etag) => self.header(IF_MATCH.as_str(), format!("\"{etag}\"")),
            None => self,
        }
    }

    pub(super) fn json(self, json: &Value) -> Self {
        let body = Bytes::from(json.to_string());
        Self { body, ..self.header(CONTENT_TYPE.as_str(), "application/json; charset=utf-8") }
    }
}

/// A response of the service API.
pub(super) struct ApiResponse {
    /// All headers.
    pub headers: HeaderMap,
    /// Response body; `Null` if it is empty.
    pub json: Value,
}

/// Sends requests to the service API with the permissions of a shared access policy.
#[derive(Clone, Debug)]
pub struct RestClient {
    /// Shared access policy and key.
    pub account: ServiceConnectionString,
    /// Address of the HTTPS listener.
    pub address: Address,
    /// Trusted certificate authorities.
    pub trust: Trust,
    /// Id of the hub, if it is known. Only the id tells a hub from a restored copy, which has the same name and keys.
    pub hub_id: Option<String>,
}

impl RestClient {
    /// Fails if another hub answers at this address. For protocols that do not send the id of the hub, which report all
    /// other problems themselves.
    pub async fn check_hub_id(&self) -> Result<(), ClientError> {
        if self.hub_id.is_none() {
            return Ok(());
        }
        match self.call(Call::new(Method::GET, "/statistics/service")).await {
            Err(error @ ClientError::OtherHub { .. }) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) async fn call(&self, call: Call) -> Result<ApiResponse, ClientError> {
        let waited = RESPONSE_TIMEOUT + call.wait_time;
        let http = HttpClient::new(self.listener());
        self.read(http.fetch(self.request(call)?, RESPONSE_BYTES_MAX, waited).await?)
    }

    pub(super) fn listener(&self) -> HttpsListener {
        HttpsListener::new(&self.address, &self.trust)
    }

    /// Sends a request whose reply has the type `T`.
    pub(super) async fn fetch<T: DeserializeOwned>(&self, call: Call) -> Result<T, ClientError> {
        serde_json::from_value(self.call(call).await?.json).map_err(|error| self.bad_reply(error))
    }

    pub(super) fn request(&self, call: Call) -> Result<Request<Full<Bytes>>, ClientError> {
        let ServiceConnectionString { host, policy, key, .. } = &self.account;
        let token = token(host, policy, key, KeyForm::Decoded, expiry_from_now())?;
        let call = call.parameter("api-version", Some(API_VERSION));
        let mut request = Request::builder()
            .method(call.method)
            .uri(call.path)
            .header(HOST, host)
            .header(AUTHORIZATION, token);
        if let Some(id) = &self.hub_id {
            request = request.header(HUB_ID_HEADER, id);
        }
        for (name, value) in call.headers {
            let (name, value) = parse_header(&name, &value)?;
            request = request.header(name, value);
        }
        request
            .body(Full::new(call.body))
            .map_err(|error| ClientError::ConnectionString(error.to_string()))
    }

    fn read(&self, reply: Response<Bytes>) -> Result<ApiResponse, ClientError> {
        let (head, text) = reply.into_parts();
        if head.status == StatusCode::MISDIRECTED_REQUEST && self.hub_id.is_some() {
            return Err(ClientError::OtherHub { address: self.address.connect_to.clone() });
        }
        if !head.status.is_success() {
            return Err(read_refusal(&head, &text));
        }
        let json = if text.is_empty() {
            Value::Null
        } else {
            serde_json::from_slice(&text).map_err(|error| self.bad_reply(error))?
        };
        Ok(ApiResponse { headers: head.headers, json })
    }

    pub(super) fn bad_reply(&self, reason: impl ToString) -> ClientError {
        ClientError::bad_reply(&self.address.connect_to, reason)
    }
}

pub(super) fn device_path(id: &str) -> String {
    format!("/devices/{}", encode(id))
}

/// Creates the error for a response.
pub(super) fn read_refusal(head: &Parts, body: &[u8]) -> ClientError {
    let name = header_text(&head.headers, "iothub-errorcode").unwrap_or_default();
    refusal(head.status.as_u16(), &name, body)
}

/// The message is the text after the error code in `Message`.
fn refusal(status: u16, name: &str, body: &[u8]) -> ClientError {
    let json: Option<Value> = serde_json::from_slice(body).ok();
    // The operations of provisioning write the name in lower case.
    let message =
        json.as_ref().and_then(|json| json["Message"].as_str().or(json["message"].as_str()));
    let message = match message {
        Some(message) => {
            let named = message.split_once(';').filter(|(code, _)| code.starts_with("ErrorCode:"));
            plain_text(named.map_or(message, |(_, text)| text))
        }
        None => "the hub returned an error without a message".to_owned(),
    };
    ClientError::Refused { status, name: name.to_owned(), message }
}

/// Errors of direct methods contain a JSON object (service-protocols.md 2.8), all others plain text.
fn plain_text(text: &str) -> String {
    let json: Option<Value> = serde_json::from_str(text).ok();
    json.as_ref().and_then(|json| json["message"].as_str()).unwrap_or(text).to_owned()
}

pub(super) fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(headers.get(name)?.to_str().ok()?.to_owned())
}

/// Returns the ETag without quotes; empty if it is missing.
pub(super) fn read_etag(headers: &HeaderMap) -> String {
    header_text(headers, ETAG.as_str()).unwrap_or_default().trim_matches('"').to_owned()
}

pub(super) fn parse_header(
    name: &str,
    value: &str,
) -> Result<(HeaderName, HeaderValue), ClientError> {
    let part = match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
        (Ok(name), Ok(value)) if value.to_str().is_ok() => return Ok((name, value)),
        (Ok(_), _) => "value",
        (Err(_), _) => "name",
    };
    Err(ClientError::Header { name: name.to_owned(), part })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_contain_the_message_of_the_hub() {
        let body = br#"{"Message":"ErrorCode:DeviceNotFound;device \"d1\" not found"}"#;
        let error = refusal(404, "DeviceNotFound", body);
        assert!(error.is_device_not_found());
        assert_eq!(error.to_string(), "device \"d1\" not found (DeviceNotFound, HTTP 404)");
        assert!(!refusal(404, "", b"<html>").is_device_not_found());
        let body = br#"{"Message":"ErrorCode:DeviceNotOnline;{\"message\":\"Timed out.\"}"}"#;
        let error = refusal(404, "DeviceNotOnline", body);
        assert_eq!(error.to_string(), "Timed out. (DeviceNotOnline, HTTP 404)");
        let error =
            refusal(429, "ThrottlingException", br#"{"Message":"{\"message\":\"Busy; wait.\"}"}"#);
        assert_eq!(error.to_string(), "Busy; wait. (ThrottlingException, HTTP 429)");
    }

    #[test]
    fn ids_are_encoded_into_paths() {
        assert_eq!(device_path("a/b#c"), "/devices/a%2Fb%23c");
    }
}
