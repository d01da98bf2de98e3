//! Tests each operation as storage clients use it, including the parts of the answers that they read.

use super::*;
use crate::checksum::md5_of;

#[test]
fn only_storage_paths_are_handled() {
    for (path, taken) in [
        ("/ironhub-uploads", true),
        ("/ironhub-uploads/", true),
        ("/ironhub-uploads/d1/a", true),
        ("/ironhub-uploads2/d1/a", false),
        ("/IRONHUB-UPLOADS/d1/a", false),
        ("/devices/ironhub-uploads", false),
        ("ironhub-uploads/d1/a", false),
        ("/", false),
        ("", false),
    ] {
        assert_eq!(super::target::is_below_account(path), taken, "{path}");
    }
}

#[tokio::test]
async fn browsers_cannot_run_scripts_in_blobs() {
    let endpoint = Endpoint::new();
    for (name, headers, disposition) in [
        ("d1/a.html", "x-ms-blob-content-type: text/html; charset=utf-8", "attachment"),
        ("d1/a.svg", "x-ms-blob-content-type: image/SVG+XML", "attachment"),
        (
            "d1/b.html",
            "x-ms-blob-content-type: text/html\nx-ms-blob-content-disposition: inline",
            "attachment",
        ),
        (
            "d1/c.html",
            "x-ms-blob-content-type: text/html\nx-ms-blob-content-disposition: attachment; filename=c",
            "attachment; filename=c",
        ),
        (
            "d1/a.txt",
            "x-ms-blob-content-type: text/plain\nx-ms-blob-content-disposition: inline",
            "inline",
        ),
    ] {
        let url = endpoint.url(name, "");
        let put = format!("PUT {url}\nx-ms-blob-type: BlockBlob\n{headers}");
        endpoint.check(&put, "<script>", "201").await;
        let get = endpoint.get(name, "").await;
        assert_eq!(get.header("content-disposition"), disposition, "{name}");
        assert_eq!(get.header("content-security-policy"), "sandbox");
        assert_eq!(get.header("x-content-type-options"), "nosniff");
    }
}

#[tokio::test]
async fn blob_is_written_read_inspected_and_deleted() {
    let endpoint = Endpoint::new();
    let url = endpoint.url("d1/my file.txt", "");
    let request = format!(
        "PUT {url}\nx-ms-blob-type: BlockBlob\nIf-None-Match: *\nContent-Type: text/plain\n\
         x-ms-meta-Source: camera\nx-ms-version: 2026-10-06\nx-ms-client-request-id: mine"
    );
    let put = endpoint.check(&request, "hello blob", "201").await;
    let md5 = md5_of(b"hello blob");
    assert_eq!(put.header("content-md5"), md5);
    assert_eq!(put.header("x-ms-request-server-encrypted"), "true");
    assert_eq!(put.header("last-modified"), "Fri, 02 Jan 2026 03:04:05 GMT");
    assert_eq!(put.header("x-ms-version"), "2026-10-06");
    assert_eq!(put.header("x-ms-client-request-id"), "mine");
    assert_eq!(put.header("x-ms-request-id").len(), 36);
    let etag = put.header("etag");
    assert!(etag.starts_with('"') && etag.ends_with('"'));

    let get = endpoint.get("d1/my file.txt", "").await;
    assert_eq!((get.summary().as_str(), get.text()), ("200", "hello blob"));
    let head = endpoint.ask(&format!("HEAD {url}"), "").await;
    assert_eq!((head.summary().as_str(), head.text()), ("200", ""));
    for answer in [&get, &head] {
        for (name, value) in [
            ("content-length", "10"),
            ("content-type", "text/plain"),
            ("content-md5", &md5),
            ("etag", etag),
            ("last-modified", "Fri, 02 Jan 2026 03:04:05 GMT"),
            ("x-ms-blob-type", "BlockBlob"),
            ("x-ms-meta-source", "camera"),
            ("accept-ranges", "bytes"),
        ] {
            assert_eq!(answer.header(name), value, "{name}");
        }
    }

    let delete = endpoint.url_for("d1/my file.txt", "d", "");
    endpoint.check(&format!("DELETE {delete}"), "", "202").await;
    assert_eq!(endpoint.get("d1/my file.txt", "").await.summary(), "404 BlobNotFound");
    assert_eq!(endpoint.used_files(), 0);
}

