//! An upload URL becomes invalid when the device's credential is removed.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ironhub_domain::auth::CredentialMark;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::sockets::connect;
use super::*;
use crate::Validity;

const CREDENTIAL: CredentialMark = CredentialMark([7; 17]);

/// An endpoint, and a flag that says whether the credential of the device `d1` is valid.
fn endpoint() -> (Endpoint, Arc<AtomicBool>) {
    let endpoint = Endpoint::new();
    let good = Arc::new(AtomicBool::new(true));
    let is_good = good.clone();
    endpoint.service.check_credentials(Arc::new(move |device, credential| {
        assert_eq!((device, credential), ("d1", CREDENTIAL));
        let is_valid = is_good.load(Ordering::Relaxed);
        Box::pin(async move { if is_valid { Validity::Valid } else { Validity::Revoked } })
    }));
    (endpoint, good)
}

fn url(endpoint: &Endpoint, blob: &str) -> String {
    let name = BlobName::new(blob.into()).unwrap();
    let token = endpoint.service.upload_token(&name, UNTIL, CREDENTIAL);
    format!("/{CONTAINER}/{}{token}", name.url_path())
}

#[tokio::test]
async fn upload_url_is_valid_as_long_as_the_credential() {
    let (endpoint, good) = endpoint();
    let url = url(&endpoint, "d1/a");
    let put = format!("PUT {url}\nx-ms-blob-type: BlockBlob");
    endpoint.check(&put, "x", "201").await;
    assert_eq!(endpoint.ask(&format!("GET {url}"), "").await.text(), "x");
    for forged in [url.replacen("&si=", "&si=0", 1), url.replacen("&si=", "&is=", 1)] {
        endpoint.check(&format!("GET {forged}"), "", "403 AuthenticationFailed").await;
    }
    good.store(false, Ordering::Relaxed);
    endpoint.check(&put, "y", "403 AuthenticationFailed").await;
    endpoint.check(&format!("GET {url}"), "", "403 AuthenticationFailed").await;
}

#[tokio::test]
async fn running_transfer_ends_when_the_credential_is_removed() {
    let (endpoint, good) = endpoint();
    let mut client = connect(&endpoint);
    let head = format!(
        "PUT {} HTTP/1.1\r\nHost: h\r\nx-ms-blob-type: BlockBlob\r\nExpect: 100-continue\r\n\
         Content-Length: 1000\r\n\r\n",
        url(&endpoint, "d1/a")
    );
    client.write_all(head.as_bytes()).await.unwrap();
    let mut go = [0; 25];
    client.read_exact(&mut go).await.unwrap();
    assert_eq!(&go, b"HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"half").await.unwrap();
    good.store(false, Ordering::Relaxed);
    let mut answer = [0; 12];
    let answered = tokio::time::timeout(Duration::from_secs(60), client.read_exact(&mut answer));
    answered.await.expect("it goes on").unwrap();
    assert_eq!(&answer, b"HTTP/1.1 403");
}
