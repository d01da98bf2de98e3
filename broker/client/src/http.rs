//! The HTTP/1.1 client of the hub and the command line (design.md 14).
//!
//! It sends each request once, with its path exactly as given, and knows neither redirects nor proxies. A [`Connector`]
//! decides where its connections go.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::{Authority, Scheme};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use crate::tls::Stream;

/// A time limit that never ends.
pub const UNLIMITED: Duration = Duration::MAX;

/// Opens the connections of an [`HttpClient`], and chooses the type of its errors.
pub trait Connector: Sync {
    /// Error of a request.
    type Error;

    /// Connects to the server of a request, with TLS if it is needed.
    fn connect(
        &self,
        url: &Uri,
    ) -> impl Future<Output = Result<Box<dyn Stream>, Self::Error>> + Send;

    /// Converts an error of the client.
    fn explain(&self, error: HttpError) -> Self::Error;
}

/// Error of a request, other than a failure to connect. It never contains the URL, which can have a token.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection has ended, or the server does not speak HTTP.
    #[error(transparent)]
    Broken(hyper::Error),
    /// The connection of an earlier request has ended before the response. The server may have closed it because it was idle.
    #[error(transparent)]
    Stale(hyper::Error),
    /// The body of the response has more than this number of bytes.
    #[error("response longer than {0} bytes")]
    TooLong(usize),
    /// This time limit has passed.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Sends requests. It has at most as many connections to a server as it had simultaneous requests.
#[derive(Debug)]
pub struct HttpClient<C> {
    connector: C,
    idle_time: Duration,
    idle: Mutex<Vec<(Instant, Connection)>>,
}

type Origin = (Option<Scheme>, Option<Authority>);
type Sender = SendRequest<UnsyncBoxBody<Bytes, io::Error>>;

#[derive(Debug)]
struct Connection {
    origin: Origin,
    sender: Sender,
}

impl<C: Connector> HttpClient<C> {
    /// Creates a client that opens a connection for each request.
    pub fn new(connector: C) -> Self {
        Self::with_reuse(connector, Duration::ZERO)
    }

    /// Creates a client that reuses connections that were idle for less than `idle_time`.
    pub fn with_reuse(connector: C, idle_time: Duration) -> Self {
        Self { connector, idle_time, idle: Mutex::default() }
    }

    /// The connector of this client.
    pub fn connector(&self) -> &C {
        &self.connector
    }

    /// Sends a request and reads the whole response, all within `time_limit`.
    pub async fn fetch(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
        time_limit: Duration,
    ) -> Result<Response<Bytes>, C::Error> {
        let exchange = async {
            let (head, body) = self.send(request, UNLIMITED).await?.into_parts();
            Ok(Response::from_parts(head, body.read(bytes_max).await?))
        };
        self.within(time_limit, exchange).await?
    }

    /// Sends a request. `wait_max` is the time limit for the head of the response, and then for each piece of its body. The
    /// header `Host` defaults to the host of the URL.
    pub async fn send<B>(
        &self,
        request: Request<B>,
        wait_max: Duration,
    ) -> Result<Response<ResponseBody<'_, C>>, C::Error>
    where
        B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
    {
        let mut request = request.map(|body| body.map_err(io::Error::other).boxed_unsync());
        let url = std::mem::take(request.uri_mut());
        *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        if let Some(Ok(host)) = url.authority().map(|host| HeaderValue::from_str(host.as_str())) {
            request.headers_mut().entry(HOST).or_insert(host);
        }
        let exchange = async {
            let origin = (url.scheme().cloned(), url.authority().cloned());
            let (mut sender, to_error): (_, fn(_) -> _) = match self.reuse(&origin).await {
                Some(sender) => (sender, HttpError::Stale),
                None => {
                    let opened = handshake(self.connector.connect(&url).await?).await;
                    (opened.map_err(|error| self.connector.explain(error))?, HttpError::Broken)
                }
            };
            let response = sender.send_request(request).await;
            let response = response.map_err(|error| self.connector.explain(to_error(error)))?;
            let connection = Some(Connection { origin, sender });
            Ok(response.map(|frames| ResponseBody { frames, wait_max, connection, client: self }))
        };
        self.within(wait_max, exchange).await?
    }

    async fn reuse(&self, origin: &Origin) -> Option<Sender> {
        let mut sender = {
            let mut idle = self.idle.lock().ok()?;
            idle.retain(|(since, connection)| {
                since.elapsed() < self.idle_time && !connection.sender.is_closed()
            });
            let index = idle.iter().rposition(|(_, connection)| connection.origin == *origin)?;
            idle.remove(index).1.sender
        };
        sender.ready().await.ok()?;
        Some(sender)
    }

    async fn within<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, C::Error> {
        timeout(limit, work).await.map_err(|_| self.connector.explain(HttpError::Timeout(limit)))
    }
}

