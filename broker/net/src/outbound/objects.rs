//! The HTTP client with which `object_store` accesses external storage accounts.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Url, redirect};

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
}

impl ObjectClient {
    /// `connect` is the time limit for connecting, and `call` the limit for a request including its response.
    pub fn new(
        outbound: &Outbound,
        connect: Duration,
        call: Duration,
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
            .timeout(call)
            .build()?;
        Ok(Self { client, outbound: outbound.clone() })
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
        let (head, body) = self.client.call(request).await.map_err(extract_refusal)?.into_parts();
        let is_trusted = self.outbound.networks == Networks::Any;
        if !is_trusted && !head.status.is_success() {
            // The body is not used: it would become part of an error text that services can read, and it may come from
            // any server.
            let code = head.headers.get(ERROR_CODE).and_then(|code| code.to_str().ok());
            let code: String = code.unwrap_or_default().chars().take(CODE_BYTES_MAX).collect();
            return Ok(HttpResponse::from_parts(head, code.into()));
        }
        let body = Limited::new(body, ANSWER_BYTES_MAX).map_err(|error| {
            match error.downcast::<HttpError>() {
                Ok(error) => *error,
                Err(error) => HttpError::new_boxed(HttpErrorKind::Unknown, error),
            }
        });
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(body)))
    }
}

/// Finds the error for a refused address among the causes of an error, and returns it directly, so that the request is
/// not retried.
fn extract_refusal(error: HttpError) -> HttpError {
    let mut cause = error.source();
    while let Some(found) = cause {
        if let Some(ConnectError::Refused { host, address }) = found.downcast_ref() {
            let refused = ConnectError::Refused { host: host.clone(), address: *address };
            return HttpError::new(HttpErrorKind::Unknown, refused);
        }
        cause = found.source();
    }
    error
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
