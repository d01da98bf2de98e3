"""The commands of the pages in docs/guides work as they are written.

Slow tests, and those that need Node-RED or Prometheus, run only with `tests/sdk/documents/guides`.
"""

import gzip
import json
import os
import shlex
import urllib.error
import urllib.request

import pytest
from hub import admin
from java_client import java_directory
from pages import PREPARE, ROOT, SDK, Terminals, block, blocks, copy_examples
from waiting import until

TOOLS = os.environ.get("IRONHUB_GUIDE_TOOLS")
NEEDS_TOOLS = pytest.mark.skipif(not TOOLS, reason="run tests/sdk/documents/guides")
# The variables of the quick start, and a Python with the SDKs.
SHELL = f"{PREPARE}PATH={SDK}/venv/bin:$PATH\n"


@pytest.fixture
def terminals(tmp_path):
    """Terminals in a folder that looks like the repository."""
    copy_examples(tmp_path)
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    with Terminals(tmp_path) as terminals:
        yield terminals


@pytest.fixture
def hub(new_hub, tmp_path):
    """The hub of the README."""
    running = new_hub(data=tmp_path / "data").start()
    running.device("dev1")
    return running


def test_firmware_reaches_the_fleet_only_after_the_first_stage(hub, terminals):
    start, tag, upload, roll_out, progress, bad_image, roll_back = blocks("docs/guides/firmware.md")
    devices = terminals.start(f"{SHELL}{start}wait")
    devices.expect("'version': '1.0'", 3)
    assert "completed" in terminals.run(SHELL + tag + upload + roll_out)
    image = gzip.decompress((terminals.folder / "2.0.gz").read_bytes())
    assert "2.0\t3" in terminals.run(SHELL + progress)

    def desired_versions():
        query = "SELECT properties.desired.firmware.version FROM devices WHERE tags.model = 'pump'"
        return sorted(terminals.run(f'ironhub query "{query}"').split())

    assert "halted" in terminals.run(SHELL + bad_image, status=1)
    assert desired_versions() == ["2.0", "2.0", "2.1"]
    assert terminals.run(SHELL + roll_back).count("Not a gzipped file") == 1
    until(lambda: desired_versions() == ["2.0"] * 3, "the rollback")
    for device in ("pump-1", "pump-2", "pump-3"):
        assert (terminals.folder / "devices" / device / "firmware").read_bytes() == image


PYTHON_WITHOUT_OPTIONS = """
import os
from azure.iot.device import IoTHubDeviceClient
from azure.iot.hub import IoTHubRegistryManager
from azure.storage.blob import BlobServiceClient

device = IoTHubDeviceClient.create_from_connection_string(os.environ["DEVICE_CONNECTION_STRING"])
device.send_message("hello")
device.shutdown()
registry = IoTHubRegistryManager.from_connection_string(os.environ["IRONHUB_SERVICE_CONNECTION_STRING"])
registry.get_device("dev1")
registry.send_c2d_message("dev1", "hello")
BlobServiceClient.from_connection_string(os.environ["IRONHUB_STORAGE_CONNECTION_STRING"]).create_container("trusted")
"""


def test_variables_make_python_programs_trust_the_hub(hub, terminals):
    page = "docs/guides/trust.md"
    assert "trusted" in terminals.run(SHELL + block(page, "curl"))
    terminals.run(f"{SHELL}{block(page, 'all.pem')}python -c {shlex.quote(PYTHON_WITHOUT_OPTIONS)}")


@NEEDS_TOOLS
def test_trust_store_of_java(hub, terminals):
    jars = java_directory()
    terminals.run(
        f"{SHELL}{block('docs/guides/trust.md', 'keytool')}java -cp '{jars}/jars/*' examples/java/QuickStart.java service"
    )


def test_hub_for_one_command(terminals):
    page = "docs/guides/ci.md"
    assert "3 stored" in terminals.run(block(page, "device simulate"))
    assert "hub is ready" in terminals.run("examples/ci/with-hub sh -c 'test -s $HUB_CA && exit 7'", status=7)
    assert admin("/health/live")[0] == 0


# From `mosquitto_passwd -c -b passwd bob secret`.
MOSQUITTO_PASSWORDS = (
    "bob:$7$101$Gb4lAqJhroTtZpMV$"
    "wrk3zMGmgSWsTwBVye1xB/ieSZZmME4mvQbAZy7J3qrT5Es32CGGgisGwPELcUXFPKYsyCfiI2gJsK7RXJpbhA==\n"
)


def test_mqtt_broker(terminals):
    account, exchange, check, serve, applications, move, route = blocks("docs/guides/mqtt-broker.md")
    server = terminals.start(serve)
    server.expect("hub is ready")
    server.expect("MQTT without TLS is open to the network")
    output = terminals.run(account + exchange + check + applications + route)
    assert 'home/kitchen/climate {"temperature": 21.5}' in output
    event = output.splitlines()[-1]
    assert "$account:alice" in event and "home/cellar/climate" in event
    (terminals.folder / "passwd").write_text(MOSQUITTO_PASSWORDS)
    (terminals.folder / "acl").write_text("user bob\ntopic read home/#\n")
    assert "21.5" in terminals.run(f"{move}mosquitto_sub -h 127.0.0.2 -u bob -P secret -t 'home/#' -C 1")


@NEEDS_TOOLS
def test_node_red(terminals):
    serve, _install, start, send = blocks("docs/guides/node-red.md")
    terminals.start(serve).expect("hub is ready")
    terminals.run("ironhub device create dev1")
    (terminals.folder / "examples/node-red/node_modules").symlink_to(f"{TOOLS}/node_modules")
    node_red = terminals.start(SHELL + start)
    node_red.expect("Started flows")
    terminals.run(send)
    node_red.expect("temperature", 50)
    terminals.run("ironhub events --from earliest --count 50")
    with pytest.raises(urllib.error.HTTPError, match="401"):
        urllib.request.urlopen(
            urllib.request.Request("http://127.0.0.1:1880/ironhub", b"[]", {"Content-Type": "application/json"})
        )


@NEEDS_TOOLS
def test_prometheus(hub, terminals):
    page = "docs/guides/grafana.md"
    tools = f"HOME=$PWD PATH={TOOLS}/bin:$PATH\n"
    terminals.start("ironhub device simulate --count 7 --create")
    terminals.start(tools + block(page, "prometheus --config")).expect("Server is ready")
    until(lambda: "=> 7 " in terminals.run(tools + block(page, "promtool")), "seven devices in Prometheus")
    with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/rules") as response:
        assert json.load(response)["data"]["groups"][0]["name"] == "ironhub"
