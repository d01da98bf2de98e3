"""Tests shared access policies and consumer groups: over HTTPS, with the paths of Azure Resource Manager, and with the
command line."""

import json
import os
import subprocess
import time

import pytest
from azure.eventhub.exceptions import EventHubError

import eventhub
import sas
from eventhub import receiving
from registry import Registry
from test_registry import error
from waiting import until

ARM = "/subscriptions/s/resourceGroups/g/providers/Microsoft.Devices/IotHubs/localhost"


def cli(hub, *arguments, check=True):
    """Runs a command on the hub's data directory. Returns its standard output, or the process with `check=False`."""
    process = subprocess.run(
        [os.environ["IRONHUB_BIN"], *arguments, "--data-dir", hub.data],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert not check or process.returncode == 0, process.stderr
    return process.stdout if check else process


def put(hub, name, **body):
    return hub.registry.request("PUT", f"/policies/{name}", body)


def test_new_hub_has_five_policies(hub):
    listed = hub.registry.request("GET", "/policies")
    assert listed.status == 200
    rights = {policy["keyName"]: policy["rights"] for policy in listed.json["value"]}
    assert (
        rights.items()
        >= {
            "iothubowner": "RegistryRead, RegistryWrite, ServiceConnect, DeviceConnect",
            "service": "ServiceConnect",
            "device": "DeviceConnect",
            "registryRead": "RegistryRead",
            "registryReadWrite": "RegistryRead, RegistryWrite",
        }.items()
    )
    assert hub.registry.request("POST", f"{ARM}/listkeys").json == listed.json
    service = hub.registry.request("POST", f"{ARM}/IotHubKeys/service/listkeys")
    assert service.json == hub.registry.request("GET", "/policies/service").json


def test_policy_grants_its_rights_until_it_is_deleted(hub):
    created = put(hub, "reader", rights="RegistryRead")
    assert created.status == 201 and created.json["rights"] == "RegistryRead", created
    reader = Registry(hub.ca, "reader", created.json["primaryKey"])
    assert reader.request("GET", "/devices").status == 200
    error(reader.request("PUT", "/devices/by-reader", {}), 401, "IotHubUnauthorizedAccess")
    error(reader.request("GET", "/policies"), 401, "IotHubUnauthorizedAccess")
    changed = put(hub, "reader", rights="RegistryRead, RegistryWrite")
    assert changed.status == 200 and changed.json["primaryKey"] == created.json["primaryKey"]
    assert reader.request("PUT", "/devices/by-reader", {}).status == 200
    assert hub.registry.request("DELETE", "/policies/reader").status == 204
    assert reader.request("GET", "/devices").status == 401
    error(hub.registry.request("DELETE", "/policies/reader"), 404, "GenericNotFound")
    error(hub.registry.request("GET", "/policies/reader"), 404, "GenericNotFound")


def test_regenerated_key_replaces_the_old_one(hub):
    old = put(hub, "rolled", rights="RegistryRead").json
    new = hub.registry.request("POST", "/policies/rolled/regenerate", {"key": "primary"}).json
    assert new["primaryKey"] != old["primaryKey"] and new["secondaryKey"] == old["secondaryKey"]
    for key, status in [(old["primaryKey"], 401), (new["primaryKey"], 200), (old["secondaryKey"], 200)]:
        assert Registry(hub.ca, "rolled", key).request("GET", "/devices").status == status


@pytest.mark.parametrize(
    ("choice", "expected"),
    [
        ("primary", ["new", "secondaryKey"]),
        ("secondary", ["primaryKey", "new"]),
        ("both", ["new", "new"]),
        ("swap", ["secondaryKey", "primaryKey"]),
    ],
)
def test_each_renewal_that_the_command_line_offers_works(hub, choice, expected):
    name = f"renewed-{choice}"
    old = put(hub, name, rights="RegistryRead").json
    new = json.loads(cli(hub, "policy", "renew-key", name, "--key", choice, "--json"))
    old_keys = {old[member]: member for member in ("primaryKey", "secondaryKey")}
    new_keys = [new["primaryKey"], new["secondaryKey"]]
    assert [old_keys.get(key, "new") for key in new_keys] == expected
    for key in [*old_keys, *new_keys]:
        assert Registry(hub.ca, name, key).request("GET", "/devices").status == (200 if key in new_keys else 401)


def test_invalid_policies_are_refused(hub):
    for name, body in [
        ("bad", {}),
        ("bad", {"rights": ""}),
        ("bad", {"rights": "Everything"}),
        ("b%20d", {"rights": "RegistryRead"}),
        ("bad", {"rights": "RegistryRead", "primaryKey": "short"}),
        ("bad", {"rights": "RegistryRead", "keyName": "x"}),
        ("iothubowner", {"rights": "RegistryRead"}),
    ]:
        error(put(hub, name, **body), 400, "ArgumentInvalid")
    error(hub.registry.request("DELETE", "/policies/iothubowner"), 400, "ArgumentInvalid")
    error(hub.registry.request("POST", "/policies/service/regenerate", {"key": "third"}), 400, "ArgumentInvalid")
    error(hub.registry.request("POST", "/policies/nobody/regenerate", {"key": "primary"}), 404, "GenericNotFound")


def test_consumer_groups_are_created_and_deleted(hub):
    group = f"{ARM}/eventHubEndpoints/events/ConsumerGroups"
    names = lambda path: [one["name"] for one in hub.registry.request("GET", path).json["value"]]  # noqa: E731
    assert names("/consumerGroups") == ["$Default"]
    created = hub.registry.request("PUT", f"{group}/audit")
    assert created.status == 200 and created.json["name"] == "audit" and created.json["id"] == f"{group}/audit", created
    assert hub.registry.request("PUT", "/consumerGroups/AUDIT").json["name"] == "audit"
    assert names(group) == names("/consumerGroups") == ["$Default", "audit"]
    assert hub.registry.request("GET", "/consumerGroups/audit").json["properties"]["created"] > "2020"
    assert hub.registry.request("DELETE", f"{group}/audit").status == 204
    for method in ("GET", "DELETE"):
        error(hub.registry.request(method, f"{group}/audit"), 404, "GenericNotFound")
    error(hub.registry.request("DELETE", "/consumerGroups/$Default"), 400, "ArgumentInvalid")
    for name in ("a%20b", "-x", "x" * 51):
        error(hub.registry.request("PUT", f"/consumerGroups/{name}"), 400, "ArgumentInvalid")


def test_deleting_a_consumer_group_disconnects_its_receivers(hub):
    cli(hub, "consumer-group", "create", "short-lived")
    assert "short-lived\t" in cli(hub, "consumer-group", "list")
    eventhub.send(hub.device("groups"), 2)
    (partition,) = (name for name, last in eventhub.last_numbers(hub).items() if last >= 0)
    with receiving(hub, partition) as default, receiving(hub, partition, {"group": "short-lived"}) as deleted:
        default.wait_for(2)
        deleted.wait_for(2)
        cli(hub, "consumer-group", "delete", "short-lived")
        until(lambda: deleted.errors, "an error at the receiver of the deleted group")
        assert not default.errors
    with receiving(hub, partition, {"group": "short-lived"}) as refused:
        until(lambda: refused.errors, "an error at a receiver of the deleted group")
        assert isinstance(refused.errors[0], EventHubError)


def test_command_line_manages_policies(hub):
    string = cli(hub, "policy", "create", "backend", "--rights", "RegistryRead,ServiceConnect").strip()
    assert cli(hub, "policy", "show", "backend").strip() == string
    assert "backend\tRegistryRead, ServiceConnect\n" in cli(hub, "policy", "list")
    parts = sas.parse(string)
    backend = Registry(hub.ca, parts["SharedAccessKeyName"], parts["SharedAccessKey"])
    assert backend.request("GET", "/devices").status == 200
    token = cli(hub, "policy", "sas", "backend", "--seconds", "60", "--path", "devices/only").strip()
    assert backend.request("GET", "/devices/only", authorization=token).status == 404
    assert backend.request("GET", "/devices/other", authorization=token).status == 401
    # The hub updates the owner's key in its files, so the next command works.
    new = json.loads(cli(hub, "policy", "regenerate", "iothubowner", "--key", "primary", "--json"))
    until(lambda: new["primaryKey"] in hub.service, "the new key in hub.env")
    cli(hub, "policy", "delete", "backend")
    cli(hub, "policy", "delete", "backend")
    assert backend.request("GET", "/devices").status == 401
    hub.kill()
    hub.start()
    until(lambda: new["primaryKey"] in hub.service, "the new key in hub.env, which another node may have written")
    assert "backend" not in cli(hub, "policy", "list")


def test_command_line_creates_tokens_for_devices_and_modules(hub):
    device = hub.device("sas-1")
    hub.device("other")
    hub.registry.create_module("sas-1", "m")
    send = "/devices/{}/messages/events"

    def status(token, path):
        return hub.registry.request("POST", path, "{}", authorization=token).status

    def create_token(*arguments):
        return cli(hub, "device", "sas", *arguments).strip()

    for options in (("--ttl", "5m"), ("--secondary",), ("--policy", "device")):
        token = create_token("sas-1", *options)
        assert (status(token, send.format("sas-1")), status(token, send.format("other"))) == (204, 401), token
    expires = int(create_token("sas-1", "--ttl", "2d").partition("&se=")[2].partition("&")[0])
    assert abs(expires - time.time() - 2 * 24 * 3600) < 3600
    token = create_token("sas-1", "--module", "m")
    assert status(token, send.format("sas-1/modules/m")) == 204
    assert status(token, send.format("sas-1")) == 401
    hub.registry.update(hub.registry.get(device.id).json, authentication={"type": "certificateAuthority"})
    for arguments, reason in ((("sas-1",), "--policy"), (("nobody",), "404"), (("sas-1", "--policy", "nobody"), "404")):
        refused = cli(hub, "device", "sas", *arguments, check=False)
        assert refused.returncode == 1 and reason in refused.stderr, (arguments, refused)


def test_an_outdated_etag_neither_restores_a_renewed_key_nor_a_deleted_policy(hub):
    def put_back(read):
        return hub.registry.request("PUT", "/policies/tagged", read.json, {"If-Match": read.headers["etag"]}).status

    put(hub, "tagged", rights="RegistryRead")
    for method, path, body in [("POST", "/regenerate", {"key": "primary"}), ("DELETE", "", None)]:
        read = hub.registry.request("GET", "/policies/tagged")
        assert put_back(read) == 200
        assert hub.registry.request(method, f"/policies/tagged{path}", body).status in (200, 204)
        assert put_back(read) == 412


@pytest.mark.parametrize(
    ("path", "body", "method", "change"),
    [
        ("/policies/kept", {"rights": "RegistryRead"}, "PUT", {"rights": "ServiceConnect"}),
        ("/accounts/kept", {"password": "correct horse battery"}, "PATCH", {"groups": ["theirs"]}),
    ],
)
def test_a_deletion_needs_the_current_etag(hub, path, body, method, change):
    request = hub.registry.request
    request("PUT", path, body)
    outdated = request("GET", path).headers["etag"]
    request(method, path, change)
    etags = (outdated, request("GET", path).headers["etag"])
    assert [request("DELETE", path, None, {"If-Match": etag}).status for etag in etags] == [412, 204]
