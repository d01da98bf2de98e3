//! The HTTP client with which `object_store` accesses external storage accounts.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Url, redirect};

use super::progress::Progress;
use super::{ConnectError, Networks, Outbound};

/// Longest body of a response, in bytes. The hub requests at most 4 MiB at a time, so a longer body is an error.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// Longest error code that is read from a response, in bytes.
const CODE_BYTES_MAX: usize = 100;
/// The header in which Azure Blob Storage names an error.
const ERROR_CODE: &str = "x-ms-error-code";

/// An HTTP client that follows the rules of outbound requests.
#[derive(Clone, Debug)]
pub struct ObjectClient {
    client: reqwest::Client,
    outbound: Outbound,
    stall: Duration,
}

impl ObjectClient {
    /// `connect` is the time limit for connecting. A request may take any time, but fails after a period of `stall` without
    /// progress.
    pub fn new(
        outbound: &Outbound,
        connect: Duration,
        stall: Duration,
    ) -> Result<Self, reqwest::Error> {
        // reqwest uses the TLS provider of the process.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let authorities = match &outbound.authorities {
            Some(pem) => Certificate::from_pem_bundle(pem)?,
            None => Vec::new(),
        };
        let client = reqwest::Client::builder()
            .user_agent(concat!("ironhub/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .no_proxy()
            .dns_resolver(Resolver(outbound.clone()))
            .tls_certs_merge(authorities)
            .connect_timeout(connect)
            .build()?;
        Ok(Self { client, outbound: outbound.clone(), stall })
    }

    /// Checks the host of a URL if it is an IP address, because such a host is not resolved. `Url` normalizes its
    /// notation in the same way as the client.
    fn check_literal(&self, uri: &str) -> Result<(), HttpError> {
        let url = Url::parse(uri).map_err(|e| HttpError::new(HttpErrorKind::Unknown, e))?;
        let host = url.host_str().unwrap_or_default();
        match host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            Ok(address) if !self.outbound.networks.permit(address) => {
                let refused = ConnectError::Refused { host: host.to_owned(), address };
                Err(HttpError::new(HttpErrorKind::Unknown, refused))
            }
            Ok(_) | Err(_) => Ok(()),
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
        self.check_literal(&request.uri().to_string())?;
        let progress = Progress::default();
        tokio::select! {
            biased;
            response = self.exchange(request, &progress) => response,
            stall = progress.wait_for_stall(self.stall) => Err(HttpError::new(HttpErrorKind::Timeout, stall)),
        }
    }
}

impl ObjectClient {
    /// Sends a request, and reads the whole response.
    async fn exchange(
        &self,
        request: HttpRequest,
        progress: &Progress,
    ) -> Result<HttpResponse, HttpError> {
        let request = request.map(|body| reqwest::Body::wrap(progress.count(body)));
        let response = self.client.execute(request.try_into().map_err(classify)?).await;
        let (head, body) = hyper::Response::from(response.map_err(classify)?).into_parts();
        let is_trusted = self.outbound.networks == Networks::Any;
        if !is_trusted && !head.status.is_success() {
            // The body is not used: it would become part of an error text that services can read, and it may come from
            // any server.
            let code = head.headers.get(ERROR_CODE).and_then(|code| code.to_str().ok());
            let code: String = code.unwrap_or_default().chars().take(CODE_BYTES_MAX).collect();
            return Ok(HttpResponse::from_parts(head, code.into()));
        }
        let body = Limited::new(progress.count(body), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| match error.downcast::<reqwest::Error>() {
            Ok(error) => classify(*error),
            Err(error) => HttpError::new_boxed(HttpErrorKind::Unknown, error),
        })?;
        Ok(HttpResponse::from_parts(head, body.to_bytes().into()))
    }
}

/// Chooses the kind of an error, by which `object_store` decides on a retry. All requests of the hub can be repeated.
fn classify(error: reqwest::Error) -> HttpError {
    let mut cause = error.source();
    while let Some(found) = cause {
        if let Some(ConnectError::Refused { host, address }) = found.downcast_ref() {
            let refused = ConnectError::Refused { host: host.clone(), address: *address };
            return HttpError::new(HttpErrorKind::Unknown, refused);
        }
        cause = found.source();
    }
    let kind = if error.is_builder() { HttpErrorKind::Unknown } else { HttpErrorKind::Request };
    // The URL can contain a token.
    HttpError::new(kind, error.without_url())
}

struct Resolver(Outbound);

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        let outbound = self.0.clone();
        Box::pin(async move {
            // Port 0 stands for the port of the URL.
            let addresses = outbound.resolve(name.as_str(), 0).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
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
        client.unwrap().call(request.unwrap()).await
    }

    #[tokio::test]
    async fn a_slow_request_fails_only_when_it_stops_advancing() {
        let (slow, stalled) = tokio::join!(call(PIECES), call(1));
        assert_eq!(slow.unwrap().into_body().bytes().await.unwrap().len(), PIECES * PIECE / 8);
        assert_eq!(stalled.unwrap_err().kind(), HttpErrorKind::Timeout);
    }
}
