"""rclone, with a SAS URL and with the account key."""

import json
import os
import random
import subprocess

import pytest

from named_hub import NamedHub
from transfers import container
from waiting import LIMIT

HUB = NamedHub
SIZES = {"empty": 0, "small.txt": 100, "a folder/ä #1+%.bin": 65_537, "a folder/deeper/large.bin": (9 << 20) + 5}


class Rclone:
    """Runs rclone without retries, so that each refusal of the hub fails the test. `root` is an empty container."""

    def __init__(self, hub, credentials):
        self.blobs, url = container(hub)
        self.root = f"hub:{self.blobs.container_name}"
        account = hub.account
        # Older versions, such as that of Debian 12, expect a domain and connect to ACCOUNT.DOMAIN.
        endpoint = (
            hub.hostname
            if subprocess.check_output(["rclone", "version"]).startswith(b"rclone v1.60.")
            else account["BlobEndpoint"]
        )
        settings = {
            "container SAS": {"SAS_URL": url},
            "account SAS": {
                "SAS_URL": hub.storage.removeprefix("BlobEndpoint=").replace(";SharedAccessSignature=", "?")
            },
            "account key": {"ACCOUNT": account["AccountName"], "KEY": account["AccountKey"], "ENDPOINT": endpoint},
        }[credentials]
        settings["TYPE"] = "azureblob"
        self.environment = hub.environment | {f"RCLONE_CONFIG_HUB_{name}": value for name, value in settings.items()}

    def __call__(self, *arguments, succeeds=True):
        result = subprocess.run(
            ["rclone", "--config", os.devnull, "--retries", "1", "--low-level-retries", "1", *arguments],
            env=self.environment,
            capture_output=True,
            timeout=4 * LIMIT,
            check=False,
        )
        assert (result.returncode == 0) == succeeds, result.stderr.decode()
        return result.stdout

    def read_blobs(self):
        """Reads the container with the Python SDK."""
        return {name: self.blobs.download_blob(name).readall() for name in self.blobs.list_blob_names()}


@pytest.fixture(params=["container SAS", "account SAS", "account key"])
def rclone(request, hub):
    return Rclone(hub, request.param)


@pytest.fixture
def folder(tmp_path):
    for name, size in SIZES.items():
        file = tmp_path / "folder" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(random.randbytes(size))
    return tmp_path / "folder"


def read_files(folder):
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_files_are_copied_in_both_directions(rclone, folder, tmp_path):
    rclone("copy", folder, rclone.root)
    assert rclone.read_blobs() == read_files(folder)
    rclone("check", folder, rclone.root)
    assert sorted(rclone("md5sum", rclone.root).splitlines()) == sorted(rclone("md5sum", folder).splitlines())
    assert rclone("lsf", f"{rclone.root}/a folder").decode().splitlines() == ["deeper/", "ä #1+%.bin"]
    rclone("copy", "--multi-thread-cutoff", "1M", rclone.root, tmp_path / "back")
    assert read_files(tmp_path / "back") == read_files(folder)
    assert (tmp_path / "back/empty").stat().st_mtime == (folder / "empty").stat().st_mtime
    large = "a folder/deeper/large.bin"
    assert (
        rclone("cat", "--offset", "4194300", "--count", "10", f"{rclone.root}/{large}")
        == read_files(folder)[large][4194300:][:10]
    )


def test_sync_transfers_only_the_changes(rclone, folder):
    rclone("sync", folder, rclone.root)
    unchanged = rclone.blobs.get_blob_client("a folder/deeper/large.bin")
    etag = unchanged.get_blob_properties().etag
    (folder / "empty").unlink()
    (folder / "small.txt").write_bytes(random.randbytes(SIZES["small.txt"]))
    os.utime(folder / "a folder/ä #1+%.bin", (1_700_000_000, 1_700_000_000))
    rclone("check", "--one-way", folder, rclone.root, succeeds=False)
    rclone("sync", folder, rclone.root)
    assert rclone.read_blobs() == read_files(folder)
    assert unchanged.get_blob_properties().etag == etag
    (touched,) = json.loads(rclone("lsjson", "--files-only", f"{rclone.root}/a folder"))
    assert touched["ModTime"].startswith("2023-11-1")


def test_files_are_moved_and_deleted(rclone, folder):
    files = read_files(folder)
    rclone("move", folder, f"{rclone.root}/first")
    assert read_files(folder) == {}
    # The hub copies the blobs itself. Newer versions of rclone copy large blobs as blocks.
    rclone("move", f"{rclone.root}/first", f"{rclone.root}/second")
    assert rclone.read_blobs() == {f"second/{name}": content for name, content in files.items()}
    rclone("purge", f"{rclone.root}/second")
    assert rclone.read_blobs() == {}


@pytest.mark.parametrize("credentials", ["account SAS", "account key"])
def test_containers_are_created_listed_and_deleted(hub, credentials):
    rclone = Rclone(hub, credentials)
    rclone("mkdir", "hub:created")
    assert b"created/" in rclone("lsf", "hub:").splitlines()
    rclone("rmdir", "hub:created")
    assert b"created/" not in rclone("lsf", "hub:").splitlines()
