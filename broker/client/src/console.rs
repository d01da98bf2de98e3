//! Passes the requests of a browser on to a hub, as a session of the console.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{COOKIE, HOST};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use ironhub_domain::console::{ConsoleSession, OidcSettings, Role, SESSION_COOKIE};
use ironhub_domain::time::UnixMs;

use super::http::{HttpClient, UNLIMITED};
use super::rest::{HUB_ID_HEADER, RESPONSE_BYTES_MAX};
use super::sas::expiry_from_now;
use super::tls::HttpsListener;
use super::{ClientError, RestClient};

/// The hub closes a connection that is idle for 30 s.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Headers of the browser that reach the hub, by their start. Its credentials and cookies do not.
const HEADERS: [&str; 6] = [
    "content-type",
    "if-match",
    "if-none-match",
    "iothub-",
    "x-ms-continuation",
    "x-ms-max-item-count",
];

/// Open connections to a hub, because a page sends several requests each second.
#[derive(Default)]
pub struct Forwarder {
    http: Mutex<Option<Arc<HttpClient<HttpsListener>>>>,
}

impl Forwarder {
    /// Sends a request with the highest role of the client's policy. The hub applies its rules for browsers, so the response
    /// contains no key of a policy. It has no time limit: the browser decides how long it waits.
    pub async fn forward(
        &self,
        hub: &RestClient,
        head: &Parts,
        body: Bytes,
    ) -> Result<Response<Bytes>, ClientError> {
        let request = prepare(hub, head, body)?;
        self.client_for(hub.listener()).fetch(request, RESPONSE_BYTES_MAX, UNLIMITED).await
    }

    /// The address of the hub can change between requests.
    fn client_for(&self, listener: HttpsListener) -> Arc<HttpClient<HttpsListener>> {
        let mut http = self.http.lock().unwrap_or_else(PoisonError::into_inner);
        http.take_if(|http| *http.connector() != listener);
        http.get_or_insert_with(|| Arc::new(HttpClient::with_reuse(listener, IDLE_TIME))).clone()
    }
}

fn prepare(
    hub: &RestClient,
    head: &Parts,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, ClientError> {
    let account = &hub.account;
    let expires = UnixMs(expiry_from_now() * 1000);
    let session =
        ConsoleSession { policy: account.policy.clone(), role: Role::Owner, person: None, expires };
    let cookie = session.seal(&account.key, &OidcSettings::default());
    let mut request = Request::builder()
        .method(&head.method)
        .uri(head.uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, &account.host)
        .header(COOKIE, format!("{SESSION_COOKIE}={cookie}"))
        .header("sec-fetch-site", "same-origin");
    if let Some(id) = &hub.hub_id {
        request = request.header(HUB_ID_HEADER, id);
    }
    for (name, value) in &head.headers {
        if HEADERS.iter().any(|start| name.as_str().starts_with(start)) {
            request = request.header(name, value);
        }
    }
    request.body(Full::new(body)).map_err(|error| hub.bad_reply(error))
}
