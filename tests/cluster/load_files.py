"""Services and devices that upload, replace, delete and download files with Azure's SDKs for Python.

Each file has one writer. Its metadata names its version, `NUMBER-SIZE`, which is also the seed of its content. No request is
repeated without a record, because a repeated write could take effect twice.
"""

import itertools
import math
import random
from pathlib import Path

from azure.core.exceptions import ResourceNotFoundError
from azure.iot.device import IoTHubDeviceClient
from azure.storage.blob import BlobClient

import uploads
from blobs import BALANCER, CONTAINER, client_options, open_account, read_version
from content import generate
from load_storage import StorageLoad

KIB, MIB = 1 << 10, 1 << 20
INTERVAL = 1.5
# The files of each writer. A writer mostly changes the first ones, so that the last ones live through many faults.
NAMES = 8
# Most files are small, and some have a size at which the hub changes how it stores them.
MEDIUM_BYTES = 2 * MIB
SPECIAL_SIZES = (0, 1, 64 * KIB, 64 * KIB + 1, 128 * KIB, 128 * KIB + 1)
# Two large files, with their replacements, fit on the disk of a node.
LARGE_NAMES, LARGE_INTERVAL = 2, 20
TIMEOUT = 15


class Writer:
    """Changes its files, each time after it has downloaded the previous version."""

    # The container and name of each file that a writer has used.
    known = []

    def __init__(self, load, numbers, prefix):
        self.load = load
        self.numbers = numbers
        self.prefix = prefix
        self.account = open_account(load, seconds=TIMEOUT, max_single_put_size=math.inf)
        self.nodes = [open_account(load, address, TIMEOUT) for address in load.addresses]

    def find_container(self):
        return CONTAINER

    def choose_size(self):
        if random.random() < 0.15:
            return random.choice(SPECIAL_SIZES)
        return int(math.exp(random.uniform(math.log(16 * KIB), math.log(MEDIUM_BYTES))))

    def run(self, names=NAMES, interval=INTERVAL):
        container = self.find_container()
        while self.load.rest(interval):
            name = f"{self.prefix}/{random.choices(range(names), [2**-number for number in range(names)])[0]}"
            blob = self.account.get_blob_client(container, name)
            key = f"file/{container}/{name}"
            # Otherwise a new version could hide the loss of the previous one.
            if not self.load.record("download", key, None, read_version, blob):
                continue
            if (container, name) not in self.known:
                self.known.append((container, name))
            choice = random.random()
            if choice < 0.15:
                self.load.record("upload", key, None, delete, blob)
            elif choice < 0.75:
                size = self.choose_size()
                version = f"{next(self.numbers)}-{size}"
                self.upload(blob, key, version, generate(version, size))
            else:
                self.download_any()

    def download_any(self):
        """Downloads a file that another writer may be changing, from a node that may be cut from the others."""
        container, name = random.choice(self.known)
        self.load.record(
            "download",
            f"file/{container}/{name}",
            None,
            read_version,
            random.choice(self.nodes).get_blob_client(container, name),
        )

    def upload(self, blob, key, version, content):
        random.choice([self.put_blob, self.put_blocks])(blob, key, version, content)

    def put_blob(self, blob, key, version, content):
        self.load.record("upload", key, version, put_blob, blob, version, content)

    def put_blocks(self, blob, key, version, content):
        """Sends each block to another node. Blocks wait for the end of a fault, so that an upload can span a failover."""
        step = max(1, math.ceil(len(content) / random.randint(2, 6)))
        blocks = {
            f"{version}-{start}".ljust(40): content[start : start + step] for start in range(0, len(content), step)
        }
        nodes = itertools.cycle(random.sample(self.nodes, len(self.nodes)))
        for block_id, data in blocks.items():
            while not self.load.record("block", key, version, put_block, next(nodes), blob, block_id, data):
                if not self.load.rest(0.2):
                    return
            self.load.rest(0.2)
        self.load.record("upload", key, version, commit, blob, version, list(blocks))


class LargeWriter(Writer):
    def choose_size(self):
        return random.choice([self.load.largest_file, random.randint(1, self.load.largest_file)])


class DeviceWriter(Writer):
    """Uploads through the URLs that the hub gives to a device."""

    def __init__(self, load, numbers, device):
        super().__init__(load, numbers, device.id)
        self.device = IoTHubDeviceClient.create_from_connection_string(
            device.connection_string, server_verification_cert=Path(load.ca).read_text(encoding="ascii")
        )

    def find_container(self):
        while not (info := self.call(self.device.get_storage_info_for_blob, "0")):
            self.load.rest(1)
        return info["containerName"]

    def call(self, request, *arguments):
        try:
            return request(*arguments)
        except Exception:  # noqa: BLE001 - the SDK has many errors for a lost connection
            return None

    def upload(self, blob, key, version, content):
        if info := self.call(self.device.get_storage_info_for_blob, blob.blob_name.removeprefix(f"{self.prefix}/")):
            target = BlobClient.from_blob_url(
                uploads.url(info),
                max_single_put_size=256 * KIB,
                max_block_size=256 * KIB,
                **client_options(self.load, BALANCER, TIMEOUT),
            )
            with target:
                done = self.load.record("upload", key, version, put_blob, target, version, content)
            self.call(self.device.notify_blob_upload_status, info["correlationId"], done, 200 if done else 500, "")


def put_blob(blob, version, content):
    blob.upload_blob(content, overwrite=True, metadata={"version": version})


def put_block(node, blob, block_id, data):
    node.get_blob_client(blob.container_name, blob.blob_name).stage_block(block_id, data)


def commit(blob, version, block_ids):
    blob.commit_block_list(block_ids, metadata={"version": version})


def delete(blob):
    try:
        blob.delete_blob()
    except ResourceNotFoundError as error:
        if error.error_code != "BlobNotFound":
            raise


def main():
    load = StorageLoad()
    load.create_container()
    numbers = itertools.count(load.first_number())
    writers = [DeviceWriter(load, numbers, device) for device in load.devices.values()]
    writers += [Writer(load, numbers, f"service-{number}") for number in range(2 * len(load.devices))]
    tasks = [writer.run for writer in writers]
    if load.largest_file:
        tasks.append(lambda: LargeWriter(load, numbers, "large").run(LARGE_NAMES, LARGE_INTERVAL))
    load.run_threads(tasks)


if __name__ == "__main__":
    main()
