//! One device cannot prevent others from using the storage: limits on lists, transfers and storage, and expiry.

use std::time::Duration;

use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::containers::check;
use super::sockets::connect;
use super::*;
use crate::quota::FILE_BYTES;
use crate::transfer_slots::{STALLED_TIME, TRANSFERS_PER_DEVICE_MAX};

/// Makes a test fail instead of hanging.
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn stalled_requests_do_not_block_lists_or_other_devices() {
    let endpoint = Endpoint::new();
    // The hub answers `100 Continue` to a request that got a slot, so no request of this test has to guess the order.
    let mut idle = Vec::new();
    let fill = async {
        loop {
            let extra = if idle.len() % 2 == 0 { "comp=blocklist&" } else { "" };
            let url = endpoint.url("slow/a", extra);
            let mut client = connect(&endpoint);
            let request = format!(
                "PUT {url} HTTP/1.1\r\nHost: h\r\nx-ms-blob-type: BlockBlob\r\n\
                 Transfer-Encoding: chunked\r\nExpect: 100-continue\r\n\r\n"
            );
            client.write_all(request.as_bytes()).await.unwrap();
            let mut status = [0; 12];
            client.read_exact(&mut status).await.unwrap();
            if status != *b"HTTP/1.1 100" {
                assert_eq!(status, *b"HTTP/1.1 503");
                break;
            }
            idle.push(client);
        }
    };
    tokio::time::timeout(PATIENCE, fill).await.expect("one device takes all places");
    assert_eq!(idle.len(), TRANSFERS_PER_DEVICE_MAX);
    assert_eq!(endpoint.put("slow/b", "x").await.summary(), "503 ServerBusy");
    let others = async {
        assert_eq!(endpoint.put("quick/a", "x").await.summary(), "201");
        assert_eq!(endpoint.put_block("quick/b", "AAAA", "x").await.summary(), "201");
        let xml = "<BlockList><Latest>AAAA</Latest></BlockList>";
        assert_eq!(endpoint.put_list("quick/b", xml).await.summary(), "201");
        check(&endpoint, "GET /ironhub-uploads?restype=container&comp=list", "200").await;
    };
    tokio::time::timeout(PATIENCE, others)
        .await
        .expect("others wait for a device that sends nothing");
}

fn with_quota(bytes: u64) -> Endpoint {
    let endpoint = Endpoint::new();
    endpoint.service.quota.set_max(Some(bytes), false);
    endpoint
}

#[tokio::test]
async fn deleting_blobs_frees_the_quota_of_a_device() {
    let endpoint = with_quota(2 * FILE_BYTES + 100);
    let full = "403 UploadQuotaExceeded";
    assert_eq!(endpoint.put("d1/a", "x".repeat(90)).await.summary(), "201");
    assert_eq!(endpoint.put("d1/b", "x".repeat(11)).await.summary(), full);
    assert_eq!(endpoint.put_block("d1/b", "AAAA", "x".repeat(10)).await.summary(), "201");
    assert_eq!(endpoint.put_block("d1/b", "BBBB", "").await.summary(), full);
    assert_eq!(endpoint.put("d2/a", "x".repeat(90)).await.summary(), "201");

    let name = BlobName::new("d1/a".into()).unwrap();
    let uploads = endpoint.service.containers.uploads();
    uploads.delete(&name, Default::default(), uploads.stamp(NOW)).await.unwrap();
    assert_eq!(endpoint.put_block("d1/b", "BBBB", "x".repeat(90)).await.summary(), "201");
}

