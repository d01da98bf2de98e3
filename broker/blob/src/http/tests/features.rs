//! Tests the tables of "Supported operations" in docs/features/storage.md, and the operations that tools need besides transfers.

use super::containers::check;
use super::*;
use crate::service::ACCOUNT;

const PUT: &str = "PUT /abc/a\nx-ms-blob-type: BlockBlob";
const COPY: &str = "PUT /abc/a\nhost: h\nx-ms-copy-source: https://h/abc/b";

/// An endpoint with the blobs `a` and `b` in the container `abc`.
async fn endpoint_with_blobs() -> Endpoint {
    let endpoint = Endpoint::new();
    endpoint.account("PUT /abc?restype=container", "").await;
    endpoint.account(&format!("{PUT}\nx-ms-blob-content-type: text/x"), "123456789").await;
    endpoint.account("PUT /abc/b\nx-ms-blob-type: BlockBlob", "other").await;
    endpoint
}

#[tokio::test]
async fn unsupported_features_get_an_error_code_of_azure_and_change_nothing() {
    let endpoint = endpoint_with_blobs().await;
    let before = endpoint.account("GET /abc/a", "").await;
    let operations = [
        "PUT /abc/a?comp=appendblock",
        "PUT /abc/a?comp=page",
        "PUT /abc/a?comp=snapshot",
        "PUT /abc/a?comp=tags",
        "GET /?comp=blobs&where=a",
        "PUT /abc/a?comp=undelete",
        "PUT /abc/a?comp=legalhold",
        "DELETE /abc/a?comp=immutabilityPolicies",
        "PUT /abc/a?comp=expiry",
        "POST /abc/a?comp=query",
        "PUT /abc?restype=container&comp=acl",
        "PUT /abc?restype=container&comp=rename",
        "PUT /?restype=service&comp=properties",
        "GET /?restype=service&comp=stats",
        "POST /?restype=service&comp=userdelegationkey",
    ];
    let parameters = [
        "DELETE /abc/a?snapshot=2026-01-01T00:00:00Z",
        "DELETE /abc/a?versionid=1",
        "DELETE /abc/a?deletetype=permanent",
        "PUT /abc/a?resource=file",
        "GET /abc?restype=container&comp=list&endBefore=b",
        &format!("{COPY}?snapshot=2026-01-01T00:00:00Z"),
    ];
    let headers = [
        "DELETE /abc/a\nx-ms-if-tags: a='b'",
        "DELETE /abc/a\nx-ms-access-tier-if-modified-since: Fri, 02 Jan 2026 03:04:05 GMT",
        "GET /abc/a\nx-ms-encryption-key: AAAA",
        "PUT /new?restype=container\nx-ms-default-encryption-scope: mine",
        "PUT /abc/a?comp=properties\nx-ms-blob-content-length: 512",
        &format!("{PUT}\nx-ms-tags: a=b"),
        &format!("{PUT}\nx-ms-legal-hold: true"),
        &format!("{PUT}\nx-ms-immutability-policy-mode: Locked"),
        &format!("{COPY}\nx-ms-copy-source-authorization: Bearer x"),
        &format!("{COPY}\nx-ms-copy-source-blob-properties: false"),
    ];
    let types = ["PUT /abc/a\nx-ms-blob-type: AppendBlob", "PUT /abc/a\nx-ms-blob-type: PageBlob"];
    let tiers = [
        "PUT /abc/a?comp=tier\nx-ms-access-tier: Archive",
        &format!("{PUT}\nx-ms-access-tier: P10"),
    ];
    let table: &[(&[&str], &str)] = &[
        (&operations, "400 InvalidQueryParameterValue"),
        (&parameters, "400 UnsupportedQueryParameter"),
        (&headers, "400 UnsupportedHeader"),
        (&types, "400 InvalidHeaderValue"),
        (&tiers, "400 BlobAccessTierNotSupportedForAccountType"),
        (&[&COPY.replace("//h/", "//other/")], "400 CopyAcrossAccountsNotSupported"),
        (&["PUT /abc/a?comp=copy&copyid=1"], "409 NoPendingCopyOperation"),
        (&[&format!("{PUT}\nx-ms-meta-a*b: 1")], "400 InvalidMetadata"),
        (&["PUT /$web?restype=container"], "400 InvalidResourceName"),
        (&["OPTIONS /abc/a"], "405 UnsupportedHttpVerb"),
        // The blob has no snapshots, so there is nothing to delete.
        (&["DELETE /abc/a\nx-ms-delete-snapshots: only"], "202"),
        (&[&format!("{COPY}\nx-ms-source-content-md5: AAAA")], "400 Md5Mismatch"),
        (&[&format!("{COPY}\nx-ms-source-lease-id: 1")], "412 LeaseNotPresentWithBlobOperation"),
    ];
    for (requests, expected) in table {
        for request in *requests {
            check(&endpoint, request, expected).await;
        }
    }
    let after = endpoint.account("GET /abc/a", "").await;
    assert_eq!((after.text(), after.header("etag")), (before.text(), before.header("etag")));
    let off = format!("{PUT}\nx-ms-legal-hold: false");
    assert_eq!(endpoint.account(&off, "").await.summary(), "201");
}

