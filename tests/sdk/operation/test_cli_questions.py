"""Commands that cut off devices or remove data name their effect, and ask a person first (docs/reference/cli.md)."""

import json
import os
import pty
import subprocess

import pytest

import eventhub
import routing
from certificates import Certificate
from enrollments import Enrollment, IssuedCertificate, ironhub, new_key
from rollouts import count_desired, create_fleet, roll_out, until_applied
from waiting import LIMIT, until

FIRMWARE = {"deviceContent": {"properties.desired.firmware": "4.3.0", "properties.desired.setpoint": -20}}


def answer(hub, text, *arguments):
    """Runs a command on a terminal on which a person has typed a line. Returns its exit code and its messages."""
    terminal, its_end = pty.openpty()
    os.write(terminal, f"{text}\n".encode())
    command = [os.environ["IRONHUB_BIN"], *map(str, arguments), "--data-dir", hub.data]
    status = subprocess.run(
        command, stdin=its_end, stdout=subprocess.DEVNULL, stderr=its_end, timeout=LIMIT, check=False
    ).returncode
    os.write(its_end, b"\0")
    output = b""
    while not output.endswith(b"\0"):
        output += os.read(terminal, 4096)
    os.close(its_end)
    os.close(terminal)
    return status, output.decode()


def expect_question(hub, command, effect):
    status, said = answer(hub, "n", *command.split())
    assert status == 1 and effect in said and "nothing was changed" in said, f"{command}: {said}"


def test_configuration_removes_what_its_question_names(hub):
    devices = create_fleet(hub, "cool")
    roll_out(hub, "cool", FIRMWARE)
    status, said = answer(hub, "", "configuration", "update", "cool", "--desired", '{"firmware": "5"}')
    assert (
        status == 1 and "This removes setpoint from 5 devices." in said and "This sets firmware on 5 devices." in said
    ), said

    # The condition is undefined for the two devices that it drops.
    status, said = answer(
        hub, "y", "configuration", "update", "cool", "--where", "tags.fleet = 'cool' AND tags.site = 'lyon'"
    )
    assert status == 0 and "This removes firmware, setpoint from 2 devices." in said, said
    until_applied(hub, "cool", 3)
    assert count_desired(hub, devices, "firmware") == 3

    status, said = answer(hub, "", "configuration", "update", "cool", "--priority", "3")
    assert status == 0 and "Continue?" not in said, said
    status, said = answer(hub, "yes", "configuration", "delete", "cool")
    assert status == 0 and "from 3 devices. Earlier values do not return" in said, said
    until_applied(hub, "cool", 0)
    assert count_desired(hub, devices, "setpoint") == 0


def test_a_document_disables_the_fallback_route_only_with_consent(hub, tmp_path):
    (tmp_path / "routing.json").write_text(json.dumps({"fallbackRoute": {"isEnabled": False}}))
    status, said = answer(hub, "n", "route", "set", tmp_path / "routing.json")
    assert status == 1 and "This disables the fallback route." in said, said