#[tokio::test]
async fn encoded_slash_equals_a_slash() {
    let endpoint = Endpoint::new();
    let url = endpoint.url("d1/a b/c", "").replacen("d1/a%20b/c", "d1%2Fa%20b%2fc", 1);
    endpoint.check(&format!("PUT {url}\nx-ms-blob-type: BlockBlob"), "x", "201").await;
    assert_eq!(endpoint.get("d1/a b/c", "").await.text(), "x");
}

#[tokio::test]
async fn if_none_match_refuses_an_existing_blob() {
    let endpoint = Endpoint::new();
    assert_eq!(endpoint.put("d1/a", "first").await.summary(), "201");
    let url = endpoint.url("d1/a", "");
    let list = endpoint.url("d1/a", "comp=blocklist&");
    let xml = "<BlockList></BlockList>";
    for (request, body) in [
        (format!("PUT {url}\nx-ms-blob-type: BlockBlob\nIf-None-Match: *"), "second"),
        (format!("PUT {list}\nIf-None-Match: *"), xml),
    ] {
        endpoint.check(&request, body, "409 BlobAlreadyExists").await;
    }
    let create = endpoint.url_for("d1/a", "c", "");
    endpoint
        .check(&format!("PUT {create}\nx-ms-blob-type: BlockBlob"), "x", "409 BlobAlreadyExists")
        .await;
    assert_eq!(endpoint.get("d1/a", "").await.text(), "first");
    assert_eq!(endpoint.put("d1/a", "second").await.summary(), "201");
    assert_eq!(endpoint.get("d1/a", "").await.text(), "second");
    assert_eq!(endpoint.get("d1/a", "\nIf-Match: \"0x1\"").await.summary(), "412 ConditionNotMet");
    let etag = endpoint.get("d1/a", "").await.header("etag").to_owned();
    let same = endpoint.get("d1/a", &format!("\nIf-None-Match: {etag}")).await;
    assert_eq!((same.status, same.text()), (304, ""));
}

#[tokio::test]
async fn block_list_commits_blocks_as_a_blob() {
    let endpoint = Endpoint::new();
    // Block ids as the Python, Node and C clients create them: long, with padding, short.
    for (blob, ids) in [
        (
            "d1/python",
            [
                "MDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAw",
                "MDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAx",
            ],
        ),
        ("d1/node", ["ZjE2ZDhlNDMtMDAwMDAwMDA=", "ZjE2ZDhlNDMtMDAwMDAwMDE="]),
        ("d1/c", ["MDAwMDAw", "MDAwMDAx"]),
    ] {
        let [first, second] = ids;
        let block = endpoint.put_block(blob, first, "one,").await;
        assert_eq!(block.summary(), "201");
        assert_eq!(block.header("x-ms-request-server-encrypted"), "true");
        assert_eq!(block.header("etag"), "");
        assert_eq!(endpoint.put_block(blob, second, "two").await.summary(), "201");
        assert_eq!(endpoint.get(blob, "").await.summary(), "404 BlobNotFound");
        let lists = endpoint.url(blob, "comp=blocklist&blocklisttype=all&");
        let waiting = endpoint.ask(&format!("GET {lists}"), "").await;
        assert!(waiting.text().contains("<CommittedBlocks /><UncommittedBlocks>"));
        assert!(waiting.text().contains(&format!("<Name>{first}</Name><Size>4</Size>")));
        let xml = format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList><Latest>{first}</Latest>\
             <Latest>{second}</Latest></BlockList>"
        );
        let list = endpoint.put_list(blob, &xml).await;
        assert_eq!(list.summary(), "201");
        assert!(!list.header("etag").is_empty() && !list.header("last-modified").is_empty());
        let get = endpoint.get(blob, "").await;
        assert_eq!(
            (get.text(), get.header("content-type")),
            ("one,two", "application/octet-stream")
        );
        let lists = endpoint.url(blob, "comp=blocklist&");
        let committed = endpoint.ask(&format!("GET {lists}"), "").await;
        assert!(committed.text().contains(&format!("<Name>{second}</Name><Size>3</Size>")));
        assert!(!committed.text().contains("Uncommitted"));
    }
}