#[tokio::test]
async fn tier_and_other_properties_do_not_replace_each_other() {
    let endpoint = endpoint_with_blobs().await;
    for (request, tier, content_type) in [
        ("HEAD /abc/a", "Hot", "text/x"),
        ("PUT /abc/a?comp=tier\nx-ms-access-tier: cool", "Cool", "text/x"),
        ("PUT /abc/a?comp=properties\nx-ms-blob-content-type: text/y", "Cool", "text/y"),
        (&format!("{PUT}\nx-ms-access-tier: Cold\ncontent-type: text/z"), "Cold", "text/z"),
        (&COPY.replace("/abc/b", "/abc/a"), "Hot", "text/z"),
    ] {
        assert!(endpoint.account(request, "").await.status < 300, "{request}");
        let blob = endpoint.account("HEAD /abc/a", "").await;
        assert_eq!(
            [blob.header("x-ms-access-tier"), blob.header("content-type")],
            [tier, content_type]
        );
    }
}

#[tokio::test]
async fn range_has_a_crc64_and_is_ignored_for_another_version() {
    let endpoint = endpoint_with_blobs().await;
    let get = "GET /abc/a\nrange: bytes=0-8\nx-ms-range-get-content-crc64: true";
    let range = endpoint.account(get, "").await;
    // The check value of CRC-64/NVME, ae8b14860a799888, with its least significant byte first.
    assert_eq!(range.header("x-ms-content-crc64"), "iJh5CoYUi64=");
    for (version, expected) in [
        (range.header("etag"), "89"),
        (range.header("last-modified"), "89"),
        ("\"0x1\"", "123456789"),
    ] {
        let resume = format!("GET /abc/a\nrange: bytes=7-\nif-range: {version}");
        assert_eq!(endpoint.account(&resume, "").await.text(), expected);
    }
}

#[tokio::test]
async fn list_can_start_at_a_name() {
    let endpoint = endpoint_with_blobs().await;
    let list = endpoint.account("GET /abc?restype=container&comp=list&startFrom=b", "").await;
    assert!(list.text().contains("<Blobs><Blob><Name>b</Name>"), "{}", list.text());
}

#[tokio::test]
async fn batch_checks_the_signature_of_each_request() {
    let endpoint = endpoint_with_blobs().await;
    let token = endpoint.service.key.current().token(Resource::Account, "rd", UNTIL);
    let part = |request: &str| format!("--x\r\nContent-ID: 1\r\n\r\n{request} HTTP/1.1\r\n\r\n");
    let batch = "POST /?comp=batch\ncontent-type: multipart/mixed; boundary=x";
    let delete = part(&format!("DELETE /{ACCOUNT}/abc/a{token}"));
    for body in [
        "--x--".into(),
        delete.clone(),
        format!("{delete}--x\r\nnonsense\r\n--x--"),
        format!("{}--x--", delete.repeat(257)),
    ] {
        assert_eq!(endpoint.account(batch, &body).await.summary(), "400 InvalidInput");
    }
    let others = [part("DELETE /abc/b"), part(&format!("GET /abc/b{token}"))].concat();
    let answer = endpoint.account(batch, &format!("{delete}{delete}{others}--x--")).await;
    let statuses =
        answer.text().lines().filter_map(|line| line.strip_prefix("HTTP/1.1 ")?.get(..3));
    assert_eq!(statuses.collect::<Vec<_>>(), ["202", "404", "403", "400"]);
    assert_eq!(endpoint.account("GET /abc/b", "").await.text(), "other");
}
