"""Renews the keys of a hub while clients use it."""

import json
import ssl
import urllib.error
import urllib.request
from pathlib import Path

from azure.iot.device import IoTHubDeviceClient
from azure.iot.device.exceptions import ClientError

from mqtt import Mqtt
from test_policies import cli
from waiting import until


def keys(hub):
    return {key["name"]: key for key in json.loads(cli(hub, "key", "list", "--json"))["keys"]}


def sends(device, authorities):
    """Whether the Python SDK can send a message if it trusts these certificates."""
    client = IoTHubDeviceClient.create_from_connection_string(
        device.connection_string, server_verification_cert=authorities, connection_retry=False
    )
    try:
        client.send_message("x")
        return True
    except ClientError:
        return False
    finally:
        client.shutdown()


async def test_devices_connect_while_the_authority_is_renewed(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    old, updated, idle = hub.device("old"), hub.device("updated"), hub.device("idle")
    before = Path(hub.ca).read_text()
    connected = await Mqtt.connect(idle)

    def change(*command):
        cli(hub, "key", *command)
        return Path(hub.ca).read_text()

    change("renew", "hub-ca")
    # The node with this directory may not lead.
    until(lambda: Path(hub.ca).read_text().count("BEGIN") == 4, "ca.pem has the new authorities")
    both = Path(hub.ca).read_text()
    assert both.startswith(before)
    assert sends(old, before) and sends(updated, both)
    assert "3 devices" in cli(hub, "key", "switch", "hub-ca", check=False).stderr
    change("switch", "hub-ca", "--force")
    assert sends(updated, both) and not sends(old, before)
    await connected.send_acked(idle.topic, b"the connection is still open")
    listed = json.loads(cli(hub, "key", "devices", "--json"))
    assert {device["deviceId"] for device in listed} == {"old", "idle"}
    assert keys(hub)["hub-ca"]["refusals"]
    assert "2 of 3 devices" in cli(hub, "key", "end", "hub-ca", check=False).stderr
    change("switch", "hub-ca", "--back")
    assert sends(old, before)
    assert "switch hub-ca` first" in cli(hub, "key", "end", "hub-ca", check=False).stderr
    change("switch", "hub-ca", "--force")
    assert sends(old, both) and sends(updated, both)
    assert "1 of 3 devices" in cli(hub, "key", "end", "hub-ca", check=False).stderr
    change("end", "hub-ca", "--force")
    until(lambda: Path(hub.ca).read_text().count("BEGIN") == 2, "ca.pem has only the new authorities")
    assert sends(updated, Path(hub.ca).read_text()) and not sends(old, before)
    await connected.send_acked(idle.topic, b"the connection is still open")


async def test_both_keys_are_valid_until_the_old_one_ends(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    url = cli(hub, "storage", "sas", "--container", "kept").strip()
    context = ssl.create_default_context(cafile=hub.ca)
    device = hub.device("d")
    connected = await Mqtt.connect(device)

    def status():
        request = urllib.request.Request(f"{url}&restype=container", method="HEAD")
        try:
            return urllib.request.urlopen(request, context=context).status
        except urllib.error.HTTPError as error:
            return error.code

    assert status() == 404, "the container does not exist, but the URL is valid"
    known = {name: key["created"] for name, key in keys(hub).items()}
    for key in ("join-token", "node-ca", "storage"):
        cli(hub, "key", "renew", key)
        assert keys(hub)[key]["old"]["created"] == known[key]
        assert "is still valid" in cli(hub, "key", "renew", key, check=False).stderr
    assert status() == 404
    assert keys(hub)["storage"]["old"]["lastUsed"]
    for key in ("join-token", "node-ca", "storage"):
        # In a hub of three nodes, the others need a moment.
        until(lambda key=key: cli(hub, "key", "end", key, check=False).returncode == 0, f"the old {key} ends")
        assert keys(hub)[key]["old"] is None
    assert status() == 403
    await connected.send_acked(device.topic, b"the connection is still open")
    hub.kill()
    hub.start()
    assert keys(hub)["node-ca"]["old"] is None


def test_storage_key_does_not_end_unnoticed_while_twins_have_its_urls(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    hub.device("d")

    def roll_out(name):
        url = cli(hub, "storage", "sas", "--container", "firmware", "--blob", "image").strip()
        body = {
            "id": name,
            "targetCondition": "*",
            "content": {"deviceContent": {"properties.desired.firmware": {"url": url}}},
        }
        assert hub.registry.request("PUT", f"/configurations/{name}", body).status == 200

    roll_out("first")
    assert "first (1 twins)" in cli(hub, "storage", "renew-key", check=False).stderr
    cli(hub, "key", "renew", "storage")
    roll_out("second")
    refusal = cli(hub, "key", "end", "storage", check=False).stderr
    assert "first (1 twins)" in refusal and "second" not in refusal
    cli(hub, "configuration", "delete", "first")
    cli(hub, "key", "end", "storage")
    cli(hub, "storage", "renew-key", "--force")
