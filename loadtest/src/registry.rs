//! Registers devices before a run with `PUT /devices/{id}` (service-protocols.md 2.3).
//!
//! The requests contain no keys, so the hub generates them. Existing devices (status 409) are not changed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use indicatif::ProgressBar;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::http::{HttpConnection, HttpError, REQUEST_TIMEOUT, Response};
use crate::sas;
use crate::target::{Fleet, TargetError, TlsTarget};

/// Number of connections.
const CONCURRENCY: usize = 8;
/// Attempts per device after status 429, 500 or 503, or after a connection error.
const ATTEMPTS_MAX: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("PUT /devices/{id} failed with status {status}: {text}{}", hint(*.status))]
    Refused {
        status: u16,
        id: String,
        /// The start of the response body.
        text: String,
    },
    #[error("cannot register {id} at {address}: {cause}")]
    Io {
        id: String,
        address: SocketAddr,
        /// The error of the last attempt.
        cause: HttpError,
    },
    #[error("internal error: a registration task panicked")]
    Task,
}

fn hint(status: u16) -> &'static str {
    match status {
        401 | 403 => " (--create needs iothubowner or registryReadWrite)",
        _ => "",
    }
}

/// The number of new and existing devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceCounts {
    pub created: u64,
    pub existing: u64,
}

struct Work {
    fleet: Arc<Fleet>,
    tls: TlsTarget,
    address: SocketAddr,
    host: String,
    token: String,
    count: usize,
    next: AtomicUsize,
    created: AtomicU64,
    bar: ProgressBar,
}

/// Registers the devices `0..count` of the fleet.
pub async fn create(
    fleet: Arc<Fleet>,
    count: usize,
    address: SocketAddr,
    tls: TlsTarget,
    bar: ProgressBar,
) -> Result<DeviceCounts, RegistryError> {
    let (host, token) = fleet.registry_login(sas::expiry_from_now())?;
    let next = AtomicUsize::new(0);
    let created = AtomicU64::new(0);
    let work = Work { fleet, tls, address, host, token, count, next, created, bar };
    let work = Arc::new(work);
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENCY.min(count) {
        tasks.spawn(register_devices(work.clone()));
    }
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|_| RegistryError::Task)??;
    }
    work.bar.finish_and_clear();
    let created = work.created.load(Ordering::Relaxed);
    Ok(DeviceCounts { created, existing: count as u64 - created })
}

async fn register_devices(work: Arc<Work>) -> Result<(), RegistryError> {
    let mut connection = None;
    loop {
        let index = work.next.fetch_add(1, Ordering::Relaxed);
        if index >= work.count {
            return Ok(());
        }
        let id = work.fleet.id(index);
        if register(&work, &id, &mut connection).await? {
            work.created.fetch_add(1, Ordering::Relaxed);
        }
        work.bar.inc(1);
    }
}

type Connection = HttpConnection<tokio_rustls::client::TlsStream<TcpStream>>;

/// Returns true if the device was created, and false if it exists.
async fn register(
    work: &Work,
    id: &str,
    connection: &mut Option<Connection>,
) -> Result<bool, RegistryError> {
    let request = put_device(&work.host, &work.token, id);
    let mut attempts = 0;
    loop {
        attempts += 1;
        let exchanged = timeout(REQUEST_TIMEOUT, exchange(work, connection, &request)).await;
        match exchanged.unwrap_or(Err(HttpError::Timeout)) {
            Ok(Response { status: 200 | 201, .. }) => return Ok(true),
            Ok(Response { status: 409, .. }) => return Ok(false),
            Ok(Response { status: 429 | 500 | 503, .. }) if attempts < ATTEMPTS_MAX => {}
            Ok(Response { status, body, .. }) => {
                let text = String::from_utf8_lossy(&body).chars().take(300).collect();
                return Err(RegistryError::Refused { status, id: id.to_owned(), text });
            }
            Err(_) if attempts < ATTEMPTS_MAX => *connection = None,
            Err(cause) => {
                return Err(RegistryError::Io { id: id.to_owned(), address: work.address, cause });
            }
        }
        sleep(Duration::from_millis(100 << attempts)).await;
    }
}

async fn exchange(
    work: &Work,
    connection: &mut Option<Connection>,
    request: &[u8],
) -> Result<Response, HttpError> {
    let mut open = match connection.take() {
        Some(open) => open,
        None => {
            let tcp = TcpStream::connect(work.address).await?;
            tcp.set_nodelay(true)?;
            let name = work.tls.server.clone();
            HttpConnection::new(work.tls.connector.connect(name, tcp).await?)
        }
    };
    let response = open.exchange(request).await?;
    if response.keep_alive {
        *connection = Some(open);
    }
    Ok(response)
}

fn put_device(host: &str, token: &str, id: &str) -> Vec<u8> {
    let body = serde_json::json!({
        "deviceId": id, "status": "enabled", "authentication": { "type": "sas" },
    })
    .to_string();
    format!(
        "PUT /devices/{}?api-version=2021-04-12 HTTP/1.1\r\nHost: {host}\r\nAuthorization: {token}\r\n\
         Content-Type: application/json; charset=utf-8\r\nContent-Length: {}\r\n\
         User-Agent: ironhub-loadtest\r\n\r\n{body}",
        sas::percent_encode(id),
        body.len()
    )
    .into_bytes()
}

#[cfg(test)]
mod tests;
