//! The HTTP server of `ironhub console`. Every program on the machine and every web page can reach it, so it trusts only a
//! browser that has presented the code of a link.
//!
//! A session consists of two secrets. Scripts cannot read the cookie, but browsers send it to all ports of the host. They
//! keep the ports apart for the token, which the page stores and sends in a header.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::select_ok;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue, LOCATION, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use ironhub_client::cluster::admin_status;
use ironhub_client::console::Forwarder;
use ironhub_console::{HOME, Server, find_cookie, is_console, is_same_origin};
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::connection::ConnectionArgs;

const CODE_HEADER: &str = "ironhub-code";
const TOKEN_HEADER: &str = "ironhub-token";
/// Time after its last request at which a session ends.
const SESSION_TIME: Duration = Duration::from_secs(8 * 3600);
/// The largest request of a page: the routes of a hub, or the content of a rollout.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Inside of `ironhub serve`, each connection takes a file descriptor from the devices.
const CONNECTIONS_MAX: usize = 64;
/// Pause after a failure to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Gateway {
    address: SocketAddr,
    /// The hub is selected for each request, so that a new key or port in its files takes effect.
    connection: ConnectionArgs,
    admin: Option<String>,
    forwarder: Forwarder,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The code of the last link and the secrets of the sessions, each with its end.
    code: Option<(String, Instant)>,
    sessions: Vec<(String, Instant)>,
    /// The admin listeners of all nodes, as the first one has last named them.
    admins: Vec<String>,
}

impl Gateway {
    pub(super) fn new(
        address: SocketAddr,
        connection: ConnectionArgs,
        admin: Option<String>,
    ) -> Self {
        Self {
            address,
            connection,
            admin,
            forwarder: Forwarder::default(),
            state: Mutex::default(),
        }
    }

