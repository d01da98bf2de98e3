//! Small blobs are in the replicated state, and larger ones are files.

use ironhub_domain::blob::record::SMALL_BLOB_BYTES_MAX;

use super::*;

#[tokio::test]
async fn a_small_blob_is_one_command_and_a_larger_one_is_a_file() {
    let endpoint = Endpoint::new();
    let commands = || endpoint.node.state.commands.load(Ordering::Relaxed);
    let before = commands();
    let small = "x".repeat(SMALL_BLOB_BYTES_MAX);
    let etag = endpoint.put("d1/a", small.clone()).await.header("etag").to_owned();
    assert_eq!((commands(), endpoint.files()), (before + 1, 0));
    let part = endpoint.get("d1/a", "\nRange: bytes=1-3\nx-ms-range-get-content-md5: true").await;
    assert_eq!((part.status, part.text(), part.header("etag")), (206, "xxx", etag.as_str()));
    assert_eq!(part.header("content-md5"), "9WGq9u8L8U1CCLtGpMyzrQ==");

    let larger = small + "x";
    assert_eq!(endpoint.put("d1/a", larger.clone()).await.summary(), "201");
    assert_eq!(endpoint.files(), 1);
    assert_eq!(endpoint.get("d1/a", "").await.text(), larger);
    assert_eq!(endpoint.put("d1/a", "").await.summary(), "201");
    assert_eq!(endpoint.used_files(), 0);
    assert_eq!(endpoint.get("d1/a", "").await.text(), "");
}

#[tokio::test]
async fn lease_expires_by_the_lease_clock() {
    let endpoint = Endpoint::new();
    endpoint.put("d1/a", "").await;
    let url = endpoint.url("d1/a", "comp=lease&");
    let acquire = format!("PUT {url}\nx-ms-lease-action: acquire\nx-ms-lease-duration: 15");
    endpoint.check(&acquire, "", "201").await;
    endpoint.node.state.clock.fetch_add(14_999, Ordering::Relaxed);
    assert_eq!(endpoint.get("d1/a", "").await.header("x-ms-lease-state"), "leased");
    endpoint.check(&acquire, "", "409 LeaseAlreadyPresent").await;
    endpoint.node.state.clock.fetch_add(1, Ordering::Relaxed);
    assert_eq!(endpoint.get("d1/a", "").await.header("x-ms-lease-state"), "expired");
    endpoint.check(&acquire, "", "201").await;
}

#[tokio::test]
async fn a_node_grants_no_lease_before_it_knows_the_lease_clock() {
    let endpoint = Endpoint::new();
    endpoint.put("d1/a", "").await;
    let (url, state) = (endpoint.url("d1/a", "comp=lease&"), &endpoint.node.state);
    let acquire = format!("PUT {url}\nx-ms-lease-action: acquire\nx-ms-lease-duration: 15");
    state.clock_of_hub.store(u64::MAX, Ordering::Relaxed);
    endpoint.check(&acquire, "", "503 ServerBusy").await;
    let later = state.clock.load(Ordering::Relaxed) + 60_000;
    state.clock_of_hub.store(later, Ordering::Relaxed);
    endpoint.check(&acquire, "", "201").await;
    state.clock.store(later + 14_999, Ordering::Relaxed);
    assert_eq!(endpoint.get("d1/a", "").await.header("x-ms-lease-state"), "leased");
}
