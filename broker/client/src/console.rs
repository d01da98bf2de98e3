//! Passes the requests of a browser on to a hub, as a session of the console.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{COOKIE, HOST};
use hyper::http::request::Parts;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use ironhub_domain::console::{ConsoleSession, OidcSettings, Role, SESSION_COOKIE};
use ironhub_domain::time::UnixMs;

use super::rest::{HUB_ID_HEADER, RESPONSE_BYTES_MAX};
use super::sas::expiry_from_now;
use super::{ClientError, RestClient, tls};

/// The hub closes a connection that is idle for 30 s.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Headers of the browser that reach the hub, by their start. Its credentials and cookies do not.
const HEADERS: [&str; 5] =
    ["content-type", "if-match", "iothub-", "x-ms-continuation", "x-ms-max-item-count"];

/// Open connections to a hub, because a page sends several requests each second.
#[derive(Default)]
pub struct Forwarder {
    idle: Mutex<Vec<(Instant, SendRequest<Full<Bytes>>)>>,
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
        let mut sender = match self.take_idle() {
            Some(sender) => sender,
            None => {
                let stream = tls::connect(&hub.address, &hub.trust, &[b"http/1.1"]).await?;
                let connected = http1::handshake(TokioIo::new(stream)).await;
                let (sender, connection) = connected.map_err(|error| hub.bad_reply(error))?;
                tokio::spawn(connection);
                sender
            }
        };
        let response = sender.send_request(request).await.map_err(|error| hub.bad_reply(error))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| hub.bad_reply(error))?.to_bytes();
        if let Ok(mut idle) = self.idle.lock() {
            idle.push((Instant::now(), sender));
        }
        Ok(Response::from_parts(head, body))
    }

    fn take_idle(&self) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = self.idle.lock().ok()?;
        idle.retain(|(since, sender)| since.elapsed() < IDLE_TIME && !sender.is_closed());
        let index = idle.iter().rposition(|(_, sender)| sender.is_ready())?;
        Some(idle.remove(index).1)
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
