"""Sends the same requests to the hub and to Azurite, Microsoft's emulator of Azure Storage. Status, error code and the
names of the headers must be equal, because clients that our tests do not run may depend on them."""

import datetime

import requests
from azure.storage.blob import AccountSasPermissions, ResourceTypes, generate_account_sas

import sas
from test_upload_places import ACCOUNT, KEY, azurite

__all__ = ["azurite"]

BLOCK_BLOB = {"x-ms-blob-type": "BlockBlob"}
LEASE = "11111111-2222-3333-4444-555555555555"
ACQUIRE = {"x-ms-lease-action": "acquire", "x-ms-lease-duration": "-1", "x-ms-proposed-lease-id": LEASE}
BLOCK_LIST = b"<?xml version='1.0' encoding='utf-8'?><BlockList><Latest>%s</Latest></BlockList>"

# The method and the target, then optionally headers and content.
REQUESTS = [
    ("HEAD /same?restype=container",),
    ("GET /same?restype=container",),
    ("HEAD /same/a",),
    ("PUT /same/a", BLOCK_BLOB, b"content"),
    ("PUT /same?restype=container",),
    ("PUT /same?restype=container",),
    ("HEAD /same?restype=container",),
    ("HEAD /same/a",),
    ("GET /same/a",),
    ("DELETE /same/a",),
    ("PUT /same/a?comp=metadata", {"x-ms-meta-owner": "a"}),
    ("PUT /same/a", BLOCK_BLOB | {"If-None-Match": "*", "x-ms-meta-owner": "a"}, b"content"),
    ("PUT /same/a", BLOCK_BLOB | {"If-None-Match": "*"}, b"content"),
    ("HEAD /same/a",),
    ("HEAD /same/a", {"If-Match": '"0x1"'}),
    ("GET /same/a",),
    ("GET /same/a", {"If-Match": '"0x1"'}),
    ("GET /same/a", {"x-ms-range": "bytes=1-3"}),
    ("GET /same/a", {"x-ms-range": "bytes=100-200"}),
    ("PUT /same/a?comp=metadata", {"x-ms-meta-owner": "b"}),
    ("PUT /same/a?comp=metadata", {"If-Match": '"0x1"'}),
    ("GET /same?restype=container&comp=list&include=metadata",),
    ("PUT /same/a?comp=lease", ACQUIRE),
    ("HEAD /same/a", {"x-ms-lease-id": LEASE.replace("1", "9")}),
    ("DELETE /same/a",),
    ("PUT /same/a?comp=lease", {"x-ms-lease-action": "renew", "x-ms-lease-id": LEASE}),
    ("PUT /same/a?comp=lease", {"x-ms-lease-action": "release", "x-ms-lease-id": LEASE}),
    ("PUT /same/b?comp=block&blockid=YQ%3D%3D", {}, b"block"),
    ("PUT /same/b?comp=blocklist", {}, BLOCK_LIST % b"Yg=="),
    ("PUT /same/b?comp=blocklist", {}, BLOCK_LIST % b"YQ=="),
    ("GET /same/b?comp=blocklist",),
    ("DELETE /same/a",),
    ("DELETE /same?restype=container",),
    ("DELETE /same?restype=container",),
]

# The accepted differences. These headers concern the connection or the server, not the storage.
OF_THE_SERVER = {"connection", "content-length", "date", "keep-alive", "server", "transfer-encoding"}
# Azure sends these with errors, too, but Azurite does not.
ONLY_IN_ERRORS_OF_THE_HUB = {"x-ms-client-request-id", "x-ms-version"}
ONLY_IN_RESULTS_OF_THE_HUB = {
    # Browsers must not run the content of a blob.
    "content-security-policy",
    "x-content-type-options",
    # Checksums and properties that clients may ignore.
    "content-md5",
    "x-ms-content-crc64",
    "x-ms-access-tier",
    "x-ms-access-tier-inferred",
    "x-ms-request-server-encrypted",
    "x-ms-default-encryption-scope",
    "x-ms-deny-encryption-scope-override",
    "x-ms-immutable-storage-with-versioning-enabled",
}
ONLY_IN_RESULTS_OF_AZURITE = {
    # Azure sends these only after a change of the tier, for a range, and if the request had a checksum.
    "HEAD /same/a": {"x-ms-access-tier-change-time"},
    "GET /same/a": {"x-ms-blob-content-md5"},
    "PUT /same/b?comp=blocklist": {"content-md5"},
    # See docs/reference/known-issues.md.
    "GET /same/b?comp=blocklist": {"etag", "last-modified"},
}


def answers(url, account, key, **options):
    """Returns the status, the error code and the names of the headers of each response."""
    token = generate_account_sas(
        account,
        key,
        ResourceTypes(service=True, container=True, object=True),
        AccountSasPermissions.from_string("rwdlac"),
        datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1),
    )

    def send(line, headers=None, content=b""):
        method, target = line.split()
        headers = {"x-ms-version": "2024-08-04", "x-ms-client-request-id": "1", **(headers or {})}
        answer = session.request(
            method,
            f"{url}{target}{'&' if '?' in target else '?'}{token}",
            headers=headers,
            data=content,
            timeout=60,
            **options,
        )
        return (
            answer.status_code,
            answer.headers.get("x-ms-error-code"),
            set(map(str.lower, answer.headers)) - OF_THE_SERVER,
        )

    with requests.Session() as session:
        return [send(*request) for request in REQUESTS]


def test_responses_equal_those_of_azurite(hub, azurite):
    own = sas.parse(hub.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"])
    ours = answers(own["BlobEndpoint"].rstrip("/"), own["AccountName"], own["AccountKey"], verify=hub.ca)
    theirs = answers(f"{azurite}/{ACCOUNT}", ACCOUNT, KEY)
    differences = []
    for request, (*outcome, names), (*expected, expected_names) in zip(REQUESTS, ours, theirs):
        missing, extra = expected_names - names, names - expected_names
        if outcome[0] >= 400:
            extra -= ONLY_IN_ERRORS_OF_THE_HUB
        else:
            extra -= ONLY_IN_RESULTS_OF_THE_HUB
            missing -= ONLY_IN_RESULTS_OF_AZURITE.get(request[0], set())
        if outcome != expected or missing or extra:
            differences.append(f"{request}: {outcome} for {expected}, without {sorted(missing)}, with {sorted(extra)}")
    assert not differences, "\n".join(differences)
