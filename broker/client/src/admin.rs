//! Client of the admin listener of a node, which has neither TLS nor authentication.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::Request;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ClientError;

/// Time limit for a complete response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response: the state of a cluster with 1,024 partitions.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Sends a GET request to `address` (`HOST:PORT`). Returns the body of a response with status 200.
pub async fn get(address: &str, path: &str) -> Result<Bytes, ClientError> {
    let waited = RESPONSE_TIMEOUT;
    timeout(waited, exchange(address, path))
        .await
        .map_err(|_| ClientError::timeout(address, waited))?
}

async fn exchange(address: &str, path: &str) -> Result<Bytes, ClientError> {
    let stream = TcpStream::connect(address)
        .await
        .map_err(|source| ClientError::Connect { address: address.to_owned(), source })?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| ClientError::bad_reply(address, error))?;
    // This task processes the connection. Its errors are returned by the sender.
    tokio::spawn(connection);
    let request = Request::get(path)
        .header(HOST, address)
        .body(Empty::<Bytes>::new())
        .map_err(|error| ClientError::bad_reply(address, error))?;
    let reply = sender
        .send_request(request)
        .await
        .map_err(|error| ClientError::bad_reply(address, error))?;
    let status = reply.status().as_u16();
    let body = Limited::new(reply.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|error| ClientError::bad_reply(address, error))?.to_bytes();
    match status {
        200 => Ok(body),
        _ => Err(ClientError::Refused {
            status,
            name: "admin listener".into(),
            message: String::from_utf8_lossy(&body).into_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn check(response: &'static str, expected: Result<&str, &str>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.unwrap();
            assert!(request[..length].starts_with(b"GET /ca.pem HTTP/1.1\r\n"));
            stream.write_all(response.as_bytes()).await.unwrap();
        });
        match (get(&address, "/ca.pem").await, expected) {
            (Ok(body), Ok(expected)) => assert_eq!(body, expected),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (outcome, _) => panic!("{outcome:?}"),
        }
        server.await.unwrap();
    }

    #[tokio::test]
    async fn only_status_200_is_a_success() {
        check("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\npem", Ok("pem")).await;
        check("HTTP/1.1 404 Not Found\r\ncontent-length: 4\r\n\r\nnone", Err("HTTP 404")).await;
        check("no HTTP", Err("unexpected response")).await;
    }
}
