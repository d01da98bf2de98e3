"""Files survive the loss of a node, damaged copies are replaced and never delivered, and the nodes share their space."""

import contextlib
import itertools
import os
import time

import pytest
import requests
from azure.core.exceptions import AzureError, HttpResponseError
from azure.storage.blob import BlobClient, LinearRetry

import uploads
from blobs import client_options, open_account, open_session, sign_url
from content import generate
from disk import MIB, flip_byte, list_files
from network import run
from waiting import until

# Several checksums long, and not a multiple of their distance.
LARGE = 700_001
SMALL = 1000
# On a disk of 4 GiB, this is too little for uploads, and enough for all other writes.
ALMOST_FULL = 330 * MIB
DAMAGES = {
    "flipped": lambda file: flip_byte(file, LARGE // 2),
    "truncated": lambda file: os.truncate(file, LARGE // 2),
    "deleted": lambda file: file.unlink(),
}
# Shorter than the pause between two background checks, which would also replace a copy.
REPAIR_SECONDS = 20
# A node learns the free space of the others from their reports, which it collects every 2 to 3 s.
REPORT_SECONDS = 4
names = itertools.count(1)


class Files:
    """A new container. Each blob has other content."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = f"files-{next(names)}"
        self.contents = {}
        # The previous test may have ended with a new leader.
        until_served(self, cluster.machines)
        open_account(cluster, cluster.leader().address).create_container(self.name)

    def find_leader(self):
        """Returns the machine that leads the partition of the container: the one whose log grows with its changes."""
        container = open_account(self.cluster).get_container_client(self.name)

        def read_indexes():
            return [one["applied_index"] for one in until(self.cluster.leader().status, "a status")["partitions"]]

        def find_partition():
            container.set_container_metadata({"change": str(next(names))})
            growth = [now - then for now, then in zip(read_indexes(), before, strict=True)]
            return max(growth) >= sorted(growth)[-2] + 8 and growth.index(max(growth))

        before = read_indexes()
        return self.cluster.leader(until(find_partition, f"the partition of {self.name}"))

    def open(self, name, machine=None, **options):
        address = (machine or self.cluster.leader()).address
        return open_account(self.cluster, address, **options).get_blob_client(self.name, name)

    def generate(self, name, size=LARGE):
        self.contents[name] = generate(f"{self.name}/{name}", size)
        return self.contents[name]

    def upload(self, name, size=LARGE, machine=None):
        self.open(name, machine).upload_blob(self.generate(name, size), overwrite=True)

    def check(self, machines):
        """Downloads all blobs through these nodes."""
        for machine, (name, content) in itertools.product(machines, self.contents.items()):
            assert self.open(name, machine).download_blob().readall() == content, (
                f"{name} through node {machine.number}"
            )

    def find(self, machine, name):
        """Returns the file in which a node has an intact copy of a blob or block, or None."""
        content = self.contents[name]
        for file in list_files(machine):
            with contextlib.suppress(FileNotFoundError), open(file, "rb") as stream:
                if stream.read(16) == content[:16] and stream.read().startswith(content[16:]):
                    return file
        return None

    def find_missing(self):
        return [
            (name, machine.number)
            for name, content in self.contents.items()
            for machine in self.cluster.machines
            if len(content) > SMALL and not self.find(machine, name)
        ]

    def until_copied(self, limit=60):
        until(lambda: not self.find_missing(), lambda: f"copies of {self.find_missing()}\n{self.cluster.tail()}", limit)

    def damage(self, *machines):
        """Uploads a blob for each kind of damage and each of these nodes, and damages the copy there."""
        cases = {
            f"{kind}-{machine.number}": (machine, damage) for machine in machines for kind, damage in DAMAGES.items()
        }
        for name in cases:
            self.upload(name)
        self.until_copied()
        for name, (machine, damage) in cases.items():
            damage(self.find(machine, name))


@pytest.fixture
def files(cluster):
    return Files(cluster)


def until_served(files, machines):
    """Waits until these nodes serve clients after a change of the leader."""

    def answers(machine):
        try:
            return not files.open("absent", machine).exists()
        except AzureError:
            return False

    until(lambda: all(map(answers, machines)), lambda: f"the storage answers\n{files.cluster.tail()}")


def test_files_and_urls_survive_the_loss_of_the_leaders_disk_which_gets_its_copies_again(cluster, files, device):
    former = files.find_leader()
    device_url = uploads.url(uploads.storage_info(device, "photo"))
    photo = generate("photo", LARGE)
    BlobClient.from_blob_url(
        device_url, max_single_put_size=100_000, max_block_size=100_000, **client_options(cluster, former.address)
    ).upload_blob(photo)
    files.upload("small", SMALL)
    files.upload("through-follower", machine=cluster.others(former)[0])
    signed = {sign_url(cluster, files.name, "image"): files.generate("image", 20 * MIB), device_url: photo}
    files.upload("image", 20 * MIB)
    former.lose_disk()

    def check(machines):
        until_served(files, machines)
        files.check(machines)
        for machine, (url, content) in itertools.product(machines, signed.items()):
            response = open_session(cluster, machine.address).get(url, timeout=60)
            assert response.status_code == 200 and response.content == content, f"{url} through node {machine.number}"

    check(cluster.others(former))
    former.start(wait=False)
    cluster.until_whole("a lost disk")
    # A node that reports no missing file has them all, without any download.
    assert not [name for name, number in files.find_missing() if number == former.number]
    check([former])
    files.open("image").delete_blob()


def test_blocks_of_an_upload_survive_a_failover(cluster, files):
    former = files.find_leader()
    first, second = cluster.others(former)
    blocks = {
        f"block-{number}": generate(f"block-{number}", size) for number, size in enumerate((LARGE, SMALL, LARGE, SMALL))
    }
    files.open("blocks", former).stage_block("block-0", blocks["block-0"])
    files.open("blocks", first).stage_block("block-1", blocks["block-1"])
    former.kill()
    until_served(files, [first, second])
    assert not files.open("blocks", first).exists()
    files.open("blocks", first).stage_block("block-2", blocks["block-2"])
    files.open("blocks", second).stage_block("block-3", blocks["block-3"])
    files.open("blocks", second).commit_block_list(list(blocks))
    files.contents["blocks"] = b"".join(blocks.values())
    files.check([first, second])


def test_download_replaces_a_damaged_copy_on_the_node_that_serves_it(cluster, files):
    files.damage(*cluster.machines)
    files.check(cluster.machines)
    files.until_copied(REPAIR_SECONDS)


def test_verify_replaces_damaged_copies_without_a_download(cluster, files):
    files.damage(cluster.leader(), cluster.follower())
    cluster.verify(check=False)
    files.until_copied(REPAIR_SECONDS)


def test_background_check_replaces_damaged_copies_without_a_download(cluster, files):
    follower = cluster.follower()
    files.damage(follower)
    # The first check begins when the node starts, so that the test need not wait for the next one.
    follower.kill()
    follower.start(wait=False)
    files.until_copied(180)


def test_download_fails_if_all_copies_are_damaged(cluster, files):
    files.upload("lost")
    files.until_copied()
    for file in [files.find(machine, "lost") for machine in cluster.machines]:
        DAMAGES["flipped"](file)
    url = sign_url(cluster, files.name, "lost")
    try:
        for machine in cluster.machines:
            received = b""
            with contextlib.suppress(requests.ConnectionError, requests.exceptions.ChunkedEncodingError):
                response = open_session(cluster, machine.address).get(url, stream=True, timeout=60)
                for chunk in response.iter_content(1024) if response.status_code < 500 else ():
                    received += chunk
                assert response.status_code >= 500, "the download ended without an error"
            assert len(received) <= LARGE // 2 and files.contents["lost"].startswith(received)
    finally:
        files.open("lost").delete_blob()


@contextlib.contextmanager
def fill(*machines):
    """Fills the disks of these nodes for the duration of a block. After it, no node regards them as full any more."""
    try:
        for machine in machines:
            machine.disk.fill_to(ALMOST_FULL)
        yield
    finally:
        for machine in machines:
            machine.disk.empty()
        time.sleep(REPORT_SECONDS)


@contextlib.contextmanager
def protect(*machines):
    """Lets writes of files fail on nodes that have room."""
    with contextlib.ExitStack() as mounts:
        for machine in machines:
            run("mount", "--bind", "-o", "ro", machine.data / "blobs", machine.data / "blobs")
            mounts.callback(run, "umount", "--lazy", machine.data / "blobs")
        yield


@pytest.mark.parametrize("hinder", [fill, protect])
def test_upload_fails_if_only_one_node_can_store_it(cluster, files, hinder):
    def is_refused():
        name = f"attempt-{next(names)}"
        try:
            files.upload(name, machine=cluster.machines[0])
        except HttpResponseError as error:
            assert error.status_code == 507 if hinder is fill else error.status_code >= 500
            assert not files.open(name).exists()
            return True
        # The nodes have not noticed yet that their disks are full.
        assert sum(bool(files.find(machine, name)) for machine in cluster.machines) >= 2
        return False

    with hinder(*cluster.others(cluster.machines[0])):
        until(is_refused, "a refused upload")
    for machine in cluster.machines:
        files.upload(f"later-through-{machine.number}", machine=machine)


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_almost_full_disk_of_one_node_fails_no_upload(cluster, files, role):
    leader = files.find_leader()
    full = leader if role == "leader" else cluster.others(leader)[0]

    def is_left_out():
        name = f"large-{next(names)}"
        files.upload(name, machine=full)
        return not files.find(full, name) and full.status()["nodes"][full.number - 1]["missing_files"]

    with fill(full):
        until(is_left_out, "a file without a copy on the full node")
        for machine in cluster.machines:
            files.upload(f"large-through-{machine.number}", machine=machine)
            files.upload(f"small-through-{machine.number}", SMALL, machine)
        files.check([full])
    files.until_copied()


def test_full_disk_of_the_leader_fails_no_upload(cluster, files):
    files.find_leader().disk.fill(0)
    statuses = []
    # Requests may fail while the node hands over its leaders.
    account = open_account(
        cluster,
        retry_policy=LinearRetry(backoff=0.5, random_jitter_range=0, retry_total=120),
        raw_response_hook=lambda response: statuses.append(response.http_response.status_code),
    )
    for name, size in (("large", LARGE), ("small", SMALL), ("later", LARGE)):
        account.get_blob_client(files.name, name).upload_blob(files.generate(name, size), overwrite=True)
    assert 201 in statuses and 507 not in statuses
    cluster.heal()
    cluster.until_whole("a full disk")
    files.until_copied()


def test_deleted_files_free_their_space_on_all_nodes_also_on_one_that_was_down(cluster, files):
    container = Files(cluster)
    for name in ("deleted", "replaced", "kept"):
        files.upload(name)
    container.upload("blob")
    container.open("uncommitted").stage_block("block", container.generate("block"))
    files.until_copied()
    container.until_copied()
    unused = [
        owner.find(machine, name)
        for machine in cluster.machines
        for owner, name in ((files, "deleted"), (files, "replaced"), (container, "blob"), (container, "block"))
    ]
    away = cluster.follower()
    away.kill()
    files.open("deleted").delete_blob()
    del files.contents["deleted"]
    files.upload("replaced", SMALL)
    open_account(cluster, cluster.leader().address).delete_container(container.name)
    away.start(wait=False)
    until(
        lambda: not any(path.exists() for path in unused),
        lambda: f"the end of {[path for path in unused if path.exists()]}",
    )
    cluster.until_whole("a restart")
    assert not files.find_missing()