def test_each_command_names_its_effect_and_changes_nothing_without_consent(hub, tmp_path, webhook):
    gateway = hub.device("gw", capabilities={"iotEdge": True})
    for name in ("child-1", "child-2"):
        ironhub(hub, "device", "create", name, "--parent", "gw")
    gateway.add_module("camera")
    ironhub(hub, "c2d", "send", "gw", "hello")
    ironhub(hub, "twin", "update", "gw", "--tags", '{"site": {"hall": 1, "row": 2}}', "--desired", '{"mode": 1}')
    authority = Certificate(tmp_path, "factory", ca=True).files[0]
    ironhub(hub, "ca", "create", "factory", authority)
    ironhub(hub, "device", "create", "signed", "--auth", "ca")
    group = Enrollment(hub, "sensors", group=True)
    for name in ("sn-1", "sn-2"):
        group.device(name).register()
    server = webhook(lambda number, events: 503)
    routing.put(
        hub, {**routing.webhook_routing(server, headers={"Authorization": "a"}), "fallbackRoute": {"isEnabled": False}}
    )
    ironhub(hub, "device", "simulate", "child-1", "--messages", "2", "--interval", "1ms")
    until(lambda: routing.health(hub, "hook")["backlog"] == 2, "the waiting messages")
    (tmp_path / "devices.txt").write_text(
        '{"id": "gw", "importMode": "delete"}\n{"id": "a", "importMode": "update"}\n{"id": "c"}\n{"id": "b", "importMode": "create"}\n'
    )
    (tmp_path / "routing.json").write_text("{}")
    (tmp_path / "log.json").write_text('{"endpoints": {"eventHubs": [{"name": "hook"}]}}')
    (tmp_path / "groups.json").write_text(ironhub(hub, "enrollment", "group", "show", "sensors", "--keys").stdout)
    ironhub(hub, "storage", "container", "create", "images")
    ironhub(hub, "storage", "blob", "upload", "images", tmp_path / "routing.json")

    def read_state():
        paths = [
            "/routing",
            "/policies",
            "/settings",
            "/certificates",
            "/enrollmentGroups/sensors",
            "/registrations/sn-1",
            "/jobs/v2/query",
            "/configurations",
            "/devices/gw",
            "/devices/gw/modules",
        ]
        return [hub.registry.request("GET", path).json for path in paths], ironhub(
            hub, "storage", "blob", "list", "images"
        ).stdout

    before = read_state()
    for command, effect in [
        ("device delete gw", "3 modules and 1 queued message. This also cuts off 2 devices behind it."),
        ("device disable gw child-1 missing", "This disconnects 2 devices"),
        ("device renew-key gw", "replaces both keys of gw"),
        ("device update gw --auth ca", "changes the credentials of gw"),
        ("device update gw --no-edge", "cuts off 2 devices"),
        ("device update child-1 --no-parent", "no longer connect through its present gateway"),
        ("module delete gw camera", "the module gw/camera with its keys and its twin"),
        ('twin update gw --replace --tags {"site":{"hall":2}}', "This removes tags.site.row from gw."),
        ("c2d purge gw", "1 queued message of gw"),
        ("ca delete factory", "up to 1 device."),
        (f"ca create factory {authority} --replace", "This replaces the authority factory"),
        ("enrollment group disable sensors", "has registered 2 devices"),
        (f"enrollment group update sensors --primary-key {new_key()}", "can no longer register: 2 devices"),
        (f"enrollment import {tmp_path}/groups.json --replace", "up to 2 registered devices"),
        ("enrollment group delete sensors", "has registered 2 devices"),
        ("enrollment registration delete sn-1 --with-device", "This deletes the device sn-1"),
        ("policy delete device", "connected device"),
        ("policy renew-key service --key primary", "the primary key of the policy service"),
        ("policy create registryReadWrite --rights RegistryRead --replace", "lose RegistryWrite."),
        ("route delete r", "acknowledged and dropped"),
        (
            f"route set {tmp_path}/routing.json",
            "hook with 2 waiting messages. This deletes, disables or changes 1 route.",
        ),
        ("endpoint delete hook", "hook with 2 waiting messages"),
        ("endpoint create event-log hook --replace", "the type of the endpoint hook, with 2 waiting messages"),
        (f"route set {tmp_path}/log.json", "the type of the endpoint hook, with 2 waiting messages"),
        ("route create r --endpoint hook --condition false --replace", "acknowledged and dropped"),
        (
            "endpoint create webhook hook --url https://example.test --replace",
            "its secret. A server that checks this refuses 2 waiting messages",
        ),
        (f"endpoint create webhook hook --url https://example.test --replace --secret {new_key()}", "loses its header"),
        ("job create method reboot --where deviceId='gw'", "This calls reboot on 1 device."),
        ('configuration create new --where deviceId="gw" --desired {"a":{"b":1}}', "This sets a.b on 1 device."),
        (f"import {tmp_path}/devices.txt", "in 1 line, and can overwrite its keys or twin in 1 line"),
        ("hub set events.retention_hours=2", "events older than 2 hours"),
        ("hub set events.keep_unread=false", "dead letters older than 24 hours"),
        ("hub set upload.retention_hours=2", "uploaded files older than 2 hours"),
        ("hub set provisioning.id_scope=0ne00000001", "2 registered devices"),
        ("hub set provisioning.enabled=false", "Devices can no longer register: 2 registered devices"),
        ("storage container delete images", "images with 1 blob."),
        ("storage blob delete images routing.json", "with 2 bytes."),
        ("storage renew-key", "all its signed URLs"),
    ]:
        expect_question(hub, command, effect)
    assert read_state() == before