async fn handshake(stream: Box<dyn Stream>) -> Result<Sender, HttpError> {
    let (sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(HttpError::Broken)?;
    // This task ends with the sender, which also returns its errors.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// The body of a response. Its connection is reused only if the body is read to its end.
pub struct ResponseBody<'c, C> {
    frames: Incoming,
    wait_max: Duration,
    connection: Option<Connection>,
    client: &'c HttpClient<C>,
}

impl<C: Connector> ResponseBody<'_, C> {
    /// Returns the next piece, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, C::Error> {
        let client = self.client;
        if let Some(frame) = client.within(self.wait_max, self.frames.frame()).await? {
            let frame =
                frame.map_err(|error| client.connector.explain(HttpError::Broken(error)))?;
            return Ok(Some(frame.into_data().unwrap_or_default()));
        }
        if let Some(connection) = self.connection.take().filter(|_| !client.idle_time.is_zero())
            && let Ok(mut idle) = client.idle.lock()
        {
            idle.push((Instant::now(), connection));
        }
        Ok(None)
    }

    /// Reads the whole body. Fails if it is longer than `bytes_max`.
    pub async fn read(self, bytes_max: usize) -> Result<Bytes, C::Error> {
        self.read_with_progress(bytes_max, drop).await
    }

    /// Like [`read`](Self::read), and calls `progress` with the length of each piece.
    pub async fn read_with_progress(
        mut self,
        bytes_max: usize,
        progress: impl Fn(usize),
    ) -> Result<Bytes, C::Error> {
        let mut body = BytesMut::new();
        while let Some(piece) = self.next().await? {
            if body.len() + piece.len() > bytes_max {
                return Err(self.client.connector.explain(HttpError::TooLong(bytes_max)));
            }
            progress(piece.len());
            body.extend_from_slice(&piece);
        }
        Ok(body.freeze())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, duplex};

    use super::*;

    /// Responds with the first line of the request. Its path can ask it to `close` or `upgrade` the connection, or to `hang`.
    #[derive(Default)]
    struct Echo {
        connections: AtomicUsize,
        requests: Arc<AtomicUsize>,
    }

    impl Connector for Echo {
        type Error = HttpError;

        async fn connect(&self, _: &Uri) -> Result<Box<dyn Stream>, HttpError> {
            self.connections.fetch_add(1, Ordering::Relaxed);
            let requests = self.requests.clone();
            let (client, server) = duplex(1024);
            tokio::spawn(async move {
                let mut lines = BufReader::new(server).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                    requests.fetch_add(1, Ordering::Relaxed);
                    if line.contains("close") {
                        return;
                    }
                    if line.contains("upgrade") {
                        lines
                            .get_mut()
                            .write_all(b"HTTP/1.1 101 Switching\r\n\r\n!")
                            .await
                            .unwrap();
                        continue;
                    }
                    let length = line.len() + usize::from(line.contains("hang"));
                    let reply =
                        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{line}");
                    lines.get_mut().write_all(reply.as_bytes()).await.unwrap();
                }
            });
            Ok(Box::new(client))
        }

        fn explain(&self, error: HttpError) -> HttpError {
            error
        }
    }

    async fn get(client: &HttpClient<Echo>, url: &str) -> Result<Bytes, HttpError> {
        let request = Request::get(url).body(Full::default()).unwrap();
        Ok(client.fetch(request, 40, Duration::from_secs(1)).await?.into_body())
    }

    #[tokio::test]
    async fn paths_are_not_normalized() {
        let client = HttpClient::new(Echo::default());
        for (url, path) in [
            ("/devices/..", "/devices/.."),
            ("https://h/a/./%2e%2E//b\\c", "/a/./%2e%2E//b\\c"),
            ("http://h?a=b", "/?a=b"),
            ("http://h", "/"),
        ] {
            assert_eq!(get(&client, url).await.unwrap(), format!("GET {path} HTTP/1.1"));
        }
        assert_eq!(client.connector.connections.into_inner(), 4);
    }

    #[tokio::test]
    async fn an_upgraded_connection_outlives_its_client() {
        let client = HttpClient::new(Echo::default());
        let request = Request::get("/upgrade").body(Full::<Bytes>::default()).unwrap();
        let mut response = client.send(request, UNLIMITED).await.unwrap();
        let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
        drop(response);
        drop(client);
        assert_eq!(stream.read_u8().await.unwrap(), b'!');
        stream.write_all(b"again\r\n\r\n").await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'H');
    }

    #[tokio::test]
    async fn only_a_sound_connection_to_the_same_server_is_reused() {
        let client = HttpClient::with_reuse(Echo::default(), UNLIMITED);
        let steps = [
            ("http://a/", "Ok", 1),
            ("http://a/", "Ok", 1),
            ("https://a/", "Ok", 2),
            ("http://a/close", "Err(Stale", 2),
            ("http://a/close", "Err(Broken", 3),
            ("https://a/a-response-that-is-longer-than-the-limit", "Err(TooLong", 3),
            ("https://a/hang", "Err(Timeout", 4),
            ("https://a/", "Ok", 5),
        ];
        for (url, expected, connections) in steps {
            let outcome = format!("{:?}", get(&client, url).await);
            assert!(outcome.starts_with(expected), "{url}: {outcome}");
            assert_eq!(client.connector.connections.load(Ordering::Relaxed), connections, "{url}");
        }
        assert_eq!(client.connector.requests.load(Ordering::Relaxed), steps.len(), "no retries");
    }
}
