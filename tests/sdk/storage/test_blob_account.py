"""The hub's storage with its account key: programs that sign requests and URLs themselves, leases and copies."""

import base64
import datetime
import io
import itertools
import os
import shlex
import subprocess

import pytest
from azure.core.exceptions import HttpResponseError
from azure.storage.blob import (
    AccountSasPermissions,
    BlobBlock,
    BlobClient,
    BlobLeaseClient,
    BlobSasPermissions,
    BlobServiceClient,
    ContainerClient,
    ContainerSasPermissions,
    PublicAccess,
    ResourceTypes,
    generate_account_sas,
    generate_blob_sas,
    generate_container_sas,
)

from uploads import CONTENT

names = itertools.count(1)


@pytest.fixture
def account(hub):
    text = hub.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"]
    with BlobServiceClient.from_connection_string(text, connection_verify=hub.ca) as client:
        yield client


@pytest.fixture
def container(account):
    return account.create_container(f"account-{next(names)}", public_access=PublicAccess.BLOB)


def refusal(call, *arguments, **options):
    with pytest.raises(HttpResponseError) as refused:
        call(*arguments, **options)
    return refused.value.status_code, refused.value.error_code


def test_account_key_signs_requests(hub, account, container):
    blob = container.upload_blob("a folder/ä#1", CONTENT, metadata={"b": "1", "a-c": "2", "ab": "3"})
    assert container.download_blob("a folder/ä#1").readall() == CONTENT
    assert [one.name for one in container.list_blobs(name_starts_with="a ", include=["metadata"])] == [blob.blob_name]
    wrong = base64.b64encode(b"another key").decode()
    with BlobServiceClient(
        account.url, {"account_name": account.account_name, "account_key": wrong}, connection_verify=hub.ca
    ) as other:
        assert refusal(lambda: list(other.list_containers())) == (403, "AuthenticationFailed")


def test_programs_can_sign_urls_with_the_account_key(hub, account, container):
    key = {"account_name": account.account_name, "account_key": account.credential.account_key}
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=1)
    container.upload_blob("a/b", b"content")
    token = generate_blob_sas(
        **key,
        container_name=container.container_name,
        blob_name="a/b",
        expiry=soon,
        permission=BlobSasPermissions(read=True),
    )
    blob = BlobClient.from_blob_url(f"{container.get_blob_client('a/b').url}?{token}", connection_verify=hub.ca)
    assert blob.download_blob().readall() == b"content"
    assert refusal(blob.upload_blob, b"x", overwrite=True) == (403, "AuthorizationPermissionMismatch")
    headers = {
        "cache_control": "no-cache",
        "content_disposition": 'attachment; filename="a b.csv"',
        "content_encoding": "identity",
        "content_language": "de",
        "content_type": "text/csv",
    }
    token = generate_blob_sas(
        **key,
        container_name=container.container_name,
        blob_name="a/b",
        expiry=soon,
        permission=BlobSasPermissions(read=True),
        **headers,
    )
    blob = BlobClient.from_blob_url(f"{container.get_blob_client('a/b').url}?{token}", connection_verify=hub.ca)
    for shown in (blob.get_blob_properties().content_settings, blob.download_blob().properties.content_settings):
        assert headers.items() <= dict(shown).items()

    token = generate_container_sas(
        **key,
        container_name=container.container_name,
        expiry=soon,
        permission=ContainerSasPermissions(read=True, list=True, write=True),
    )
    whole = ContainerClient.from_container_url(f"{container.url}?{token}", connection_verify=hub.ca)
    whole.upload_blob("c", b"x")
    assert [one.name for one in whole.list_blobs()] == ["a/b", "c"]

    token = generate_account_sas(
        **key,
        resource_types=ResourceTypes(service=True, container=True, object=True),
        permission=AccountSasPermissions(read=True, list=True),
        expiry=soon,
    )
    with BlobServiceClient(account.url, token, connection_verify=hub.ca) as reader:
        assert container.container_name in [one.name for one in reader.list_containers()]
        assert refusal(reader.delete_container, container.container_name)[0] == 403


def test_lease_has_one_owner_at_a_time(container):
    blob = container.upload_blob("lock", b"")
    lease = blob.acquire_lease(lease_duration=15)
    assert refusal(BlobLeaseClient(blob).acquire, lease_duration=15) == (409, "LeaseAlreadyPresent")
    assert refusal(blob.upload_blob, b"x", overwrite=True) == (412, "LeaseIdMissing")
    assert refusal(blob.upload_blob, b"x") == (412, "LeaseIdMissing")
    blob.upload_blob(b"of the holder", lease=lease)
    assert blob.download_blob(lease=lease).readall() == b"of the holder"
    blob.set_blob_metadata({"owner": "me"}, lease=lease)
    lease.renew()
    assert blob.get_blob_properties().lease.state == "leased"
    assert [one.lease.status for one in container.list_blobs()] == ["locked"]
    lease.release()
    blob.upload_blob(b"x", overwrite=True)
    assert refusal(container.get_blob_client("absent").acquire_lease) == (404, "BlobNotFound")


