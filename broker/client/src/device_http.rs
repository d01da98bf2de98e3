//! HTTPS client of a device (device-protocols.md 4): sends telemetry, and polls for cloud-to-device messages. It uses one
//! connection and sends one request at a time.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue};
use hyper::http::response::Parts;
use hyper::{Method, Request, StatusCode};

use super::http::{HttpClient, UNLIMITED};
use super::percent::encode;
use super::rest::{
    API_VERSION, RESPONSE_TIMEOUT, header_text, parse_header, read_etag, read_refusal,
};
use super::tls::{Address, HttpsListener, Trust};
use super::{ClientError, DeviceConnectionString};

/// Maximum size of a response. Messages have up to 64 KiB.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Prefix of the headers with application properties.
const PROPERTY_PREFIX: &str = "iothub-app-";

/// HTTPS connection of a device.
#[derive(Debug)]
pub struct DeviceHttp {
    http: HttpClient<HttpsListener>,
    account: DeviceConnectionString,
}

/// A received cloud-to-device message. The hub has locked it for this device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedMessage {
    /// Lock token, which is needed to complete the message.
    pub lock: String,
    /// Message id.
    pub id: Option<String>,
    /// Application properties. HTTP converts their names to lower case.
    pub properties: Vec<(String, String)>,
    /// Message body.
    pub body: Bytes,
}

impl DeviceHttp {
    /// Makes no connection yet.
    pub fn new(account: &DeviceConnectionString, address: &Address, trust: &Trust) -> Self {
        let http = HttpClient::with_reuse(HttpsListener::new(address, trust), UNLIMITED);
        Self { http, account: account.clone() }
    }

    /// Sends a telemetry message. `system` contains pairs of header name and value, such as `iothub-messageid`.
    pub async fn send(
        &mut self,
        system: &[(&str, &str)],
        properties: &[(String, String)],
        body: Bytes,
    ) -> Result<(), ClientError> {
        let mut request = self.request(Method::POST, "events", "")?;
        let headers = request.headers_mut();
        for (name, value) in system {
            let (name, value) = parse_header(name, value)?;
            headers.append(name, value);
        }
        for (name, value) in properties {
            let (name, value) = property_header(name, value)?;
            headers.append(name, value);
        }
        *request.body_mut() = Full::new(body);
        self.exchange(request).await.map(drop)
    }

    /// Receives the first message of the queue, which is then locked for a minute. Returns `None` if the queue is empty.
    pub async fn receive(&mut self) -> Result<Option<LockedMessage>, ClientError> {
        let request = self.request(Method::GET, "devicebound", "")?;
        let (head, body) = self.exchange(request).await?;
        if head.status == StatusCode::NO_CONTENT {
            return Ok(None);
        }
        let lock = read_etag(&head.headers);
        if lock.is_empty() {
            return Err(self.http.connector().bad_reply("ETag of the message is missing"));
        }
        let properties = head
            .headers
            .iter()
            .filter_map(|(name, value)| {
                let name = name.as_str().strip_prefix(PROPERTY_PREFIX)?;
                Some((name.to_owned(), value.to_str().ok()?.to_owned()))
            })
            .collect();
        Ok(Some(LockedMessage {
            lock,
            id: header_text(&head.headers, "iothub-messageid"),
            properties,
            body,
        }))
    }

    /// Completes a message, which deletes it from the queue.
    pub async fn complete(&mut self, lock: &str) -> Result<(), ClientError> {
        let request = self.request(Method::DELETE, "devicebound", &format!("/{}", encode(lock)))?;
        self.exchange(request).await.map(drop)
    }

    fn request(
        &self,
        method: Method,
        kind: &str,
        rest: &str,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let device = encode(&self.account.device);
        Request::builder()
            .method(method)
            .uri(format!("/devices/{device}/messages/{kind}{rest}?api-version={API_VERSION}"))
            .header(HOST, &self.account.host)
            .header(AUTHORIZATION, self.account.token()?)
            .body(Full::default())
            .map_err(|error| ClientError::ConnectionString(error.to_string()))
    }

    async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<(Parts, Bytes), ClientError> {
        let reply = self.http.fetch(request, RESPONSE_BYTES_MAX, RESPONSE_TIMEOUT).await?;
        let (head, body) = reply.into_parts();
        if head.status.is_success() { Ok((head, body)) } else { Err(read_refusal(&head, &body)) }
    }
}

/// Returns the header for an application property. HTTP headers support only visible ASCII characters.
pub fn property_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), ClientError> {
    parse_header(&format!("{PROPERTY_PREFIX}{name}"), value)
}
