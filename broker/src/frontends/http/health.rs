//! The admin listener: health, readiness, metrics and the state of the cluster.
//!
//! It has no authentication: it listens on loopback by default (design.md 8), and its responses contain no secrets.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode, Version};
use hyper_util::rt::TokioIo;
use ironhub_api::replies::cluster::ClusterStatus;
use ironhub_api::replies::status::Readiness;
use ironhub_domain::ids::PartitionId;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::Instant;
use tracing::debug;

use crate::net::Peer;

use super::errors::{JSON, Reply};
use super::listener::{HEAD_TIME_MAX, builder, remove_content, wait_for_drain};
use super::service::request::content_reply;
use super::timeout_stream::TimeoutStream;

/// Version 0.0.4 of the text format, which all Prometheus-compatible scrapers support.
const PROMETHEUS_TEXT: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

const PEM: HeaderValue = HeaderValue::from_static("application/x-pem-file");

const LIVE: &str = "/health/live";
/// Time in which the disk must respond.
const READ_TIME: Duration = Duration::from_secs(5);
/// Time for which the result of a read counts. Probes come every few seconds, floods should not reach the disk.
const READ_EVERY: Duration = Duration::from_secs(1);
/// Only few threads may wait for a disk that does not respond.
static READS: Semaphore = Semaphore::const_new(4);
/// The last result, and its time. Locked during a read, so that others wait for its result.
static LAST_READ: Mutex<Option<(Instant, bool)>> = Mutex::const_new(None);

/// Returns the reasons for which the node is not ready. Empty if it is ready.
pub type ReadyCheck = Box<dyn Fn() -> Vec<String> + Send + Sync>;
/// Returns the state of the cluster, as this node knows it (design.md 8: nodes and partitions).
pub type StatusSource = Box<dyn Fn() -> BoxFuture<'static, ClusterStatus> + Send + Sync>;

/// Data that all connections of the admin listener share.
pub struct AdminContext {
    /// Called for each `GET /health/ready`; must not block.
    pub not_ready: ReadyCheck,
    /// Returns the partitions without a leader, for a node that is ready; must not block.
    pub leaderless: Box<dyn Fn() -> Vec<PartitionId> + Send + Sync>,
    /// Called for each `GET /cluster`; must not block.
    pub cluster: StatusSource,
    /// Renders `GET /metrics`.
    pub metrics: PrometheusHandle,
    /// The certificate authority that clients must trust, for `GET /ca.pem`.
    pub ca_file: PathBuf,
    /// Becomes true when the node drains.
    pub draining: watch::Receiver<bool>,
}

/// Serves a connection of the admin listener until either side closes it.
pub async fn serve_admin<S>(stream: S, peer: impl Into<Peer>, context: Arc<AdminContext>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let peer = peer.into();
    let mut draining = context.draining.clone();
    let login = peer.login.clone();
    let service = service_fn(move |request: Request<_>| {
        let context = context.clone();
        let is_probe =
            request.uri().path().starts_with("/health/") && request.version() < Version::HTTP_2;
        if is_probe {
            login.keep_for_probe();
        }
        async move {
            let is_live = request.uri().path() != LIVE || is_readable(&context.ca_file).await;
            let mut reply = if is_live {
                answer(&request, &context).await
            } else {
                json_reply(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &json!({"status": "not live", "reasons": ["the data directory cannot be read"]}),
                )
            };
            if request.method() == Method::HEAD {
                remove_content(&mut reply, Full::default());
            }
            if is_probe {
                reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(reply)
        }
    });
    let builder = builder(crate::net::Login::default());
    let io = TokioIo::new(TimeoutStream::new(stream, HEAD_TIME_MAX));
    let mut connection = std::pin::pin!(builder.serve_connection(io, service));
    let outcome = tokio::select! {
        outcome = connection.as_mut() => outcome,
        () = wait_for_drain(&mut draining) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        debug!(%peer, %error, "admin connection ended");
    }
}

/// Like [`can_read`], but reads at most once per second.
async fn is_readable(file: &Path) -> bool {
    let mut last = LAST_READ.lock().await;
    match *last {
        Some((at, is_readable)) if at.elapsed() < READ_EVERY => is_readable,
        _ => {
            let is_readable = can_read(file).await;
            *last = Some((Instant::now(), is_readable));
            is_readable
        }
    }
}

/// Whether the directory of a file can be read within some seconds.
async fn can_read(file: &Path) -> bool {
    let Ok(permit) = READS.try_acquire() else { return false };
    let dir = file.parent().map(Path::to_path_buf).unwrap_or_default();
    let read = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        std::fs::read_dir(dir).and_then(|mut entries| entries.next().transpose()).is_ok()
    });
    matches!(tokio::time::timeout(READ_TIME, read).await, Ok(Ok(true)))
}

