"""Downloads with a signed URL and curl, which sends no header of the storage protocol."""

import subprocess
import urllib.parse
from xml.etree import ElementTree

import pytest

from transfers import cli, container
from uploads import CONTENT
from waiting import LIMIT

NAME = "firmware/image 2.1.bin"


@pytest.fixture(params=["--http1.1", "--http2"])
def curl(request, hub, tmp_path):
    """Returns a function that downloads to the file `download`, and returns the status and the headers."""

    def download(url, *flags):
        output = subprocess.run(
            ["curl", "-sS", request.param, "--cacert", hub.ca, "-D", "-", "-o", tmp_path / "download", *flags, url],
            capture_output=True,
            text=True,
            timeout=LIMIT,
            check=False,
        )
        assert output.stdout, output.stderr
        status, *lines = output.stdout.strip().splitlines()
        return int(status.split()[1]), {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}

    return download


@pytest.fixture
def blob(hub):
    return container(hub)[0].upload_blob(NAME, CONTENT)


@pytest.fixture
def url(hub, blob):
    return cli(
        hub, "storage", "sas", "--container", blob.container_name, "--blob", NAME, "--permissions", "r"
    ).stdout.strip()


def test_interrupted_download_can_be_resumed(curl, url, tmp_path):
    file = tmp_path / "download"
    status, headers = curl(url)
    assert (status, headers["accept-ranges"], int(headers["content-length"])) == (200, "bytes", len(CONTENT))
    assert file.read_bytes() == CONTENT
    for received in [1, 131_072, 1_000_001, len(CONTENT) - 1]:
        file.write_bytes(CONTENT[:received])
        status, headers = curl(url, "--continue-at", "-")
        assert (status, headers["content-range"]) == (206, f"bytes {received}-{len(CONTENT) - 1}/{len(CONTENT)}")
        assert file.read_bytes() == CONTENT
    status, headers = curl(url, "--continue-at", "-")
    assert (status, headers["content-range"]) == (416, f"bytes */{len(CONTENT)}")


def test_resumed_download_does_not_mix_two_versions(curl, blob, url, tmp_path):
    etag = curl(url, "--head")[1]["etag"]
    assert curl(url, "-H", f"If-None-Match: {etag}")[0] == 304
    assert curl(url, "--range", "1000-", "-H", f"If-Range: {etag}")[0] == 206
    blob.upload_blob(CONTENT[::-1], overwrite=True)
    assert curl(url, "--range", "1000-", "-H", f"If-Match: {etag}")[0] == 412
    assert curl(url, "--range", "1000-", "-H", f"If-Range: {etag}")[0] == 200
    assert (tmp_path / "download").read_bytes() == CONTENT[::-1]


def test_signed_url_only_allows_reading_its_blob(curl, url):
    assert curl(url, "-X", "DELETE")[0] == 403
    assert curl(url.replace(urllib.parse.quote(NAME), "other"))[0] == 403
    assert curl(url)[0] == 200


def test_plus_in_a_query_is_a_space(hub, curl, tmp_path):
    """Go programs such as rclone encode a space like this."""
    blobs, url = container(hub)
    for name in ["a b/space", "a+b/plus"]:
        blobs.upload_blob(name, b"")
    for prefix, name in [("a+b", "a b/space"), ("a%20b", "a b/space"), ("a%2Bb", "a+b/plus")]:
        assert curl(f"{url}&restype=container&comp=list&prefix={prefix}")[0] == 200
        assert [one.text for one in ElementTree.parse(tmp_path / "download").iter("Name")] == [name]
