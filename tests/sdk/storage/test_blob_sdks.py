"""The blob SDKs of Go, Node and Java run the same operations and get the same results."""

import hashlib
import itertools

import pytest

from compiled_client import ask
from java_client import JavaError
from node_client import node
from uploads import CONTENT, client, storage_info, url

names = itertools.count(1)


def digest(content):
    return hashlib.sha256(content).hexdigest()


EXPECTED = {
    "blocks": 4,
    "copy": "success",
    "range": digest(CONTENT[1_000_000:1_500_001]),
    "pages": [{"a folder/blocks ä#1": digest(CONTENT), "copy": digest(CONTENT)}, {"whole": digest(CONTENT)}],
    "lease": ["LeaseAlreadyPresent", "LeaseIdMissing"],
    "deleted": "BlobNotFound",
}


# The SDKs expect the account in the path of a URL with an IP address, and otherwise in the host name.
@pytest.fixture(params=itertools.product(["STORAGE", "STORAGE_ACCOUNT"], ["127.0.0.1", "localhost"]), ids=" at ".join)
def job(request, hub, tmp_path):
    """The input of node/blob_operations.mjs."""
    credentials, host = request.param
    file = tmp_path / "content"
    file.write_bytes(CONTENT)
    storage = hub.settings[f"IRONHUB_{credentials}_CONNECTION_STRING"].replace("//127.0.0.1/", f"//{host}/")
    return {"storage": storage, "container": f"sdk-{next(names)}", "file": str(file)}


def test_go_sdk_uses_blobs(hub, job):
    assert ask(hub, "go", "blobs", job) == EXPECTED


def test_node_sdk_uses_blobs(hub, job):
    assert node(hub, "blob_operations.mjs", job) == EXPECTED


def java_error_code(call, *arguments):
    with pytest.raises(JavaError) as refused:
        call(*arguments)
    return refused.value.exception.getErrorCode().toString()


def test_java_sdk_uses_blobs(java, job, tmp_path):
    sdk = java.azure.storage.blob
    blobs = (
        sdk.BlobServiceClientBuilder()
        .connectionString(job["storage"])
        .buildClient()
        .createBlobContainer(job["container"])
    )
    whole = blobs.getBlobClient("whole")
    whole.uploadFromFile(job["file"])
    blocks = blobs.getBlobClient("a folder/blocks ä#1")
    sizes = sdk.models.ParallelTransferOptions().setBlockSizeLong(1 << 20).setMaxSingleUploadSizeLong(1 << 20)
    blocks.uploadFromFile(job["file"], sizes, None, None, None, None, None)
    copy = blobs.getBlobClient("copy").beginCopy(blocks.getBlobUrl(), "PT0.1S")
    results = {
        "blocks": len(blocks.getBlockBlobClient().listBlocks("COMMITTED").getCommittedBlocks()),
        "copy": copy.waitForCompletion().getValue().getCopyStatus().lower(),
    }

    def download(blob, part=None):
        file = tmp_path / f"download-{next(names)}"
        blob.downloadToFileWithResponse(str(file), part, sizes, None, None, False, None, None)
        return digest(file.read_bytes())

    results["range"] = download(blocks, sdk.models.BlobRange(1_000_000, 500_001))
    results["pages"] = [
        {item.getName(): download(blobs.getBlobClient(item.getName())) for item in page.getValue()}
        for page in blobs.listBlobs().iterableByPage(2)
    ]
    leases = sdk.specialized.BlobLeaseClientBuilder().blobClient(whole)
    owner = leases.buildClient()
    owner.acquireLease(60)
    results["lease"] = [java_error_code(leases.buildClient().acquireLease, 60), java_error_code(whole.delete)]
    owner.renewLease()
    owner.changeLease("00000000-0000-0000-0000-000000000001")
    owner.releaseLease()
    whole.delete()
    results["deleted"] = java_error_code(whole.downloadContent)
    blobs.delete()
    assert results == EXPECTED


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_java_sdk_uploads_blocks_to_the_url_of_a_device(java, device, host, tmp_path):
    sdk = java.azure.storage.blob
    file = tmp_path / "content"
    file.write_bytes(CONTENT)
    name = "a folder/content ä.bin"
    blob = sdk.BlobClientBuilder().endpoint(url({**storage_info(device, name), "hostName": host})).buildClient()
    sizes = sdk.models.ParallelTransferOptions().setBlockSizeLong(1 << 20).setMaxSingleUploadSizeLong(1 << 20)
    blob.uploadFromFile(str(file), sizes, None, None, None, None, None)
    stored = client(device, name)
    assert len(stored.get_block_list()[0]) == EXPECTED["blocks"]
    assert stored.download_blob().readall() == CONTENT
