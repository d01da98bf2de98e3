//! HTTPS client of a device (device-protocols.md 4): sends telemetry, and polls for cloud-to-device messages. It uses one
//! connection and sends one request at a time.

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{AUTHORIZATION, ETAG, HOST, HeaderName, HeaderValue};
use hyper::http::response::Parts;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use super::percent::encode;
use super::rest::{API_VERSION, RESPONSE_TIMEOUT, header_text, refusal};
use super::tls::{self, Address, Trust};
use super::{ClientError, DeviceConnectionString};

/// Maximum size of a response. Messages have up to 64 KiB.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;
/// Prefix of the headers with application properties.
const PROPERTY_PREFIX: &str = "iothub-app-";

/// HTTPS connection of a device.
#[derive(Debug)]
pub struct DeviceHttp {
    sender: SendRequest<Full<Bytes>>,
    account: DeviceConnectionString,
    address: String,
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
    /// Connects to the hub. The key is checked by the first request.
    pub async fn connect(
        account: &DeviceConnectionString,
        address: &Address,
        trust: &Trust,
    ) -> Result<Self, ClientError> {
        let stream = tls::connect(address, trust, &[b"http/1.1"]).await?;
        let address = address.connect_to.clone();
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) =
            handshake.map_err(|error| ClientError::bad_reply(&address, error))?;
        // This task processes the connection. Its errors are returned by the sender.
        tokio::spawn(connection);
        Ok(Self { sender, account: account.clone(), address })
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
            let (name, value) = header(name, value)?;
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
        let lock = header_text(&head.headers, ETAG.as_str())
            .unwrap_or_default()
            .trim_matches('"')
            .to_owned();
        if lock.is_empty() {
            return Err(self.bad_reply("ETag of the message is missing"));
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
        let timed_out = ClientError::timeout(&self.address, RESPONSE_TIMEOUT);
        let exchange = async {
            let reply = self.sender.send_request(request).await;
            let (head, body) = reply.map_err(|error| self.bad_reply(error))?.into_parts();
            let body = self.read(body).await?;
            if head.status.is_success() {
                return Ok((head, body));
            }
            let name = head.headers.get("iothub-errorcode").and_then(|value| value.to_str().ok());
            Err(refusal(head.status.as_u16(), name.unwrap_or_default(), &body))
        };
        timeout(RESPONSE_TIMEOUT, exchange).await.unwrap_or(Err(timed_out))
    }

    async fn read(&self, mut body: Incoming) -> Result<Bytes, ClientError> {
        let mut read = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| self.bad_reply(error))?;
            let Ok(data) = frame.into_data() else { continue };
            if read.len() + data.len() > RESPONSE_BYTES_MAX {
                return Err(
                    self.bad_reply(format!("response longer than {RESPONSE_BYTES_MAX} bytes"))
                );
            }
            read.extend_from_slice(&data);
        }
        Ok(read.freeze())
    }

    fn bad_reply(&self, reason: impl ToString) -> ClientError {
        ClientError::bad_reply(&self.address, reason)
    }
}

/// Returns the header for an application property. HTTP headers support only visible ASCII characters.
pub fn property_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), ClientError> {
    header(&format!("{PROPERTY_PREFIX}{name}"), value)
}

fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), ClientError> {
    let part = match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
        (Ok(name), Ok(value)) if value.to_str().is_ok() => return Ok((name, value)),
        (Ok(_), _) => "value",
        (Err(_), _) => "name",
    };
    Err(ClientError::Header { name: name.to_owned(), part })
}