#[tokio::test]
async fn repeated_and_abandoned_uploads_do_not_use_up_the_quota() {
    let endpoint = with_quota(2 * FILE_BYTES + 100);
    let half = "x".repeat(50);
    let xml = "<BlockList><Latest>AAAA</Latest><Latest>BBBB</Latest></BlockList>";
    // An earlier URL for the same blob, with other block ids.
    let resource = Resource::Blob(endpoint.service.containers.uploads_name(), "d1/c");
    let token = endpoint.service.key.current().token(resource, UPLOAD, UnixMs(UNTIL.0 - 1000));
    for blob in ["d1/a", "d1/b"] {
        assert_eq!(endpoint.put_block(blob, "AAAA", half.clone()).await.summary(), "201");
    }
    let earlier = format!("PUT /{CONTAINER}/d1/c{token}&comp=block&blockid=ZZZZ");
    endpoint.check(&earlier, half.clone(), "201").await;
    for _upload in 0..3 {
        for block in ["AAAA", "AAAA", "BBBB", "BBBB"] {
            assert_eq!(endpoint.put_block("d1/c", block, half.clone()).await.summary(), "201");
        }
        assert_eq!(endpoint.put_list("d1/c", xml).await.summary(), "201");
    }
    assert_eq!(endpoint.used_files(), 2);
    // Neither an appended nor a repeated block may exceed the quota.
    assert_eq!(endpoint.put_block("d1/c", "CCCC", half).await.summary(), "201");
    let long = xml.replace("<Latest>BBBB</Latest>", &"<Latest>CCCC</Latest>".repeat(400));
    assert_eq!(endpoint.put_list("d1/c", &long).await.summary(), "403 UploadQuotaExceeded");
    assert_eq!(endpoint.put("d1/d", "x").await.summary(), "403 UploadQuotaExceeded");
    assert_eq!(endpoint.used_files(), 3, "no block is dropped in vain");
}

#[tokio::test(start_paused = true)]
async fn broken_connections_do_not_keep_the_quota_or_the_slots_of_their_device() {
    for (quota, transfers) in [(FILE_BYTES + 100, 1), (u64::MAX, TRANSFERS_PER_DEVICE_MAX)] {
        let endpoint = with_quota(quota);
        let request = Request::put(endpoint.url("d1/a", "")).header("x-ms-blob-type", "BlockBlob");
        let (head, ()) = request.body(()).unwrap().into_parts();
        for _ in 0..transfers {
            let silent = StreamBody::new(stream::pending::<Result<Frame<Bytes>, io::Error>>());
            let mut request = Request::from_parts(head.clone(), silent);
            let connection = Abort::default();
            request.extensions_mut().insert(connection.clone());
            let service = endpoint.service.clone();
            tokio::spawn(async move {
                tokio::select! {
                    _ = handle(request, &service, NOW) => {}
                    () = connection.wait() => {}
                }
            });
        }
        tokio::time::sleep(STALLED_TIME * 2).await;
        assert_eq!(endpoint.put("d1/a", "x").await.summary(), "201");
    }
}

#[tokio::test]
async fn copies_and_lists_of_blocks_have_the_limits_of_uploads() {
    let endpoint = with_quota(2 * FILE_BYTES + 100);
    assert_eq!(endpoint.put("d1/a", "x".repeat(60)).await.summary(), "201");
    let source = format!("https://hub.test{}", endpoint.url("d1/a", ""));
    let copy = |to: &str| {
        format!("PUT {}\nhost: hub.test\nx-ms-copy-source: {source}", endpoint.url(to, ""))
    };
    endpoint.check(&copy("d1/b"), "", "403 UploadQuotaExceeded").await;
    assert_eq!(endpoint.put_block("d1/c", "AAAA", "x").await.summary(), "201");
    endpoint.node.free.store(RESERVE - 1, Ordering::Relaxed);
    let list = endpoint.put_list("d1/c", "<BlockList><Latest>AAAA</Latest></BlockList>").await;
    assert_eq!(list.summary(), "507 InsufficientStorage");
}

#[tokio::test]
async fn files_expire_after_the_retention_time() {
    let endpoint = Endpoint::new();
    *endpoint.service.retention_ms.lock() = Some(1000);
    assert_eq!(endpoint.put("d1/a", "x").await.summary(), "201");
    endpoint.service.sweep(NOW).await.unwrap();
    assert_eq!(endpoint.get("d1/a", "").await.text(), "x");
    let expired = async {
        while endpoint.get("d1/a", "").await.summary() == "200" {
            endpoint.service.sweep(UnixMs(NOW.0 + 60_000)).await.unwrap();
        }
    };
    tokio::time::timeout(PATIENCE, expired).await.expect("it never expires");
}

#[tokio::test]
async fn uncommitted_blocks_expire_with_their_url() {
    let endpoint = Endpoint::new();
    assert_eq!(endpoint.put_block("d1/a", "AAAA", "x").await.summary(), "201");
    for (now, files) in [(UnixMs(UNTIL.0 - 1), 1), (UNTIL, 0)] {
        endpoint.service.sweep(now).await.unwrap();
        assert_eq!(endpoint.used_files(), files);
    }
}