    /// Returns a link that works once, and ends the previous one. Browsers do not send the part after `#` to servers.
    pub(super) fn create_link(&self, validity: Duration) -> String {
        let code = create_secret();
        let link = format!("http://{}{HOME}#{code}", self.address);
        self.state().code = Some((code, Instant::now() + validity));
        link
    }

    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener) {
        let gateway = self.clone();
        // Learns the addresses of the other nodes while this one works.
        tokio::spawn(async move { gateway.ask_nodes().await });
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(place) = places.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let gateway = self.clone();
            tokio::spawn(async move {
                let service = service_fn(|request| async {
                    Ok::<_, Infallible>(gateway.respond(request).await.map(Full::new))
                });
                // The timer closes idle connections. Browsers report errors themselves.
                let mut builder = http1::Builder::new();
                let _ = builder
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
                drop(place);
            });
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> Response<Bytes> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let is_page = is_console(path)
            && !matches!(path, "/console/session" | "/console/nodes" | "/console/program");
        let mut response = match (&head.method, path) {
            // A web site can make its own name point to this machine.
            _ if !is_loopback(&head) => {
                refuse(StatusCode::MISDIRECTED_REQUEST, "unknown host name")
            }
            (&Method::GET, _) if is_page => return ironhub_console::respond(&head, Server::Local),
            (&Method::GET, "/") => {
                let mut response = refuse(StatusCode::SEE_OTHER, HOME);
                response.headers_mut().insert(LOCATION, HeaderValue::from_static(HOME));
                response
            }
            _ if !is_same_origin(&head.headers) => {
                refuse(StatusCode::FORBIDDEN, "request of another site")
            }
            (&Method::POST, "/console/session") => self.sign_in(&head),
            (&Method::GET, "/console/session") if !self.use_session(&head, SESSION_TIME) => {
                reply(&json!({ "session": null }))
            }
            (&Method::DELETE, "/console/session") => {
                reply(&json!(self.use_session(&head, Duration::ZERO)))
            }
            _ if !self.use_session(&head, SESSION_TIME) => refuse(
                StatusCode::UNAUTHORIZED,
                "the session has ended; run `ironhub console` again",
            ),
            (&Method::GET, "/console/program") => reply(&json!({ "folder": find_folder() })),
            (&Method::GET, "/console/nodes") => reply(&self.ask_nodes().await),
            _ => self
                .forward(&head, body)
                .await
                .unwrap_or_else(|error| refuse(StatusCode::BAD_GATEWAY, &error)),
        };
        ironhub_console::protect(response.headers_mut());
        response
    }

    fn sign_in(&self, head: &Parts) -> Response<Bytes> {
        let mut state = self.state();
        let code = read_header(head, CODE_HEADER);
        if state.code.take_if(|known| is_valid(known, code)).is_none() {
            return refuse(StatusCode::UNAUTHORIZED, "this link was already used, or has expired");
        }
        let cookie = create_secret();
        let token = create_secret();
        state.sessions.retain(|(_, end)| Instant::now() < *end);
        state.sessions.push((format!("{cookie} {token}"), Instant::now() + SESSION_TIME));
        let mut response = reply(&json!({ "token": token }));
        let cookie = format!("{}={cookie}; Path=/; HttpOnly; SameSite=Strict", self.cookie_name());
        response.headers_mut().extend(cookie.parse().ok().map(|value| (SET_COOKIE, value)));
        response
    }

    /// Whether the request has a session, which then lasts for this time.
    fn use_session(&self, head: &Parts, time: Duration) -> bool {
        let cookie = find_cookie(&head.headers, &self.cookie_name()).unwrap_or_default();
        let secrets = format!("{cookie} {}", read_header(head, TOKEN_HEADER));
        let mut state = self.state();
        let session = state.sessions.iter_mut().find(|known| is_valid(known, &secrets));
        session.map(|(_, end)| *end = Instant::now() + time).is_some()
    }

    async fn forward(&self, head: &Parts, body: Incoming) -> Result<Response<Bytes>, String> {
        let hub = self.connection.rest().map_err(|error| error.to_string())?;
        let body = Limited::new(body, BODY_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| error.to_string())?;
        let response = self.forwarder.forward(&hub, head, body.to_bytes()).await;
        let mut response = response.map_err(|error| error.to_string())?;
        response.headers_mut().remove(SET_COOKIE);
        Ok(response)
    }

    /// The state of the nodes from the first admin listener that answers. They work without a leader.
    async fn ask_nodes(&self) -> Value {
        let first = self.connection.admin(self.admin.as_deref()).ok().flatten();
        let addresses: Vec<String> = first.into_iter().chain(self.state().admins.clone()).collect();
        if addresses.is_empty() {
            return json!({ "cluster": null });
        }
        let requests = addresses.iter().map(|address| {
            Box::pin(async move { admin_status(address).await.map(|status| (address, status)) })
        });
        let Ok(((address, status), _)) = select_ok(requests).await else {
            return json!({ "cluster": null, "admin": addresses[0] });
        };
        let port = address.rsplit(':').next().unwrap_or_default();
        let mut admins = vec![address.clone()];
        // On one machine, the same port of a loopback address could be another hub.
        let remote = status
            .nodes
            .iter()
            .filter(|node| !["", "127.0.0.1", "localhost"].contains(&&*node.address));
        admins.extend(remote.map(|node| node.listener(port)));
        self.state().admins = admins;
        json!({ "cluster": status.with_details(|_| None), "admin": address })
    }

    /// Contains the port, because all consoles on this machine share their cookies.
    fn cookie_name(&self) -> String {
        format!("ironhub-{}", self.address.port())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The folder of this program, if a shell would not find it as `ironhub`.
fn find_folder() -> Option<String> {
    let program = std::env::current_exe().ok()?;
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let found =
        std::env::split_paths(&paths).find_map(|folder| folder.join("ironhub").canonicalize().ok());
    if found.as_ref() == Some(&program) {
        None
    } else {
        Some(program.parent()?.to_str()?.to_owned())
    }
}

/// Accepts any port, because `ssh -L` can change it.
fn is_loopback(head: &Parts) -> bool {
    let host = ironhub_console::host(head).unwrap_or_default();
    host.starts_with("localhost:")
        || host.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

fn is_valid((secret, end): &(String, Instant), presented: &str) -> bool {
    bool::from(secret.as_bytes().ct_eq(presented.as_bytes())) && Instant::now() < *end
}

fn create_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn read_header<'h>(head: &'h Parts, name: &str) -> &'h str {
    head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn reply(json: &Value) -> Response<Bytes> {
    let mut response = Response::new(json.to_string().into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// An error in the form of the hub.
fn refuse(status: StatusCode, message: &str) -> Response<Bytes> {
    let mut response = reply(&json!({ "Message": message }));
    *response.status_mut() = status;
    response
}
