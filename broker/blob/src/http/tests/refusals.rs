//! Tests invalid requests for each operation. None of them may leave files behind.

use super::*;
use crate::name::NAME_CHARS_MAX;

#[tokio::test]
async fn token_must_cover_the_blob_and_the_operation() {
    let endpoint = Endpoint::new();
    endpoint.put("d1/a", "secret").await;
    let files = endpoint.files();
    let read = endpoint.url_for("d1/a", "r", "");
    let write = endpoint.url_for("d1/a", "w", "");
    let other = endpoint.url("d1/other", "").replacen("d1/other", "d1/a", 1);
    let put = "\nx-ms-blob-type: BlockBlob";
    for (request, expected) in [
        (format!("GET /{CONTAINER}/d1/a"), "403 AuthenticationFailed"),
        (format!("HEAD /{CONTAINER}/d1/a"), "403 AuthenticationFailed"),
        (format!("PUT /{CONTAINER}/d1/a{put}"), "403 AuthenticationFailed"),
        (format!("DELETE /{CONTAINER}/d1/a"), "403 AuthenticationFailed"),
        (format!("GET {other}"), "403 AuthenticationFailed"),
        (format!("GET {}", read.replacen("sp=r", "sp=rwd", 1)), "403 AuthenticationFailed"),
        (format!("GET {}", read.replacen("se=2026", "se=2096", 1)), "403 AuthenticationFailed"),
        (format!("GET {}", read.replacen("/d1/a", "/d1/A", 1)), "403 AuthenticationFailed"),
        (format!("GET {write}"), "403 AuthorizationPermissionMismatch"),
        (format!("PUT {read}{put}"), "403 AuthorizationPermissionMismatch"),
        (format!("DELETE {}", endpoint.url("d1/a", "")), "403 AuthorizationPermissionMismatch"),
        // A token for one blob does not grant access to the container.
        (
            format!("GET {}", read.replacen("/d1/a?", "?restype=container&comp=list&", 1)),
            "403 AuthenticationFailed",
        ),
        (format!("GET {}", read.replacen("/d1/a?", "?", 1)), "400 InvalidUri"),
    ] {
        endpoint.check(&request, "x", expected).await;
    }
    let late = UnixMs(UNTIL.0);
    let request = Request::builder().uri(&read).body(Full::<Bytes>::default()).unwrap();
    let reply = handle(request, &endpoint.service, late).await;
    assert_eq!(reply.headers()["x-ms-error-code"], "AuthenticationFailed");
    assert_eq!(endpoint.get("d1/a", "").await.text(), "secret");
    assert_eq!(endpoint.files(), files);
}

#[tokio::test]
async fn path_traversal_is_refused_with_any_token() {
    let endpoint = Endpoint::new();
    let token = endpoint.url("d1/a", "").split_once('?').unwrap().1.to_owned();
    let long = "a".repeat(NAME_CHARS_MAX);
    for name in [
        "",
        "..",
        "../blob.key",
        "d1/../../blob.key",
        "d1/%2e%2e/%2e%2e/blob.key",
        "d1%2F..%2F..%2Fblob.key",
        "d1/..%5C..%5Cblob.key",
        "d1/a%00",
        "d1/%",
        "d1/%ff",
        "d1/./a",
        &format!("d1/{long}"),
    ] {
        for method in ["PUT", "GET", "DELETE"] {
            let request =
                format!("{method} /{CONTAINER}/{name}?{token}\nx-ms-blob-type: BlockBlob");
            endpoint.check(&request, "x", "400 InvalidUri").await;
        }
    }
    // Similar names, for which this token is not valid.
    for name in ["%2Fetc%2Fpasswd", "/etc/passwd", "d1/"] {
        let request = format!("PUT /{CONTAINER}/{name}?{token}\nx-ms-blob-type: BlockBlob");
        endpoint.check(&request, "x", "403 AuthenticationFailed").await;
    }
    assert_eq!(endpoint.files(), 0);
}

