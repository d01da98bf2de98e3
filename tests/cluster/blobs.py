"""Clients of Azure's storage SDK that connect to a chosen node."""

import urllib.parse

import requests
from azure.core.exceptions import ResourceNotFoundError
from azure.core.pipeline.transport import RequestsTransport
from azure.storage.blob import BlobServiceClient

from content import find_difference

BALANCER = "127.0.0.1"
# The container of the campaign.
CONTAINER = "campaign"


class WrongBytes(Exception):
    """A download differs from the upload."""


class NodeAdapter(requests.adapters.HTTPAdapter):
    """Sends requests to `address`, as if the name of the hub resolved to it."""

    def __init__(self, address, hostname):
        self.address = address
        self.hostname = hostname
        super().__init__()

    def init_poolmanager(self, *arguments, **options):
        super().init_poolmanager(*arguments, server_hostname=self.hostname, **options)

    def send(self, request, **options):
        url = urllib.parse.urlsplit(request.url)
        request.headers["Host"] = url.netloc
        request.url = url._replace(netloc=self.address).geturl()
        return super().send(request, **options)


def open_session(hub, address=BALANCER):
    """Returns a plain HTTPS client for one node."""
    session = requests.Session()
    session.trust_env = False
    session.verify = hub.ca
    session.mount("https://", NodeAdapter(address, hub.hostname))
    return session


def client_options(hub, address=BALANCER, seconds=60):
    """Returns the options of a client that does not retry, so that each failure is visible."""
    transport = RequestsTransport(
        session=open_session(hub, address), connection_verify=hub.ca, connection_timeout=seconds, read_timeout=seconds
    )
    return {"transport": transport, "retry_total": 0}


def open_account(hub, address=BALANCER, seconds=60, **options):
    """Returns a client of the hub's storage account."""
    return BlobServiceClient.from_connection_string(hub.storage, **client_options(hub, address, seconds) | options)


def sign_url(cluster, container, name):
    """Returns a URL with which everybody can download a blob, signed with the key of the leading node."""
    return cluster.command(
        "storage",
        "sas",
        "--container",
        container,
        "--blob",
        name,
        "--permissions",
        "r",
        "--data-dir",
        cluster.leader().data,
    ).stdout.strip()


def read_version(blob):
    """Downloads a file of the campaign and compares each byte; returns its version, or None if there is no such file."""
    try:
        download = blob.download_blob()
        # The SDK asks twice for an empty file. If it is replaced in between, the SDK returns the new metadata without content.
        if download.size == 0 and not download.properties.metadata.get("version", "").endswith("-0"):
            download = blob.download_blob()
    except ResourceNotFoundError:
        return None
    version = download.properties.metadata.get("version")
    if version is None:
        raise WrongBytes("a download has no metadata")
    wrong = find_difference(version, int(version.split("-")[1]), download.chunks())
    if wrong is not None:
        raise WrongBytes(f"byte {wrong} of a download of version {version} is wrong")
    return version