#[tokio::test]
async fn ranges_can_span_several_blocks() {
    let endpoint = Endpoint::new();
    // Longer than one read.
    let parts = ["a", "b", "c"].map(|letter| letter.repeat(CHUNK * 3 / 2));
    let whole = parts.concat();
    let ids = ["MDAw", "MDAx", "MDAy"];
    for (id, part) in ids.iter().zip(&parts) {
        assert_eq!(endpoint.put_block("d1/a", id, part.as_bytes()).await.summary(), "201");
    }
    let latest: String = ids.iter().map(|id| format!("<Latest>{id}</Latest>")).collect();
    let list = endpoint.put_list("d1/a", &format!("<BlockList>{latest}</BlockList>")).await;
    assert_eq!(list.summary(), "201");
    assert_eq!(endpoint.get("d1/a", "").await.text(), whole);
    let part = parts[0].len();
    let size = whole.len();
    for (first, last) in
        [(0, 0), (part - 1, part), (part / 2, size - 1), (part, 2 * part - 1), (5, 9)]
    {
        for header in ["Range", "x-ms-range"] {
            let get = endpoint.get("d1/a", &format!("\n{header}: bytes={first}-{last}")).await;
            assert_eq!(get.summary(), "206");
            assert_eq!(get.text(), &whole[first..=last], "{first}-{last}");
            assert_eq!(get.header("content-range"), format!("bytes {first}-{last}/{size}"));
            assert_eq!(get.header("content-length"), (last - first + 1).to_string());
        }
    }
    let both = endpoint.get("d1/a", "\nRange: bytes=0-0\nx-ms-range: bytes=1-2").await;
    assert_eq!(both.header("content-range"), format!("bytes 1-2/{size}"));
    let behind = endpoint.get("d1/a", &format!("\nRange: bytes={size}-")).await;
    assert_eq!(behind.summary(), "416 InvalidRange");
    assert_eq!(behind.header("content-range"), format!("bytes */{size}"));
    let summed =
        endpoint.get("d1/a", "\nx-ms-range: bytes=1-9\nx-ms-range-get-content-md5: true").await;
    assert_eq!(summed.header("content-md5"), md5_of(&whole.as_bytes()[1..=9]));
    assert_eq!(summed.text(), &whole[1..=9]);
}

const CHUNK: usize = crate::CHUNK_BYTES;

#[tokio::test]
async fn content_can_be_a_structured_message() {
    let endpoint = Endpoint::new();
    let structured = "\nx-ms-structured-body: XSM/1.0; properties=crc64";
    // "123456789" in one segment, in the format of azure-storage-blob 12.31.1 (Python).
    let message = [
        &b"\x01\x30\0\0\0\0\0\0\0\x01\0\x01\0\x01\0\x09\0\0\0\0\0\0\x00123456789"[..],
        &b"\x88\x98\x79\x0a\x86\x14\x8b\xae\x88\x98\x79\x0a\x86\x14\x8b\xae"[..],
    ]
    .concat();
    let put = format!("PUT {}\nx-ms-blob-type: BlockBlob{structured}", endpoint.url("d1/a", ""));
    let answer = endpoint.ask(&put, message.clone()).await;
    assert_eq!(answer.summary(), "201");
    assert_eq!(answer.header("x-ms-structured-body"), "XSM/1.0; properties=crc64");
    assert_eq!(endpoint.get("d1/a", "").await.text(), "123456789");
    let answer = endpoint.get("d1/a", structured).await;
    assert_eq!((answer.status, answer.header("content-length")), (200, "48"));
    assert_eq!(answer.header("x-ms-structured-content-length"), "9");
    assert_eq!(answer.body, message);
    let mut changed = message.clone();
    changed[25] ^= 1;
    endpoint.check(&put, changed, "400 Crc64Mismatch").await;
    endpoint.check(&put, &message[..40], "400 InvalidInput").await;
    let other = put.replace("XSM/1.0", "XSM/2.0");
    endpoint.check(&other, message, "400 InvalidHeaderValue").await;
    assert_eq!(endpoint.get("d1/a", "").await.text(), "123456789");
}

#[tokio::test]
async fn blob_can_be_empty() {
    let endpoint = Endpoint::new();
    assert_eq!(endpoint.put("d1/empty", "").await.summary(), "201");
    let get = endpoint.get("d1/empty", "").await;
    assert_eq!((get.status, get.header("content-length"), get.text()), (200, "0", ""));
    let ranged = endpoint.get("d1/empty", "\nx-ms-range: bytes=0-33554431").await;
    assert_eq!(ranged.summary(), "416 InvalidRange");
}