#[tokio::test]
async fn invalid_requests_are_refused_and_leave_no_files() {
    let endpoint = Endpoint::new();
    let plain = endpoint.url("d1/a", "");
    let typed = "\nx-ms-blob-type: BlockBlob";
    let upload = format!("PUT {plain}{typed}");
    let too_long = "A".repeat(92);
    let put = |extra: &str| format!("PUT {}", endpoint.url("d1/a", extra));
    let get = |extra: &str| format!("GET {}", endpoint.url("d1/a", extra));
    let list = put("comp=blocklist&");
    let bad_query = "400 InvalidQueryParameterValue";
    for (request, body, expected) in [
        (format!("PUT {plain}"), "x", "400 MissingRequiredHeader"),
        (format!("PUT {plain}\nx-ms-blob-type: PageBlob"), "x", "400 InvalidHeaderValue"),
        (format!("{upload}\nx-ms-copy-source: no URL"), "", "400 InvalidHeaderValue"),
        (format!("{upload}\nx-ms-structured-body: XSM/1.0"), "x", "400 InvalidHeaderValue"),
        (format!("{upload}\nContent-MD5: AAAAAAAAAAAAAAAAAAAAAA=="), "x", "400 Md5Mismatch"),
        (format!("{upload}\nx-ms-content-crc64: AAAAAAAAAAA="), "x", "400 Crc64Mismatch"),
        (format!("{upload}\nIf-Match: \"0x1\""), "x", "412 ConditionNotMet"),
        (put("comp=block&"), "x", bad_query),
        (put("comp=block&blockid=&"), "x", bad_query),
        (put("comp=block&blockid=*&"), "x", bad_query),
        (put(&format!("comp=block&blockid={too_long}&")), "x", bad_query),
        (put("comp=block&blockid=AAAA&blockid=BBBB&"), "x", bad_query),
        (put("comp=block&blockid=AAAA&") + "\nContent-MD5: AAAA", "x", "400 Md5Mismatch"),
        (list.clone(), "no xml", "400 InvalidXmlDocument"),
        (list.clone(), "", "400 InvalidXmlDocument"),
        (list.clone(), "<BlockList><Latest>?</Latest></BlockList>", "400 InvalidBlockList"),
        (list, "<BlockList><Latest>AAAA</Latest></BlockList>", "400 InvalidBlockList"),
        (get("comp=blocklist&blocklisttype=every&"), "", bad_query),
        (get("comp=blocklist&"), "", "404 BlobNotFound"),
        (format!("GET {plain}"), "", "404 BlobNotFound"),
        (format!("HEAD {plain}"), "", "404 BlobNotFound"),
        (put("comp=block&comp=blocklist&") + typed, "x", bad_query),
        (put("comp=page&"), "", bad_query),
        (put("comp=lease&"), "", "400 MissingRequiredHeader"),
        (get("snapshot=2026-01-01T00:00:00Z&"), "", "400 UnsupportedQueryParameter"),
        (format!("POST {plain}"), "x", "405 UnsupportedHttpVerb"),
        (format!("OPTIONS {plain}"), "", "405 UnsupportedHttpVerb"),
    ] {
        let answer = endpoint.check(&request, body, expected).await;
        assert!(!answer.header("x-ms-request-id").is_empty());
    }
    sockets::no_files(&endpoint).await;
}

#[tokio::test]
async fn block_id_of_another_length_is_refused_and_other_blocks_stay() {
    let endpoint = Endpoint::new();
    assert_eq!(endpoint.put_block("d1/a", "AAAA", "x").await.summary(), "201");
    assert_eq!(
        endpoint.put_block("d1/a", "AAAAAA==", "y").await.summary(),
        "400 InvalidBlobOrBlock"
    );
    let xml = "<BlockList><Latest>AAAA</Latest></BlockList>";
    assert_eq!(endpoint.put_list("d1/a", xml).await.summary(), "201");
    assert_eq!(endpoint.get("d1/a", "").await.text(), "x");
}

#[tokio::test]
async fn full_disk_refuses_uploads_and_keeps_existing_blobs() {
    let endpoint = Endpoint::new();
    assert_eq!(endpoint.put("d1/a", "kept").await.summary(), "201");
    let files = endpoint.files();
    // One byte less than the body and the reserve need.
    endpoint.node.free.store(RESERVE + 9, Ordering::Relaxed);
    let full = "507 InsufficientStorage";
    assert_eq!(endpoint.put("d1/a", "ten bytes!").await.summary(), full);
    assert_eq!(endpoint.put_block("d1/b", "AAAA", "ten bytes!").await.summary(), full);
    assert_eq!(endpoint.files(), files);
    assert_eq!(endpoint.get("d1/a", "").await.text(), "kept");
    endpoint.node.free.fetch_add(1, Ordering::Relaxed);
    assert_eq!(endpoint.put("d1/a", "ten bytes!").await.summary(), "201");
}
