//! Tests of whole connections in memory, with malformed data.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::frontends::http::listener::{H2_DETACHED_MAX, HEAD_TIME_MAX, speak_http};
use crate::frontends::http::timeout_stream::SEND_STALL_MAX;
use crate::frontends::http::{Reply, Serve, UpgradeHandler};
use crate::net::header_case::HEAD_BYTES_MAX;

pub(super) const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

pub(super) fn connect(context: HttpContext) -> DuplexStream {
    let (client, server) = duplex(64 * 1024);
    tokio::spawn(speak_http(server, PEER.into(), Arc::new(context)));
    client
}

/// Runs a test in which waiting takes no time. Its requests must not change anything: the clock would advance while the
/// thread of the partitions writes.
fn run_paused(test: impl AsyncFnOnce(Frontend)) {
    actix_rt::System::new().block_on(async {
        let http = Frontend::new().await;
        tokio::time::pause();
        test(http).await;
    });
}

/// Returns all data until the hub closes the connection.
async fn rest(client: &mut DuplexStream) -> String {
    let mut answer = Vec::new();
    let _ = client.read_to_end(&mut answer).await;
    String::from_utf8(answer).unwrap()
}

pub(super) async fn exchange(http: &Frontend, request: &str) -> String {
    let mut client = connect(http.context.clone());
    client.write_all(request.as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();
    rest(&mut client).await
}

/// Checks the status of the response to a request on a new connection.
async fn check_status(http: &Frontend, request: &str, status: u16) {
    let answer = exchange(http, request).await;
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{request:.400}: {answer}");
}

/// Begins HTTP/2 on a connection.
pub(super) async fn handshake(stream: DuplexStream) -> SendRequest<Full<Bytes>> {
    let (sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// An HTTP/2 request with all permissions.
fn request(method: &str, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let builder = Request::builder().method(method).uri(format!("https://{HOST}/{path}"));
    builder.header("authorization", token("iothubowner")).body(Full::new(body.into())).unwrap()
}

fn put(length: &str, body: &str) -> String {
    let token = token("iothubowner");
    format!(
        "PUT /devices/d1 HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: {token}\r\n{length}\r\n\r\n{body}"
    )
}

#[test]
fn connections_can_send_several_requests() {
    run_http(async |http| {
        let mut client = connect(http.context.clone());
        let get = |end| {
            let token = token("iothubowner");
            format!("GET /devices HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: {token}\r\n{end}\r\n")
        };
        let requests = put("Content-Length: 2", "{}") + &get("") + &get("Connection: close\r\n");
        client.write_all(requests.as_bytes()).await.unwrap();
        let answers = rest(&mut client).await;
        assert_eq!(answers.matches("HTTP/1.1 200 OK").count(), 3, "{answers}");
    });
}

#[test]
fn unneeded_bodies_do_not_end_the_connection() {
    run_http(async |http| {
        let mut client = connect(http.context.clone());
        let token = token("iothubowner");
        let get = |end| {
            format!(
                "GET /devices HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: {token}\r\n\
             Content-Length: 50000\r\n{end}\r\n{}",
                "x".repeat(50_000)
            )
        };
        client.write_all((get("") + &get("Connection: close\r\n")).as_bytes()).await.unwrap();
        let answers = rest(&mut client).await;
        assert_eq!(answers.matches("HTTP/1.1 200 OK").count(), 2, "{answers}");
    });
}

#[test]
fn accepts_chunked_bodies() {
    run_http(async |http| {
        let request = put("Transfer-Encoding: chunked", "1\r\n{\r\n1\r\n}\r\n0\r\n\r\n");
        check_status(&http, &request, 200).await;
        let endless = "7ff\r\n".to_owned() + &"y".repeat(0x7ff) + "\r\n";
        check_status(&http, &put("Transfer-Encoding: chunked", &endless.repeat(33)), 413).await;
        check_status(&http, &put("Transfer-Encoding: chunked", "zz\r\n{}\r\n"), 400).await;
    });
}

#[test]
fn wrong_content_lengths_never_create_devices() {
    run_http(async |http| {
        // The announced size is too large: the rest never arrives.
        check_status(&http, &put("Content-Length: 10", "{}"), 400).await;
        // The announced size is too small: the body is incomplete, and its rest is not a valid request.
        check_status(&http, &put("Content-Length: 1", "{}"), 400).await;
        // The announced size is above the limit: refused without reading.
        check_status(&http, &put("Content-Length: 99999999999", "{}"), 413).await;
        for length in [
            "Content-Length: -1",
            "Content-Length: two",
            "Content-Length: 2\r\nContent-Length: 3",
            "Content-Length: 99999999999999999999999",
        ] {
            check_status(&http, &put(length, "{}"), 400).await;
        }
    });
}

#[test]
fn disconnects_clients_that_do_not_complete_the_body() {
    run_paused(async |http| {
        let mut client = connect(http.context.clone());
        client.write_all(put("Content-Length: 10", "{").as_bytes()).await.unwrap();
        let answer = rest(&mut client).await;
        assert!(answer.starts_with("HTTP/1.1 408"), "{answer}");
    });
}

#[test]
fn closes_connections_with_incomplete_headers() {
    run_paused(async |http| {
        for start in
            ["", "G", "GET /dev", "PRI * HTTP/2.0\r\n\r\n", "GET /devices HTTP/1.1\r\nHost: x\r\n"]
        {
            let mut client = connect(http.context.clone());
            client.write_all(start.as_bytes()).await.unwrap();
            let ended = tokio::time::timeout(HEAD_TIME_MAX * 3, rest(&mut client)).await;
            assert!(ended.is_ok(), "{start:?} keeps its connection");
        }
        // One byte every ten seconds is too slow as well.
        let mut client = connect(http.context.clone());
        let drip = async {
            while client.write_all(b"G").await.is_ok() {
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        };
        assert!(tokio::time::timeout(HEAD_TIME_MAX * 3, drip).await.is_ok());
    });
}

#[test]
fn refuses_headers_that_are_too_large() {
    run_http(async |http| {
        let request = format!("GET /devices HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(HEAD_BYTES_MAX));
        check_status(&http, &request, 431).await;
        check_status(&http, "nonsense\r\n\r\n", 400).await;
    });
}

#[test]
fn draining_closes_idle_connections() {
    run_http(async |http| {
        let (drain, draining) = watch::channel(false);
        let mut client = connect(HttpContext { draining, ..http.context.clone() });
        client.write_all(put("Content-Length: 2", "{}").as_bytes()).await.unwrap();
        let mut first = [0; 15];
        client.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"HTTP/1.1 200 OK");
        drain.send(true).unwrap();
        rest(&mut client).await;
    });
}

#[test]
fn disconnects_clients_that_do_not_read_the_response() {
    run_paused(async |http| {
        let (mut client, server) = duplex(512);
        let served = tokio::spawn(speak_http(server, PEER.into(), Arc::new(http.context.clone())));
        let ask = put("Content-Length: 2", "[]");
        let asking = async { while client.write_all(ask.as_bytes()).await.is_ok() {} };
        let ended = async { tokio::join!(asking, served).1 };
        tokio::time::timeout(SEND_STALL_MAX * 3, ended).await.expect("let go").unwrap();
    });
}

#[test]
fn disconnects_http_2_clients_that_do_not_accept_the_response() {
    run_paused(async |http| {
        let (client, server) = duplex(64 * 1024);
        let served = tokio::spawn(speak_http(server, PEER.into(), Arc::new(http.context.clone())));
        // Answers pings.
        let (mut sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(0_u32)
            .handshake(TokioIo::new(client))
            .await
            .unwrap();
        tokio::spawn(connection);
        let response = sender.send_request(request("GET", "devices", "")).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        tokio::time::timeout(SEND_STALL_MAX * 4, served).await.expect("disconnected").unwrap();
    });
}

struct Teapot;

impl UpgradeHandler for Teapot {
    fn wants(&self, request: &Request<Incoming>) -> bool {
        request.uri().path() == "/teapot"
    }

    fn upgrade(&self, _request: &Request<Incoming>) -> (Reply, Option<Serve>) {
        let mut reply = Reply::default();
        *reply.status_mut() = StatusCode::IM_A_TEAPOT;
        (reply, None)
    }
}

#[test]
fn passes_upgrades_to_their_handler() {
    run_http(async |http| {
        for (path, status) in [("/teapot", 418), ("/devices", 401)] {
            let mut client =
                connect(HttpContext { upgrade: Some(Arc::new(Teapot)), ..http.context.clone() });
            let request = format!("GET {path} HTTP/1.1\r\n\r\n");
            client.write_all(request.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            let answer = rest(&mut client).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {answer}");
        }
    });
}

#[test]
fn http_2_supports_concurrent_requests() {
    run_http(async |http| {
        let sender = handshake(connect(http.context.clone())).await;
        let put = |n: usize, body: String| {
            let mut sender = sender.clone();
            let request = request("PUT", &format!("devices/d{n}"), body);
            async move { sender.send_request(request).await.unwrap().status().as_u16() }
        };
        let created = futures_util::future::join_all((0..100).map(|n| put(n, "{}".into()))).await;
        assert_eq!(created, [200; 100]);
        assert_eq!(put(200, "x".repeat(70_000)).await, 413);
        assert_eq!(put(201, "{".into()).await, 400);
        assert_eq!(put(202, "{}".into()).await, 200);
    });
}

#[test]
fn http_2_limits_the_requests_that_continue_after_a_reset() {
    run(|| async {
        let disks = Disks::new();
        let hub = TestHub::start(&disks, Default::default()).await;
        hub.create("d").await;
        let mut sender = handshake(connect(context(hub.frontend_router()))).await;

        disks.set_stalled(true);
        for _ in 0..2 * H2_DETACHED_MAX {
            let message = sender.send_request(request("POST", "devices/d/messages/events", ""));
            // The hub has begun the message when it answers a later request.
            sender.send_request(request("GET", "unknown", "")).await.unwrap();
            drop(message);
        }
        sender.send_request(request("GET", "unknown", "")).await.unwrap();
        disks.set_stalled(false);
        let last =
            sender.send_request(request("POST", "devices/d/messages/events", "")).await.unwrap();
        assert_eq!(last.status(), StatusCode::NO_CONTENT);
        assert_eq!(hub.events(0).await.len(), H2_DETACHED_MAX + 1);
    });
}

/// Sends a request in pieces, each after the hub has read the previous one. Returns the response, or the error when
/// reading it.
async fn send_all_then_read(http: &Frontend, request: &str, buffer: usize) -> String {
    let (mut client, server) = duplex(buffer);
    tokio::spawn(speak_http(server, PEER.into(), Arc::new(http.context.clone())));
    client.write_all(request.as_bytes()).await.expect("the hub takes all of it");
    rest(&mut client).await
}

#[test]
fn clients_receive_the_error_after_sending_a_refused_body() {
    run_http(async |http| {
        let body = "y".repeat(300_000);
        let length = format!("Connection: close\r\nContent-Length: {}", body.len());
        let large = put(&length, &body);
        assert!(send_all_then_read(&http, &large, 512).await.starts_with("HTTP/1.1 413"));
        let forged = large.replace("skn=iothubowner", "skn=nobody");
        assert!(send_all_then_read(&http, &forged, 512).await.starts_with("HTTP/1.1 401"));
    });
}

#[test]
fn expect_100_continue_is_answered_immediately() {
    run_http(async |http| {
        let mut client = connect(http.context.clone());
        let length = "Connection: close\r\nExpect: 100-continue\r\nContent-Length: 300000";
        client.write_all(put(length, "").as_bytes()).await.unwrap();
        let answer = rest(&mut client).await;
        assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
        let mut client = connect(http.context.clone());
        let length = "Connection: close\r\nExpect: 100-continue\r\nContent-Length: 2";
        client.write_all(put(length, "").as_bytes()).await.unwrap();
        let mut go_on = [0; 25];
        client.read_exact(&mut go_on).await.unwrap();
        assert_eq!(&go_on, b"HTTP/1.1 100 Continue\r\n\r\n");
        client.write_all(b"{}").await.unwrap();
        assert!(rest(&mut client).await.starts_with("HTTP/1.1 200"));
    });
}