def test_leased_container_cannot_be_deleted_by_others(account, container):
    lease = container.acquire_lease(lease_duration=15)
    assert refusal(BlobLeaseClient(container).acquire, lease_duration=15) == (409, "LeaseAlreadyPresent")
    assert refusal(container.delete_container) == (412, "LeaseIdMissing")
    found = next(account.list_containers(name_starts_with=container.container_name))
    assert found.lease.state == container.get_container_properties().lease.state == "leased"
    container.upload_blob("a", b"")
    assert [blob.name for blob in container.list_blobs()] == ["a"]
    lease.renew()
    container.delete_container(lease=lease)
    assert not container.exists()


def test_metadata_names_keep_their_case(account, container):
    """Older event processors only accept OWNINGHOST in capitals."""
    blob = container.upload_blob("lease", b"", metadata={"Owner": "a"})
    assert blob.get_blob_properties().metadata == {"Owner": "a"}
    blob.set_blob_metadata({"OWNINGHOST": "b", "lower": "c"})
    assert blob.get_blob_properties().metadata == {"OWNINGHOST": "b", "lower": "c"}
    assert blob.download_blob().properties.metadata == {"OWNINGHOST": "b", "lower": "c"}
    assert [one.metadata for one in container.list_blobs(include=["metadata"])] == [{"OWNINGHOST": "b", "lower": "c"}]
    container.set_container_metadata({"Kind": "d"})
    assert container.get_container_properties().metadata == {"Kind": "d"}


def test_blob_can_be_copied_within_the_storage(container):
    source = container.upload_blob("source", CONTENT)
    parts = container.get_blob_client("parts")
    parts.stage_block_from_url("1", source.url, source_offset=3, source_length=100_000)
    parts.stage_block_from_url("2", source.url)
    parts.commit_block_list([BlobBlock("1"), BlobBlock("2")])
    assert parts.download_blob().readall() == CONTENT[3:100_003] + CONTENT
    copy = container.get_blob_client("copy")
    assert copy.start_copy_from_url(source.url)["copy_status"] == "success"
    source.delete_blob()
    assert copy.download_blob().readall() == CONTENT
    assert copy.get_blob_properties().copy.status == "success"


def test_content_is_checked_in_both_directions(container):
    """Streams have their checksums in between (`x-ms-structured-body`)."""
    blob = container.upload_blob("checked", io.BytesIO(CONTENT), validate_content="crc64")
    assert blob.download_blob(validate_content="crc64").readall() == CONTENT
    assert blob.download_blob(offset=5, length=7, validate_content="crc64").readall() == CONTENT[5:12]
    blob.stage_block("1", io.BytesIO(b"block"), validate_content="crc64")
    blob.commit_block_list([BlobBlock("1")])
    assert blob.download_blob().readall() == b"block"


def test_batch_has_a_result_for_each_blob(container):
    for name in ["a b/ä", "leased", "cool"]:
        container.upload_blob(name, b"x")
    container.get_blob_client("leased").acquire_lease()
    container.set_standard_blob_tier_blobs("Cool", "cool")
    results = container.delete_blobs("a b/ä", "absent", "leased", raise_on_any_failure=False)
    assert [result.status_code for result in results] == [202, 404, 412]
    assert [(blob.name, blob.blob_tier) for blob in container.list_blobs()] == [("cool", "Cool"), ("leased", "Hot")]


def test_tools_can_detect_the_features_of_the_account(account, container):
    assert account.get_account_information()["is_hns_enabled"] is False
    assert account.get_service_properties()["delete_retention_policy"].enabled is False
    assert container.get_container_access_policy() == {"public_access": None, "signed_identifiers": []}


def test_shell_can_evaluate_the_output_of_ironhub_env(hub):
    output = subprocess.run(
        [os.environ["IRONHUB_BIN"], "env", "--data-dir", hub.data], capture_output=True, text=True, check=True
    ).stdout
    variables = subprocess.run(
        ["sh", "-c", f"eval {shlex.quote(output)}; env"], capture_output=True, text=True, check=True
    ).stdout
    assert {f"{name}={value}" for name, value in hub.settings.items()} <= set(variables.splitlines())
