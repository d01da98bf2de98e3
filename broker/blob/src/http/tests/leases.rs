//! Leases and copies over HTTP. Other tests cover their rules.

use super::containers::check;
use super::*;

const ID: &str = "11111111-2222-3333-4444-555555555555";

impl Endpoint {
    async fn lease(&self, blob: &str, headers: &str) -> Answer {
        let url = self.url(blob, "comp=lease&");
        self.ask(&format!("PUT {url}\nx-ms-lease-action: {headers}"), "").await
    }
}

#[tokio::test]
async fn a_leased_blob_is_written_by_its_holder_and_read_by_everybody() {
    let endpoint = Endpoint::new();
    let acquire = format!("acquire\nx-ms-lease-duration: 60\nx-ms-proposed-lease-id: {ID}");
    assert_eq!(endpoint.lease("d1/a", &acquire).await.summary(), "404 BlobNotFound");
    let etag = endpoint.put("d1/a", "first").await.header("etag").to_owned();
    let leased = endpoint.lease("d1/a", &acquire).await;
    assert_eq!((leased.summary().as_str(), leased.header("x-ms-lease-id")), ("201", ID));
    assert_eq!(leased.header("etag"), etag);
    let other = "acquire\nx-ms-lease-duration: 15";
    assert_eq!(endpoint.lease("d1/a", other).await.summary(), "409 LeaseAlreadyPresent");
    assert_eq!(endpoint.put("d1/a", "second").await.summary(), "412 LeaseIdMissing");
    assert_eq!(endpoint.put_block("d1/a", "AAAA", "x").await.summary(), "412 LeaseIdMissing");
    let url = endpoint.url("d1/a", "");
    // As `upload_blob(data, lease=lease)` of azure-storage-blob 12.31.1 (Python) writes it.
    let put = format!("PUT {url}\nx-ms-blob-type: BlockBlob\nIf-None-Match: *");
    endpoint.check(&put, "second", "412 LeaseIdMissing").await;
    let put = format!("{put}\nx-ms-lease-id: {ID}");
    endpoint.check(&put, "second", "201").await;
    let read = endpoint.get("d1/a", "").await;
    let state =
        ["status", "state", "duration"].map(|n| read.header(&format!("x-ms-lease-{n}")).to_owned());
    assert_eq!((read.text(), state), ("second", ["locked", "leased", "fixed"].map(str::to_owned)));
    let renew = format!("renew\nx-ms-lease-id: {ID}");
    assert_eq!(endpoint.lease("d1/a", &renew).await.summary(), "200");
    let broken = endpoint.lease("d1/a", "break\nx-ms-lease-break-period: 0").await;
    assert_eq!((broken.summary().as_str(), broken.header("x-ms-lease-time")), ("202", "0"));
    endpoint.check(&put, "third", "412 LeaseLost").await;
    assert_eq!(endpoint.put("d1/a", "third").await.summary(), "201");
    endpoint.check(&put, "x", "412 LeaseNotPresentWithBlobOperation").await;
    for wrong in ["take", "renew", "acquire", "acquire\nx-ms-lease-duration: 14"] {
        assert_eq!(endpoint.lease("d1/a", wrong).await.status, 400, "{wrong}");
    }
}

#[tokio::test]
async fn a_leased_container_is_deleted_by_its_holder_only() {
    let endpoint = Endpoint::new();
    let here = "/abc?restype=container";
    let ask = async |request: String, expected: &str| check(&endpoint, &request, expected).await;
    let lease = |action: &str| format!("PUT {here}&comp=lease\nx-ms-lease-action: {action}");
    let acquire = lease(&format!("acquire\nx-ms-lease-duration: 60\nx-ms-proposed-lease-id: {ID}"));
    let shown = format!("x-ms-lease-id: {ID}");
    let other = "x-ms-lease-id: 11111111-2222-3333-4444-666666666666";
    ask(acquire.clone(), "404 ContainerNotFound").await;
    let made = ask(format!("PUT {here}"), "201").await;
    ask(lease(&format!("renew\n{shown}")), "409 LeaseIdMismatchWithLeaseOperation").await;
    let refused = "412 LeaseNotPresentWithContainerOperation";
    ask(format!("DELETE {here}\n{shown}"), refused).await;
    let leased = ask(acquire, "201").await;
    assert_eq!(leased.header("x-ms-lease-id"), ID);
    assert_eq!(leased.header("etag"), made.header("etag"));
    ask(lease("acquire\nx-ms-lease-duration: 15"), "409 LeaseAlreadyPresent").await;
    ask(format!("DELETE {here}"), "412 LeaseIdMissing").await;
    let refused = "412 LeaseIdMismatchWithContainerOperation";
    for request in ["DELETE", "GET"] {
        ask(format!("{request} {here}\n{other}"), refused).await;
    }
    ask(format!("PUT {here}&comp=metadata\n{other}"), refused).await;
    ask(format!("PUT {here}&comp=metadata"), "200").await;
    let seen = ask(format!("HEAD {here}"), "200").await;
    assert_eq!(
        (seen.header("x-ms-lease-status"), seen.header("x-ms-lease-duration")),
        ("locked", "fixed")
    );
    let list = ask("GET /?comp=list&prefix=abc".into(), "200").await;
    assert!(list.text().contains("<LeaseState>leased</LeaseState>"), "{}", list.text());
    let blobs = ask(format!("GET {here}&comp=list&maxresults=1"), "200").await;
    assert!(blobs.text().ends_with("<Blobs /><NextMarker /></EnumerationResults>"));
    ask(format!("DELETE {here}\n{shown}"), "202").await;
    ask(format!("PUT {here}"), "201").await;
    ask(format!("DELETE {here}"), "202").await;
}

