//! The HTTP client with which `object_store` accesses external storage accounts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use hyper::header::{HeaderValue, USER_AGENT};
use ironhub_client::http;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::progress::Progress;
use super::{Networks, Outbound, OutboundError, USER_AGENT_VALUE};

/// Longest body of a response, in bytes. The hub requests at most 4 MiB at a time, so a longer body is an error.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// Longest error code that is read from a response, in bytes.
const CODE_BYTES_MAX: usize = 100;
/// The header in which Azure Blob Storage names an error.
const ERROR_CODE: &str = "x-ms-error-code";
/// A firewall may have forgotten a connection that was idle for longer.
const IDLE_TIME: Duration = Duration::from_secs(90);

/// Failed requests that are retried although no server has ever answered. The address is probably wrong then.
const FIRST_RETRIES_MAX: u32 = 5;
const HAS_ANSWERED: u32 = u32::MAX;

/// An HTTP client that follows the rules of outbound requests.
#[derive(Clone, Debug)]
pub struct ObjectClient {
    client: Arc<http::HttpClient<Outbound>>,
    stall: Duration,
    /// The number of failed requests, or [`HAS_ANSWERED`].
    failures: Arc<AtomicU32>,
}

impl ObjectClient {
    /// `connect` is the time limit for connecting. A request may take any time, but fails after a period of `stall` without
    /// progress.
    pub fn new(outbound: &Outbound, connect: Duration, stall: Duration) -> Self {
        let outbound = Outbound { connect_time: Some(connect), ..outbound.clone() };
        Self {
            client: Arc::new(http::HttpClient::with_reuse(outbound, IDLE_TIME)),
            stall,
            failures: Arc::default(),
        }
    }
}

impl HttpConnector for ObjectClient {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for ObjectClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let progress = Progress::default();
        let result = tokio::select! {
            biased;
            response = self.exchange(request, &progress) => response.map_err(classify),
            stall = progress.wait_for_stall(self.stall) => Err(HttpError::new(HttpErrorKind::Timeout, stall)),
        };
        let Err(error) = result else {
            self.failures.store(HAS_ANSWERED, Ordering::Relaxed);
            return result;
        };
        let count = |failures| (failures < FIRST_RETRIES_MAX).then(|| failures + 1);
        match self.failures.fetch_update(Ordering::Relaxed, Ordering::Relaxed, count) {
            Err(FIRST_RETRIES_MAX) => Err(HttpError::new(HttpErrorKind::Unknown, error)),
            Ok(_) | Err(_) => Err(error),
        }
    }
}

impl ObjectClient {
    /// Sends a request, and reads the whole response.
    async fn exchange(
        &self,
        request: HttpRequest,
        progress: &Progress,
    ) -> Result<HttpResponse, OutboundError> {
        let mut request = request.map(|body| progress.count(body));
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(USER_AGENT_VALUE));
        let (head, body) = self.client.send(request, http::UNLIMITED).await?.into_parts();
        let is_trusted = self.client.connector().networks == Networks::Any;
        if !is_trusted && !head.status.is_success() {
            // The body is not used: it would become part of an error text that services can read, and it may come from
            // any server.
            let code = head.headers.get(ERROR_CODE).and_then(|code| code.to_str().ok());
            let code: String = code.unwrap_or_default().chars().take(CODE_BYTES_MAX).collect();
            return Ok(HttpResponse::from_parts(head, code.into()));
        }
        let body = body.read_with_progress(ANSWER_BYTES_MAX, |bytes| progress.add(bytes)).await?;
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// Chooses the kind of an error, by which `object_store` decides on a retry. All requests of the hub can be repeated.
fn classify(error: OutboundError) -> HttpError {
    let kind = match error {
        OutboundError::Url
        | OutboundError::Refused { .. }
        | OutboundError::Http(http::HttpError::TooLong(_)) => HttpErrorKind::Unknown,
        OutboundError::Untrusted { .. }
        | OutboundError::OtherName { .. }
        | OutboundError::Io { .. }
        | OutboundError::Http(_) => HttpErrorKind::Request,
    };
    HttpError::new(kind, error)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;

    const STALL: Duration = Duration::from_secs(2);
    const PIECES: usize = 25;
    const PIECE: usize = 1 << 20;

    /// Sends a request to a server that needs more than `STALL` for each direction, and sends `pieces` of its response.
    async fn call(pieces: usize) -> Result<HttpResponse, HttpError> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(PIECE as u32 / 4).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(1).unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = vec![0; PIECE];
            while !buffer.starts_with(b"\r\n\r\n") {
                buffer.copy_within(1..4, 0);
                buffer[3] = stream.read_u8().await.unwrap();
            }
            for _ in 0..PIECES {
                tokio::time::sleep(STALL / 20).await;
                stream.read_exact(&mut buffer).await.unwrap();
            }
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", PIECES * PIECE / 8);
            stream.write_all(head.as_bytes()).await.unwrap();
            for _ in 0..pieces {
                tokio::time::sleep(STALL / 20).await;
                stream.write_all(&buffer[..PIECE / 8]).await.unwrap();
            }
            std::future::pending::<()>().await;
        });
        let client = ObjectClient::new(&Outbound::default().to_any_address(), 30 * STALL, STALL);
        let request = hyper::Request::put(url).body(vec![0; PIECES * PIECE].into());
        client.call(request.unwrap()).await
    }

    #[tokio::test]
    async fn a_slow_request_fails_only_when_it_stops_advancing() {
        let (slow, stalled) = tokio::join!(call(PIECES), call(1));
        assert_eq!(slow.unwrap().into_body().bytes().await.unwrap().len(), PIECES * PIECE / 8);
        assert_eq!(stalled.unwrap_err().kind(), HttpErrorKind::Timeout);
    }
}
