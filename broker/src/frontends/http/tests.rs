//! Tests of the frontend without sockets, on the test hub.

mod bad_input;
mod head;
mod registry_calls;
mod scans;
mod sockets;

use std::sync::Arc;

use http_body_util::{BodyExt, Full};
use hyper::{Request, StatusCode};
use serde_json::Value;
use tokio::sync::watch;

use super::{HttpContext, handle};
use crate::hub::test_hub::{Disks, HOST, POLICY_KEY, TestHub, run};
use crate::router::Router;

/// In the year 2100.
const FAR_FUTURE: u64 = 4_102_444_800;

fn context(router: Router) -> HttpContext {
    // Without a sender, the hub never drains.
    let draining = watch::channel(false).1;
    HttpContext {
        router,
        upgrade: None,
        blob: None,
        settings: Default::default(),
        cluster: None,
        makes_certificates: false,
        draining,
        login: Default::default(),
        provider: Default::default(),
    }
}

/// Creates a token of a policy for the whole hub.
fn token(policy: &str) -> String {
    scoped_token(policy, HOST, FAR_FUTURE)
}

fn scoped_token(policy: &str, resource: &str, expiry: u64) -> String {
    use crate::client::sas::{KeyForm, token};
    token(resource, policy, POLICY_KEY, KeyForm::Decoded, expiry).unwrap()
}

/// Runs a test with a new frontend.
fn run_http(test: impl AsyncFnOnce(Frontend)) {
    run(|| async { test(Frontend::new().await).await });
}

/// The HTTP frontend of a test hub without devices.
struct Frontend {
    context: HttpContext,
    _hub: TestHub,
}

struct Answer {
    status: StatusCode,
    error_code: String,
    etag: String,
    body: Value,
}

impl Answer {
    /// Returns `status`, or `status code` for an error, after checking that header and body have the same code.
    fn summary(&self) -> String {
        match self.body["errorCode"].as_u64() {
            Some(code) => format!("{} {code}", self.status.as_u16()),
            None => self.status.as_u16().to_string(),
        }
    }
}

impl Frontend {
    async fn new() -> Self {
        let hub = TestHub::start(&Disks::new(), Default::default()).await;
        Self { context: context(hub.frontend_router()), _hub: hub }
    }

    /// `request` is `METHOD /path`, followed by one header per line.
    async fn ask_with(&self, request: &str, body: impl Into<Vec<u8>>) -> Answer {
        let mut lines = request.lines();
        let (method, path) = lines.next().unwrap().split_once(' ').unwrap();
        let mut builder = Request::builder().method(method).uri(path);
        for line in lines {
            let (name, value) = line.trim().split_once(": ").unwrap();
            builder = builder.header(name, value);
        }
        let request = builder.body(Full::from(body.into())).unwrap();
        let reply = handle(request, &self.context).await;
        let header = |name| {
            let value = reply.headers().get(name).map(|value| value.to_str().unwrap());
            value.unwrap_or_default().to_owned()
        };
        let status = reply.status();
        let error_code = header("iothub-errorcode");
        let etag = header("etag");
        let body = reply.into_body().collect().await.unwrap().to_bytes();
        let body: Value =
            if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() };
        let answer = Answer { status, error_code, etag, body };
        if !answer.status.is_success() {
            answer.assert_error_form();
        }
        answer
    }

    /// Sends a request with a JSON body and all permissions.
    async fn ask(&self, request: &str, body: &str) -> Answer {
        let authorization = token("iothubowner");
        self.ask_with(&format!("{request}\nAuthorization: {authorization}"), body).await
    }
}

impl Answer {
    /// The header and body must have the same code, and there must be a tracking id (service-protocols.md 2.2).
    fn assert_error_form(&self) {
        let message = self.body["Message"].as_str().unwrap();
        let (code, text) = message.split_once(';').unwrap();
        assert_eq!(code, format!("ErrorCode:{}", self.error_code));
        assert!(!text.is_empty());
        let exception = self.body["ExceptionMessage"].as_str().unwrap();
        assert!(exception.starts_with("Tracking ID:") && exception.contains("-TimeStamp:"));
        let number = self.body["errorCode"].as_u64().unwrap();
        assert_eq!(number / 1000, u64::from(self.status.as_u16()));
    }
}