/// Handles a request. `live` means that the process responds and can read its data directory, and `ready` that it accepts clients.
pub async fn answer<B>(request: &Request<B>, context: &AdminContext) -> Reply {
    let path = request.uri().path();
    let path = path.strip_suffix('/').unwrap_or(path);
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    match path {
        LIVE if is_read => json_reply(StatusCode::OK, &json!({"status": "live"})),
        "/health/ready" if is_read => ready((context.not_ready)(), (context.leaderless)()),
        "/cluster" if is_read => json_reply(StatusCode::OK, &json!((context.cluster)().await)),
        "/metrics" if is_read => {
            content_reply(PROMETHEUS_TEXT, crate::metrics::render(&context.metrics))
        }
        "/ca.pem" if is_read => certificate_authority(&context.ca_file),
        LIVE | "/health/ready" | "/cluster" | "/metrics" | "/ca.pem" => {
            json_reply(StatusCode::METHOD_NOT_ALLOWED, &json!({"error": "only GET is allowed"}))
        }
        _ => json_reply(
            StatusCode::NOT_FOUND,
            &json!({"error": "not found; available paths: /health/live, /health/ready, /metrics, /cluster, /ca.pem"}),
        ),
    }
}

/// A ready node also names the partitions whose devices it refuses.
fn ready(reasons: Vec<String>, partitions_without_leader: Vec<PartitionId>) -> Reply {
    if reasons.is_empty() {
        json_reply(StatusCode::OK, &json!(Readiness::Ready { partitions_without_leader }))
    } else {
        json_reply(StatusCode::SERVICE_UNAVAILABLE, &json!(Readiness::NotReady { reasons }))
    }
}

/// The file is small, and only new applications ask for it, so it is read directly.
fn certificate_authority(file: &Path) -> Reply {
    match std::fs::read(file) {
        Ok(pem) => content_reply(PEM, pem),
        Err(_) => json_reply(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({"error": "the node has no certificate authority yet"}),
        ),
    }
}

fn json_reply(status: StatusCode, body: &Value) -> Reply {
    let mut reply = content_reply(JSON, body.to_string());
    *reply.status_mut() = status;
    reply
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    async fn check(request: &str, reasons: &[&str], status: u16, contains: &str) {
        let (method, path) = request.split_once(' ').unwrap();
        let reasons: Vec<String> = reasons.iter().map(|r| r.to_string()).collect();
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || metrics::counter!("seen").increment(3));
        let context = AdminContext {
            not_ready: Box::new(move || reasons.clone()),
            leaderless: Box::new(Vec::new),
            cluster: Box::new(|| Box::pin(async { ClusterStatus::default() })),
            metrics: recorder.handle(),
            ca_file: "missing/ca.pem".into(),
            draining: watch::channel(false).1,
        };
        let request = Request::builder().method(method).uri(path).body(()).unwrap();
        let reply = answer(&request, &context).await;
        assert_eq!(reply.status().as_u16(), status, "{path}");
        let body = reply.into_body().collect().await.unwrap().to_bytes();
        let body = String::from_utf8(body.to_vec()).unwrap();
        assert!(body.contains(contains), "{path}: {body}");
    }

    #[tokio::test]
    async fn a_missing_data_directory_cannot_be_read() {
        let file = std::env::current_exe().unwrap();
        assert!(can_read(&file).await);
        assert!(!can_read(&file.join("missing/ca.pem")).await);
    }

    #[tokio::test]
    async fn many_probes_at_once_get_the_same_answer() {
        let file = std::env::current_exe().unwrap();
        let probes = (0..20).map(|_| is_readable(&file));
        assert_eq!(futures_util::future::join_all(probes).await, [true; 20]);
    }

    #[tokio::test]
    async fn admin_paths_return_their_data() {
        check("GET /health/live", &["x"], 200, "live").await;
        check("GET /health/ready", &[], 200, r#""ready""#).await;
        check("GET /health/ready/", &["no leader"], 503, r#"["no leader"]"#).await;
        check("GET /metrics", &[], 200, "seen 3").await;
        check("GET /cluster", &[], 200, r#""nodes":[]"#).await;
        check("GET /ca.pem", &[], 503, "no certificate authority yet").await;
        check("POST /metrics", &[], 405, "GET").await;
        check("GET /", &[], 404, "/health/live").await;
    }
}
