//! Tests access to a container of the hub by its URL: on disk, and over HTTP as from another hub.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac};
use ironhub_client::percent;
use ironhub_net::outbound::Networks;
use sha2::Sha256;

use super::lines::LINE_BYTES_MAX;
use super::*;
use crate::ContainerName;
use crate::sas::{ALL, Resource, SasError};
use crate::service::ACCOUNT;
use crate::test_state::{Endpoint, NOW, UNTIL};

fn outbound() -> Outbound {
    Outbound::new(Networks::parse(["127.0.0.1"]).unwrap(), None).unwrap()
}

impl Endpoint {
    fn container_url(&self, permissions: &str) -> String {
        let name = ContainerName::new("exports").unwrap();
        let token =
            self.service.key.current().token(Resource::Container(&name), permissions, UNTIL);
        format!("https://hub.test/{ACCOUNT}/{name}{token}")
    }

    fn open(&self, permissions: &str) -> SasContainer {
        self.open_url(&self.container_url(permissions), NOW).unwrap()
    }

    fn open_url(&self, url: &str, now: UnixMs) -> Result<SasContainer, BlobError> {
        SasContainer::open(&self.service, "hub.test", url, &outbound(), now)
    }

    async fn delete_blob(&self) {
        let exports =
            self.service.containers.get(&ContainerName::new("exports").unwrap()).await.unwrap();
        exports.delete(&blob(), Default::default(), exports.stamp(NOW)).await.unwrap();
    }
}

fn blob() -> BlobName {
    BlobName::new("a folder/devices.txt".into()).unwrap()
}

async fn write(container: &SasContainer, text: &str) -> Result<u64, BlobError> {
    let mut writer = container.write(&blob(), NOW).await?;
    writer.write(text.as_bytes()).await?;
    writer.finish(NOW).await
}

async fn read(container: &SasContainer) -> Result<Vec<String>, BlobError> {
    let mut lines = container.read_lines(&blob(), NOW).await?;
    let mut found = Vec::new();
    while let Some(line) = lines.next().await? {
        found.push(line);
    }
    Ok(found)
}

#[tokio::test]
async fn client_can_sign_the_url_with_the_account_key() {
    let hub = Endpoint::new();
    let key = STANDARD.decode(hub.service.key.current().account_key()).unwrap();
    let version = "2021-12-02";
    let until = "2026-01-02T04:00:00Z";
    let resource = format!("/blob/{ACCOUNT}/exports");
    let signed =
        ["rcw", "", until, &resource, "", "", "", version, "c", "", "", "", "", "", "", ""];
    let mut mac = <Hmac<Sha256> as Mac>::new_from_slice(&key).unwrap();
    mac.update(signed.join("\n").as_bytes());
    let signature = percent::encode(&STANDARD.encode(mac.finalize().into_bytes()));
    let query = format!("sv={version}&sr=c&sp=rcw&se={until}&sig={signature}");
    // The SDKs use these addresses for the storage of a hub named localhost.
    for host in ["localhost", "127.0.0.1:8443"] {
        let url = format!("https://{host}/{ACCOUNT}/exports?{query}");
        let container =
            SasContainer::open(&hub.service, "localhost", &url, &outbound(), NOW).unwrap();
        assert_eq!(write(&container, "a").await.unwrap(), 1);
        assert_eq!(read(&container).await.unwrap(), ["a"]);
    }
}

#[tokio::test]
async fn written_blob_is_read_line_by_line() {
    let hub = Endpoint::new();
    let container = hub.open(ALL);
    for (text, lines) in [
        ("", vec![]),
        ("a", vec!["a"]),
        ("a\n", vec!["a"]),
        ("a\r\n\nb\n\n", vec!["a", "", "b", ""]),
        ("\u{feff}ä\n€", vec!["\u{feff}ä", "€"]),
    ] {
        assert_eq!(write(&container, text).await.unwrap(), text.len() as u64);
        assert_eq!(read(&container).await.unwrap(), lines, "{text:?}");
    }
    hub.delete_blob().await;
    assert!(matches!(read(&container).await, Err(BlobError::NotFound)));
}

#[tokio::test]
async fn lines_can_span_several_pieces() {
    let hub = Endpoint::new();
    let container = hub.open(ALL);
    let lines: Vec<String> = (0..5000).map(|n| format!("{n:0>width$}", width = n % 997)).collect();
    let mut writer = container.write(&blob(), NOW).await.unwrap();
    for line in &lines {
        writer.write(line.as_bytes()).await.unwrap();
        writer.write(b"\n").await.unwrap();
    }
    let bytes = writer.finish(NOW).await.unwrap();
    assert_eq!(container.read(&blob(), NOW).await.unwrap().bytes(), bytes);
    assert_eq!(read(&container).await.unwrap(), lines);
}

#[tokio::test]
async fn dropped_writer_keeps_the_old_blob() {
    let hub = Endpoint::new();
    let container = hub.open(ALL);
    write(&container, "old").await.unwrap();
    let mut writer = container.write(&blob(), NOW).await.unwrap();
    writer.write(&vec![b'x'; 1 << 20]).await.unwrap();
    drop(writer);
    assert_eq!(read(&container).await.unwrap(), ["old"]);
}