def test_devices_behind_a_gateway_count_on_all_levels_and_once(hub):
    ironhub(hub, "device", "create", "plant", "--edge")
    ironhub(hub, "device", "create", "hall", "--edge", "--parent", "plant")
    for name in ("press-1", "press-2"):
        ironhub(hub, "device", "create", name, "--parent", "hall")
    for command in (
        "device delete plant",
        "device disable plant hall",
        "module delete plant $edgeHub",
        "module renew-key plant $edgeHub",
    ):
        expect_question(hub, command, "cuts off 3 devices")


def test_webhook_loses_its_dead_letter_endpoint_only_with_consent(hub, tmp_path):
    create = f"endpoint create webhook kept --url https://example.test --secret {new_key()}"
    ironhub(hub, "endpoint", "create", "event-log", "failed")
    ironhub(hub, *create.split(), "--dead-letters", "failed")
    document = hub.registry.request("GET", "/routing").json
    for endpoint in document["endpoints"]["webhooks"]:
        endpoint |= {"secret": routing.SECRET, "headers": None, "deadLetterEndpointName": None}
    (tmp_path / "routing.json").write_text(json.dumps(document))
    for command in (f"{create} --replace", f"route set {tmp_path}/routing.json"):
        expect_question(hub, command, "kept loses its dead-letter endpoint")


def test_priority_of_a_base_deployment_changes_only_with_consent(hub):
    create_fleet(hub, "base")
    roll_out(hub, "base", {"modulesContent": {"camera": {"properties.desired": {"zoom": 2}}}})
    expect_question(hub, "configuration update base --priority 7", "This can replace the modules of 5 devices.")


@pytest.mark.parametrize(
    ("command", "effect", "refusal"),
    [
        ("registration delete {device}", "neither connect nor register", 409202),
        ("registration delete {device} --with-device", "it counts as new", None),
        ("certificate revoke {device}", "This revokes 1 certificate", None),
        ("group update {group} --issue-certificates=false", "request a certificate can no longer register", 400210),
    ],
)
def test_question_says_whether_a_device_gets_its_next_certificate(hub, tmp_path, command, effect, refusal):
    group = Enrollment(hub, group=True, credentialPolicyName="default")
    device = group.device()
    csr = IssuedCertificate(tmp_path, device.id).csr
    device.register(csr=csr)
    status, said = answer(hub, "y", "enrollment", *command.format(device=device.id, group=group.id).split())
    assert status == 0 and effect in said, said
    assert device.try_to_register(csr=csr).json.get("errorCode") == refusal


def test_question_of_a_consumer_group_counts_its_receivers(hub):
    ironhub(hub, "consumer-group", "create", "billing")
    with eventhub.receiving(hub, "0", {"group": "billing"}) as receiver:
        until(receiver.started.is_set, "the receiver")
        expect_question(hub, "consumer-group delete billing", "This disconnects 1 receiver.")


def test_scripts_and_missing_resources_get_no_question(hub):
    for name in ("first", "second"):
        hub.device(name)
    assert ironhub(hub, "device", "delete", "first", text="n\n").stderr == "deleted first\n"
    for arguments in (["second", "--yes"], ["missing"]):
        status, said = answer(hub, "n", "device", "delete", *arguments)
        assert status == 0 and "Continue?" not in said, said
    assert hub.registry.get("second").status == 404


def test_commands_end_quietly_if_nobody_reads_their_messages(hub):
    reader, writer = os.pipe()
    os.close(reader)
    for command, status in [
        ("device create piped", 0),
        ("device disable piped", 0),
        ("device show nobody", 1),
        ("cluster status", 0),
    ]:
        arguments = [os.environ["IRONHUB_BIN"], *command.split(), "--data-dir", hub.data]
        assert (
            subprocess.run(arguments, stdout=writer, stderr=writer, timeout=LIMIT, check=False).returncode == status
        ), command
    os.close(writer)


def test_log_of_a_device_has_its_refused_registration(hub):
    group = Enrollment(hub, group=True, provisioningStatus="disabled")
    device = group.device("sn-004")
    device.try_to_register()
    result = ironhub(hub, "device", "log", "sn-004", "--json")
    [entry] = json.loads(result.stdout)
    assert entry["event"] == "registration_refused" and f'"{group.id}" is disabled' in entry["message"], entry
    assert "no client has used" not in result.stderr
    assert [
        line.split("\t")[1] for line in ironhub(hub, "enrollment", "log", "--group", group.id).stdout.splitlines()
    ] == ["sn-004"]
    ironhub(hub, "enrollment", "group", "enable", group.id)
    device.register()
    assert json.loads(ironhub(hub, "device", "log", "sn-004", "--json").stdout) == []
