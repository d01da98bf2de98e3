//! Responses to HEAD have the headers of the response to GET, and no content.

use bytes::Bytes;
use hyper::Method;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::io::DuplexStream;

use super::sockets::{PEER, connect, exchange, handshake};
use super::*;
use crate::frontends::http::{AdminContext, serve_admin};

fn connect_admin() -> DuplexStream {
    let (client, server) = tokio::io::duplex(64 * 1024);
    let context = AdminContext {
        not_ready: Box::new(Vec::new),
        leaderless: Box::new(Vec::new),
        cluster: Box::new(|| Box::pin(async { Default::default() })),
        metrics: PrometheusBuilder::new().build_recorder().handle(),
        ca_file: std::env::temp_dir().join("missing.pem"),
        draining: watch::channel(false).1,
    };
    tokio::spawn(serve_admin(server, PEER, Arc::new(context)));
    client
}

/// Sends a request over HTTP/2. The client fails if the response to HEAD has content.
async fn ask(stream: DuplexStream, method: Method, path: &str) -> (u16, String, Bytes) {
    let mut client = handshake(stream).await;
    let request = Request::builder().method(method).uri(format!("https://{HOST}{path}"));
    let reply = client.send_request(request.body(Full::<Bytes>::default()).unwrap()).await.unwrap();
    let length = reply.headers()["content-length"].to_str().unwrap().to_owned();
    (reply.status().as_u16(), length, reply.into_body().collect().await.unwrap().to_bytes())
}

#[test]
fn responses_to_head_have_a_length_and_no_content() {
    run_http(async |http| {
        for (is_admin, path, status) in [
            (false, "/", 404),
            (false, "/devices/d1", 401),
            (true, "/health/live", 200),
            (true, "/ca.pem", 503),
            (true, "/", 404),
        ] {
            let stream = || if is_admin { connect_admin() } else { connect(http.context.clone()) };
            let (got, length, content) = ask(stream(), Method::GET, path).await;
            assert_eq!(
                (got, length.as_str()),
                (status, content.len().to_string().as_str()),
                "{path}"
            );
            let (got, head_length, content) = ask(stream(), Method::HEAD, path).await;
            assert!(content.is_empty() && head_length != "0", "{path}");
            if is_admin {
                assert_eq!((got, head_length), (status, length), "{path}");
            }
        }
        let answer = exchange(&http, &format!("HEAD / HTTP/1.1\r\nHost: {HOST}\r\n\r\n")).await;
        assert!(answer.starts_with("HTTP/1.1 404") && answer.ends_with("\r\n\r\n"), "{answer}");
    });
}
