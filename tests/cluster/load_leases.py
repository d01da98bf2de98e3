"""Workers that compete for the leases of blobs, as the older Event Hubs processors for Java do: the owner of a lease reads its
checkpoint from the blob, writes new ones, and renews the lease."""

import itertools
import random
import uuid

from azure.core.exceptions import ResourceExistsError
from azure.storage.blob import BlobLeaseClient

from blobs import CONTAINER, open_account
from history import LEASE_SECONDS
from load_storage import StorageLoad

WORKERS, BLOBS = 3, 2
INTERVAL = 1.0


def create(blob):
    try:
        blob.upload_blob(b"")
    except ResourceExistsError:
        pass


def read_checkpoint(blob):
    return blob.download_blob().readall().decode() or None


def write_checkpoint(blob, lease_id, number):
    blob.upload_blob(number.encode(), overwrite=True, lease=lease_id)


def own(load, blob, key, lease, numbers):
    """Works with a lease, also after failed requests, because the hub must decide whether it is still valid."""
    load.record("read-checkpoint", key, None, read_checkpoint, blob)
    for step in range(random.randint(2, 8)):
        if not load.rest(INTERVAL):
            return
        if step % 3 == 2:
            load.record("renew", key, lease.id, lease.renew)
        else:
            write(load, blob, key, lease, numbers)
    if random.random() < 0.15:
        # The worker stands still until others can take the lease.
        load.ended.wait(LEASE_SECONDS + 3)
    else:
        load.record("release", key, lease.id, BlobLeaseClient(blob, lease.id).release)
        load.rest(2 * INTERVAL)
    # A former owner tries to write.
    write(load, blob, key, lease, numbers)


def write(load, blob, key, lease, numbers):
    checkpoint = f"{lease.id}/{next(numbers)}"
    load.record("leased-checkpoint", key, checkpoint, write_checkpoint, blob, lease.id, checkpoint)


def work(load, blobs, numbers):
    container = open_account(load, seconds=5).get_container_client(CONTAINER)
    while load.rest(INTERVAL):
        blob = container.get_blob_client(random.choice(blobs))
        key = blob.blob_name
        lease = BlobLeaseClient(blob, str(uuid.uuid4()))
        if load.record("acquire", key, lease.id, lease.acquire, LEASE_SECONDS):
            own(load, blob, key, lease, numbers)


def main():
    load = StorageLoad()
    load.create_container()
    blobs = [f"lease/{load.run}/{number}" for number in range(BLOBS)]
    container = open_account(load, seconds=5).get_container_client(CONTAINER)
    for name in blobs:
        while not load.record("create-blob", name, None, create, container.get_blob_client(name)):
            load.rest(1)
    numbers = itertools.count()
    load.run_threads([lambda: work(load, blobs, numbers)] * WORKERS)


if __name__ == "__main__":
    main()
