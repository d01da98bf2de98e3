//! Sends requests to allocation webhooks and linked hubs. Each request has its own connection.

use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use ironhub_domain::provisioning::{Refusal, RefusalCause};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::client::tls::{Connector, Stream};
use crate::outbound::Outbound;

/// Time limit of a request. The SDKs wait 30 s for a registration, which can need several requests.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Requests of a node at the same time. Each one needs a socket, and memory for its response.
const REQUESTS_MAX: usize = 256;

pub(super) struct HttpClient {
    outbound: Outbound,
    tls: OnceCell<Connector>,
    running: Mutex<Vec<Weak<Destination>>>,
}

/// The destination of a running request.
struct Destination {
    /// With its port.
    host: String,
    /// The [share](ironhub_domain::provisioning::EnrollmentId::share) of the enrollment that has caused it.
    share: String,
}

impl HttpClient {
    pub(super) fn new(outbound: Outbound) -> Self {
        Self { outbound, tls: OnceCell::new(), running: Mutex::default() }
    }

    /// Counts a request until the result is dropped. A host gets fewer places than remain free, so that slow hosts leave room
    /// for the others. Those of the same `share` count twice, so that one group leaves room at a host that others use, too.
    fn try_acquire(&self, host: &str, share: &str) -> Option<Arc<Destination>> {
        let mut running = self.running.lock();
        running.retain(|request| request.strong_count() > 0);
        let same_host =
            running.iter().filter_map(Weak::upgrade).filter(|request| request.host == host);
        let own: usize = same_host.map(|request| 1 + usize::from(request.share == share)).sum();
        (own < REQUESTS_MAX - running.len()).then(|| {
            let permit = Arc::new(Destination { host: host.to_owned(), share: share.to_owned() });
            running.push(Arc::downgrade(&permit));
            permit
        })
    }

    /// Sends JSON or an empty body to the URL of `request`. Returns the response, unless it means that the server may
    /// work later. `server` names it in refusals, which never contain the URL.
    pub(super) async fn send(
        &self,
        server: &str,
        share: &str,
        request: Builder,
        body: String,
        response_bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), Refusal> {
        let host =
            request.uri_ref().and_then(Uri::authority).map_or("", |authority| authority.as_str());
        let _permit = self.try_acquire(host, share).ok_or_else(|| {
            RefusalCause::ServerUnreachable
                .because(format!("{server}: too many requests wait for a response"))
        })?;
        let why = match timeout(TIME_LIMIT, self.exchange(request, body, response_bytes_max)).await
        {
            Ok(Ok((status, _)))
                if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS =>
            {
                format!("status {status}")
            }
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", TIME_LIMIT.as_secs()),
        };
        Err(RefusalCause::ServerUnreachable.because(format!("{server}: {why}")))
    }

    async fn exchange(
        &self,
        request: Builder,
        body: String,
        response_bytes_max: usize,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let url = request.uri_ref().context("the URL is not valid")?.clone();
        let request: Request<Full<Bytes>> = request
            .uri(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, concat!("ironhub/", env!("CARGO_PKG_VERSION")))
            .header(CONTENT_TYPE, "application/json; charset=utf-8")
            .body(body.into())?;
        let stream = TokioIo::new(self.connect(&url).await?);
        let (mut sender, connection) = http1::handshake(stream).await?;
        // It ends with the sender, which also reports its errors.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, response_bytes_max).collect().await;
        Ok((head.status, body.map_err(anyhow::Error::from_boxed)?.to_bytes()))
    }

    async fn connect(&self, url: &Uri) -> anyhow::Result<Box<dyn Stream>> {
        let is_tls = url.scheme_str() == Some("https");
        let host = url.host().context("the URL has no host")?;
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let stream = self.outbound.connect(host, port).await?;
        if !is_tls {
            return Ok(Box::new(stream));
        }
        let create = || async { Connector::new(self.outbound.trust(), &[b"http/1.1"]) };
        let tls = self.tls.get_or_try_init(create).await?;
        Ok(Box::new(tls.handshake(stream, host.trim_matches(['[', ']'])).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_hosts_leave_room_for_others_within_the_limit() {
        let client = HttpClient::new(Outbound::default());
        let fill = |host: &str, share: &str| {
            std::iter::from_fn(|| client.try_acquire(host, share)).collect::<Vec<_>>()
        };
        let permits: Vec<_> = (0..20).map(|host| fill(&host.to_string(), "a")).collect();
        let counts: Vec<usize> = permits.iter().map(Vec::len).collect();
        assert_eq!(counts[..3], [86, 57, 38]);
        assert_eq!(counts.iter().sum::<usize>(), REQUESTS_MAX);
        drop(permits);
        assert_eq!(
            ["a", "b"].map(|share| fill("0", share)).map(|requests| requests.len()),
            [86, 28]
        );
    }
}
