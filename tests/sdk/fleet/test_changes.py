"""The hub keeps a readable list of who changed what."""

from pathlib import Path

from commands import ironhub, ironhub_json
from monitoring import get
from waiting import until


def sentences(hub, *options):
    return [change["summary"] for change in reversed(ironhub_json(hub, "changes", *options))]


def test_changes_are_sentences_that_survive_a_crash(hub, tmp_path):
    steps = {
        "hub set events.retention_hours=48": "Changed events.retention_hours from 24 to 48",
        "enrollment group create sensors": "Created the enrollment group sensors",
        "enrollment group disable sensors": "Disabled the enrollment group sensors",
        "endpoint create webhook hook --url http://127.0.0.1:9/": "Created the endpoint hook",
        "endpoint update hook --secret a-secret-of-this-test": "Changed the endpoint hook: secret",
        "key renew storage": "Renewed the key storage",
        "cluster finalize": None,
        f"backup create {tmp_path}": None,
    }
    before = sentences(hub, "--kind", "hub")
    for command in steps:
        ironhub(hub, *command.split())
    ironhub(hub, "hub", "set", "events.retention_hours=0", expect=1)
    hub.kill()
    hub.start()
    assert sentences(hub, "--kind", "hub") == before + [sentence for sentence in steps.values() if sentence]
    assert sentences(hub, "--kind", "backup") == ["Began a backup", "Stored a backup"]
    newest = get(hub, "/status")["changes"][0]
    assert (newest["operation"], newest["policy"]) == ("renew_key", "iothubowner") and newest["address"]
    assert get(hub, "/backups")["latest"] in ironhub(hub, "status")


def test_many_changes_of_devices_share_entries(hub):
    items = [{"id": f"lot-{number}", "importMode": "create"} for number in range(50)]
    assert hub.registry.request("POST", "/devices", items).status == 200
    ironhub(hub, "device", "disable", "lot-42")
    until(lambda: len(sentences(hub, "--contains", "LOT-42")) == 2, "both entries")
    created, disabled = sentences(hub, "--contains", "lot-42")
    assert created.endswith("lot-0, lot-1, lot-2 and 47 more") and disabled == "Disabled the device lot-42"


def test_each_answered_change_of_a_device_survives_a_crash(hub):
    names = [f"answered-{number}" for number in range(150)]

    def create(name):
        return hub.registry.request("PUT", f"/devices/{name}", {"deviceId": name}).status

    assert {create(name) for name in names} == {200}
    hub.kill()
    hub.start()
    changes = ironhub_json(hub, "changes", "--contains", "answered-", "--limit", "1000")
    assert sorted(name for change in changes for name in change["ids"].split(",")) == sorted(names)


def test_authorities_have_their_expiry(hub):
    keys = {key["name"]: key for key in ironhub_json(hub, "key", "list")["keys"]}
    assert all(keys[name]["expires"] > keys[name]["created"] for name in ["hub-ca", "node-ca"])
    assert keys["hub-ca"]["certificates"].strip() == Path(hub.ca).read_text().strip()