#[tokio::test]
async fn too_long_lines_and_invalid_utf8_are_refused() {
    let hub = Endpoint::new();
    let container = hub.open(ALL);
    let longest = "x".repeat(LINE_BYTES_MAX);
    write(&container, &format!("{longest}\n{longest}")).await.unwrap();
    assert_eq!(read(&container).await.unwrap(), [longest.as_str(), &longest]);
    write(&container, &format!("{longest}x\n")).await.unwrap();
    assert!(matches!(read(&container).await, Err(BlobError::Line { .. })));
    let mut writer = container.write(&blob(), NOW).await.unwrap();
    writer.write(b"\xff\n").await.unwrap();
    writer.finish(NOW).await.unwrap();
    assert!(matches!(read(&container).await, Err(BlobError::Line { .. })));
}

#[tokio::test]
async fn token_is_limited_by_its_permissions_and_expiry() {
    let hub = Endpoint::new();
    // The container does not exist, and only a token with `c` may create it.
    let refused = write(&hub.open("rwdl"), "x").await;
    assert!(matches!(refused, Err(BlobError::ContainerNotFound)), "{refused:?}");
    write(&hub.open("c"), "first").await.unwrap();
    let again = write(&hub.open("c"), "second").await;
    assert!(matches!(again, Err(BlobError::AlreadyExists)), "{again:?}");
    write(&hub.open("w"), "second").await.unwrap();
    assert_eq!(read(&hub.open("r")).await.unwrap(), ["second"]);
    let no = Err::<(), _>(SasError::Permission);
    let shown = |outcome: Result<(), BlobError>| match outcome {
        Err(BlobError::Sas(error)) => Err(error),
        other => panic!("{other:?}"),
    };
    assert_eq!(shown(read(&hub.open("wl")).await.map(|_| ())), no);
    assert_eq!(shown(write(&hub.open("rl"), "x").await.map(|_| ())), no);
    let late = hub.open(ALL).read(&blob(), UNTIL).await.map(|_| ());
    assert_eq!(shown(late), Err(SasError::Expired));
    let expired = hub.open_url(&hub.container_url(ALL), UNTIL);
    assert_eq!(shown(expired.map(|_| ())), Err(SasError::Expired));
    let forged = hub.container_url("r").replace("sp=r", "sp=rwd");
    let forged = hub.open_url(&forged, NOW);
    assert_eq!(shown(forged.map(|_| ())), Err(SasError::Signature));
}

/// Serves the hub's endpoint on a loopback port, and opens the same container by that address.
#[cfg(feature = "cloud-storage")]
async fn over_the_wire(hub: &Endpoint, permissions: &str) -> SasContainer {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = hub.service.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            crate::test_state::serve(service.clone(), stream);
        }
    });
    let url =
        hub.container_url(permissions).replace("https://hub.test", &format!("http://{address}"));
    hub.open_url(&url, NOW).unwrap()
}

#[cfg(feature = "cloud-storage")]
#[tokio::test]
async fn external_container_is_read_and_written_over_http() {
    let hub = Endpoint::new();
    let here = hub.open(ALL);
    let there = over_the_wire(&hub, ALL).await;
    let refused = write(&there, "x").await;
    assert!(refused.is_err(), "nobody made the container: {refused:?}");
    for text in ["first\n", "", "second\nlines"] {
        write(&here, text).await.unwrap();
        assert_eq!(write(&there, text).await.unwrap(), text.len() as u64);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(read(&here).await.unwrap(), lines);
        assert_eq!(read(&there).await.unwrap(), lines);
    }
    // More than two pieces in each direction.
    let line = "0123456789abcde\n".repeat(1 << 12);
    let mut writer = there.write(&blob(), NOW).await.unwrap();
    for _ in 0..150 {
        writer.write(line.as_bytes()).await.unwrap();
    }
    assert_eq!(read(&here).await.unwrap(), ["second", "lines"], "nothing is seen of it yet");
    let bytes = writer.finish(NOW).await.unwrap();
    assert_eq!(bytes, 150 << 16);
    assert_eq!(there.read(&blob(), NOW).await.unwrap().bytes(), bytes);
    assert_eq!(read(&there).await.unwrap().len(), 150 << 12);
    assert_eq!(read(&here).await.unwrap(), read(&there).await.unwrap());

    // The blob is replaced while it is read.
    let mut reader = there.read(&blob(), NOW).await.unwrap();
    reader.next().await.unwrap().unwrap();
    write(&here, &line.repeat(150)).await.unwrap();
    assert!(matches!(reader.next().await, Err(BlobError::ConditionNotMet)));

    hub.delete_blob().await;
    assert!(matches!(there.read(&blob(), NOW).await.map(|_| ()), Err(BlobError::NotFound)));
    let reader_only = over_the_wire(&hub, "r").await;
    assert!(write(&reader_only, "x").await.is_err());
}