#[tokio::test]
async fn a_block_can_have_the_content_of_another_blob() {
    let endpoint = Endpoint::new();
    let long = "0123456789".repeat(10_000);
    endpoint.put("d1/a", long.clone()).await;
    endpoint.put("d1/b", "small").await;
    let stage = |id: &str, from: &str, headers: &str| {
        let to = endpoint.url("d1/c", &format!("comp=block&blockid={id}&"));
        let from = endpoint.url(from, "");
        format!("PUT {to}\nhost: h\nx-ms-copy-source: https://h{from}{headers}")
    };
    let part =
        "\nx-ms-source-range: bytes=99995-\nx-ms-source-content-md5: AAAAAAAAAAAAAAAAAAAAAA==";
    for (request, expected) in [
        (stage("AAAA", "d1/a", ""), "201"),
        (stage("AAAB", "d1/a", "\nx-ms-source-range: bytes=2-4"), "201"),
        (stage("AAAC", "d1/b", ""), "201"),
        (stage("AAAD", "d1/a", part), "400 Md5Mismatch"),
        (stage("AAAD", "d1/a", "\nx-ms-source-range: bytes=100000-"), "416 InvalidRange"),
        (stage("AAAD", "d1/b", "\nx-ms-source-if-match: \"0x1\""), "412 CannotVerifyCopySource"),
        (stage("AAAD", "d1/b", "\nx-ms-source-range: bytes=4-2"), "400 InvalidHeaderValue"),
        (stage("AAAD", "d1/none", ""), "404 BlobNotFound"),
        (
            stage("AAAD", "d1/b", "").replace("https://h", "https://other"),
            "400 CopyAcrossAccountsNotSupported",
        ),
        (stage("AAAD", "d1/b", "").replace("sig=", "sig=A"), "403 AuthenticationFailed"),
    ] {
        endpoint.check(&request, "", expected).await;
    }
    let ids = ["AAAC", "AAAB", "AAAA"].map(|id| format!("<Latest>{id}</Latest>")).concat();
    let list = endpoint.put_list("d1/c", &format!("<BlockList>{ids}</BlockList>")).await;
    assert_eq!(list.summary(), "201");
    assert_eq!(endpoint.get("d1/c", "").await.text(), format!("small234{long}"));
}

#[tokio::test]
async fn a_copy_stays_when_its_source_is_replaced() {
    let endpoint = Endpoint::new();
    let copy = |to: &str, from: String| {
        format!("PUT {}\nhost: hub.test\nx-ms-copy-source: {from}", endpoint.url(to, ""))
    };
    let source = format!("https://hub.test{}", endpoint.url("d1/a", ""));
    endpoint.check(&copy("d1/b", source.clone()), "", "404 BlobNotFound").await;
    endpoint.put("d1/a", "content").await;
    let copied = endpoint.ask(&copy("d1/b", source.clone()), "").await;
    assert_eq!((copied.status, copied.header("x-ms-copy-status")), (202, "success"));
    endpoint.put("d1/a", "other").await;
    let read = endpoint.get("d1/b", "").await;
    assert_eq!((read.text(), read.header("x-ms-copy-status")), ("content", "success"));

    let unsigned = source.split('?').next().unwrap().to_owned();
    endpoint.check(&copy("d1/b", unsigned), "", "403 AuthenticationFailed").await;
    let elsewhere = source.replace("hub.test", "127.0.0.1");
    endpoint.check(&copy("d1/b", elsewhere), "", "400 CopyAcrossAccountsNotSupported").await;
}

#[tokio::test]
async fn a_copy_has_its_own_metadata_or_that_of_its_source() {
    let endpoint = Endpoint::new();
    let url = |blob: &str| endpoint.url(blob, "");
    let typed = "x-ms-blob-type: BlockBlob";
    let put = format!(
        "PUT {}\n{typed}\nx-ms-meta-a: 1\nx-ms-meta-b: 2\ncontent-type: text/x",
        url("d1/a")
    );
    let etag = endpoint.ask(&put, "content").await.header("etag").to_owned();
    let copy = format!(
        "PUT {}\nhost: HUB.test:443\nx-ms-copy-source: https://hub.test{}",
        url("d1/b"),
        url("d1/a")
    );
    for (headers, answer, metadata, content_type) in [
        ("x-ms-requires-sync: true", "202", ("1", "2"), "text/x"),
        ("x-ms-meta-a: 3", "202", ("3", ""), "text/x"),
        ("x-ms-blob-type: BlockBlob\nx-ms-blob-content-type: text/y", "201", ("1", "2"), "text/y"),
        (&format!("x-ms-source-if-match: {etag}"), "202", ("1", "2"), "text/x"),
        ("x-ms-source-if-match: \"0x1\"", "412 SourceConditionNotMet", ("1", "2"), "text/x"),
        (
            &format!("x-ms-source-if-none-match: {etag}"),
            "412 SourceConditionNotMet",
            ("1", "2"),
            "text/x",
        ),
        ("x-ms-tags: a=b", "400 UnsupportedHeader", ("1", "2"), "text/x"),
    ] {
        endpoint.check(&format!("{copy}\n{headers}"), "", answer).await;
        let read = endpoint.get("d1/b", "").await;
        let shown = (read.header("x-ms-meta-a"), read.header("x-ms-meta-b"));
        assert_eq!((shown, read.header("content-type")), (metadata, content_type), "{headers}");
        let is_copy = answer != "201";
        assert_eq!(
            read.header("x-ms-copy-source") == "https://hub.test/ironhub-uploads/d1/a",
            is_copy
        );
        assert_eq!(read.header("x-ms-copy-progress") == "7/7", is_copy);
    }
}
