//! Client of the admin listener of a node, which has neither TLS nor authentication.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HOST;
use hyper::{Request, Uri};
use tokio::net::TcpStream;

use super::http::{Connector, HttpClient, HttpError};
use super::{ClientError, Stream};

/// Time limit for a complete response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a response: the state of a cluster with 1,024 partitions.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Sends a GET request to `address` (`HOST:PORT`). Returns the body of a response with status 200.
pub async fn get(address: &str, path: &str) -> Result<Bytes, ClientError> {
    let request = Request::get(path)
        .header(HOST, address)
        .body(Full::default())
        .map_err(|error| ClientError::bad_reply(address, error))?;
    let http = HttpClient::new(AdminListener(address.to_owned()));
    let reply = http.fetch(request, RESPONSE_BYTES_MAX, RESPONSE_TIMEOUT).await?;
    let (status, body) = (reply.status().as_u16(), reply.into_body());
    match status {
        200 => Ok(body),
        _ => Err(ClientError::Refused {
            status,
            name: "admin listener".into(),
            message: String::from_utf8_lossy(&body).into_owned(),
        }),
    }
}

struct AdminListener(String);

impl Connector for AdminListener {
    type Error = ClientError;

    async fn connect(&self, _: &Uri) -> Result<Box<dyn Stream>, ClientError> {
        match TcpStream::connect(&self.0).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(source) => Err(ClientError::Connect { address: self.0.clone(), source }),
        }
    }

    fn explain(&self, error: HttpError) -> ClientError {
        ClientError::http(&self.0, error)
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
