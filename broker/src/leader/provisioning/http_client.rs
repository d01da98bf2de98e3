//! Sends requests to allocation webhooks and linked hubs. Each request has its own connection.

use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use hyper::http::request::Builder;
use hyper::{StatusCode, Uri};
use ironhub_domain::provisioning::{Refusal, RefusalCause};
use parking_lot::Mutex;

use crate::client::http::HttpClient;
use crate::outbound::{Outbound, USER_AGENT_VALUE};

/// Time limit of a request. The SDKs wait 30 s for a registration, which can need several requests.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// Requests of a node at the same time. Each one needs a socket, and memory for its response.
const REQUESTS_MAX: usize = 256;

/// Shares [`REQUESTS_MAX`] among hosts and enrollments.
pub(super) struct FairClient {
    http: HttpClient<Outbound>,
    running: Mutex<Vec<Weak<Destination>>>,
}

/// The destination of a running request.
struct Destination {
    /// With its port.
    host: String,
    /// The [share](ironhub_domain::provisioning::EnrollmentId::share) of the enrollment that has caused it.
    share: String,
}

impl FairClient {
    pub(super) fn new(outbound: Outbound) -> Self {
        Self { http: HttpClient::new(outbound), running: Mutex::default() }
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
        let refuse =
            |why: &dyn Display| RefusalCause::ServerUnreachable.because(format!("{server}: {why}"));
        let permit = self.try_acquire(host, share);
        let _permit = permit.ok_or_else(|| refuse(&"too many requests wait for a response"))?;
        let request = request
            .header(USER_AGENT, USER_AGENT_VALUE)
            .header(CONTENT_TYPE, "application/json; charset=utf-8")
            .body(body.into())
            .map_err(|error| refuse(&error))?;
        let response = self.http.fetch(request, response_bytes_max, TIME_LIMIT).await;
        let (head, body) = response.map_err(|error| refuse(&error))?.into_parts();
        if head.status.is_server_error() || head.status == StatusCode::TOO_MANY_REQUESTS {
            return Err(refuse(&format!("status {}", head.status)));
        }
        Ok((head.status, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_hosts_leave_room_for_others_within_the_limit() {
        let client = FairClient::new(Outbound::default());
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
