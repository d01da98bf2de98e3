"""Applications connect through the load balancer, and work while each node is dead in turn.

They have clean sessions, so they miss messages while they reconnect. Each test therefore begins with a retained request. After
the answer, every message must arrive once.
"""

import json

import pytest
from applications import GUIDE, HERE, NODE, TOOLS, Application, Observer, create_accounts, read_retained
from chosen_nodes import NUMBERS, ChosenNodesHub
from pages import blocks
from tasmota import start_plug
from waiting import LIMIT

HUB = ChosenNodesHub
# Node-RED's names for MQTT 3.1.1 and 5.
VERSIONS = ("4", "5")


@pytest.fixture(scope="module")
def passwords(hub):
    return create_accounts(hub)


@pytest.fixture(scope="module", params=(0, *NUMBERS), ids=lambda number: f"kill{number}" if number else "start")
def dead(request):
    """The number of the dead node. It is 0 while the applications start."""
    return request.param


@pytest.fixture(scope="module")
def survivor(hub, dead):
    return hub.at(dead % 3 + 1)


@pytest.fixture(scope="module")
def observer(hub, passwords, dead, survivor):
    """Connects before the kill."""
    with Observer(survivor) as client:
        if dead:
            hub.nodes[dead - 1].kill()
        yield client
    hub.start()


@pytest.fixture(scope="module")
def zigbee2mqtt(hub, passwords, tmp_path_factory):
    folder = tmp_path_factory.mktemp("zigbee2mqtt")
    (settings,) = blocks(GUIDE, "yaml")
    settings = settings.replace("hub.example", "localhost").replace("/app/data/ca.pem", hub.ca)
    (folder / "configuration.yaml").write_text(settings.replace("PASSWORD", passwords["zigbee2mqtt"]))
    with Application(folder, NODE, HERE / "zigbee_bridge.mjs", ZIGBEE2MQTT_DATA=folder) as application:
        application.expect("bridge started")
        yield application


@pytest.fixture(scope="module")
def home_assistant(passwords, zigbee2mqtt, tmp_path_factory):
    folder = tmp_path_factory.mktemp("home-assistant")
    (folder / "configuration.yaml").touch()
    command = (TOOLS / "python/bin/python", HERE / "home_assistant.py", passwords["homeassistant"])
    # The first start compiles the modules that it needs, and keeps the result.
    with Application(folder, *command, PYTHONDONTWRITEBYTECODE="") as application:
        application.expect("configured MQTT 5", limit=3 * LIMIT)
        yield application


def create_echo_flow(version, password):
    prefix = f"home/{version}"
    broker = {"broker": "localhost", "port": 1883, "protocolVersion": version}
    broker["credentials"] = {"user": "node-red", "password": password}
    for kind, text in (("birth", "online"), ("will", "offline")):
        fields = {"Topic": f"{prefix}/status", "Payload": text, "Qos": "1", "Retain": "true"}
        broker |= {kind + name: value for name, value in fields.items()}
    node = {"z": f"tab{version}", "x": 0, "y": 0, "broker": f"hub{version}", "qos": "2"}
    return [
        {"id": f"tab{version}", "type": "tab"},
        {"id": f"hub{version}", "type": "mqtt-broker", **broker},
        {"id": f"in{version}", "type": "mqtt in", "topic": f"{prefix}/in/+", "wires": [[f"out{version}"]], **node},
        {"id": f"out{version}", "type": "mqtt out", "topic": f"{prefix}/out", "retain": "false", "wires": [], **node},
    ]


@pytest.fixture(scope="module")
def node_red(passwords, tmp_path_factory):
    folder = tmp_path_factory.mktemp("node-red")
    flows = [node for version in VERSIONS for node in create_echo_flow(version, passwords["node-red"])]
    credentials = {node["id"]: node.pop("credentials") for node in flows if "credentials" in node}
    (folder / "flows.json").write_text(json.dumps(flows))
    (folder / "flows_cred.json").write_text(json.dumps(credentials))
    program = TOOLS / "node_modules/node-red/red.js"
    with Application(folder, NODE, program, "--userDir", folder, "-D", "uiHost=127.0.0.1") as application:
        application.expect("Started flows")
        yield application


@pytest.fixture(scope="module")
def tasmota(passwords):
    client = start_plug(passwords["tasmota"])
    yield client
    client.loop_stop()


def until_bridge_answers(observer, transaction):
    request = json.dumps({"transaction": transaction})
    observer.publish("zigbee2mqtt/bridge/request/health_check", request, retain=True)
    observer.expect("zigbee2mqtt/bridge/response/health_check", request)


def test_zigbee2mqtt_executes_commands(zigbee2mqtt, observer, survivor, dead):
    until_bridge_answers(observer, dead)
    for state in ("ON", "OFF"):
        observer.publish("zigbee2mqtt/lamp/set", state, qos=0)
    observer.expect("zigbee2mqtt/lamp", '{"state":"OFF"}')
    assert observer.texts("zigbee2mqtt/lamp") == ['{"state":"ON"}', '{"state":"OFF"}']
    assert read_retained(survivor, "zigbee2mqtt/bridge/state") == '{"state":"online"}'
    assert len(read_retained(survivor, "zigbee2mqtt/bridge/devices")) == 500_000


def test_tasmota_executes_commands(observer, tasmota, survivor, dead):
    observer.publish("cmnd/DVES_0A1B2C_fb/Var1", str(dead), retain=True)
    observer.expect("stat/plug/RESULT", json.dumps({"Var1": str(dead)}))
    for name, state in (("plug", "ON"), ("tasmotas", "OFF")):
        observer.publish(f"cmnd/{name}/POWER", state, qos=0)
        observer.expect("stat/plug/POWER", state)
    assert read_retained(survivor, "tele/plug/LWT") == "Online"
    assert read_retained(survivor, "tasmota/discovery/+/config") == '{"t":"plug"}'
    # The plug publishes an empty command before it subscribes, and must not get it.
    assert observer.texts("stat/plug/POWER") == ["ON", "OFF"]


def test_home_assistant_discovers_reads_and_switches(observer, home_assistant, dead):
    until_bridge_answers(observer, f"home assistant {dead}")
    name = f"room{dead}"
    sensor = {"name": name, "state_topic": f"home/{name}"}
    observer.publish(f"home/{name}", "20", retain=True)
    observer.publish(f"homeassistant/sensor/{name}/config", json.dumps(sensor), retain=True)
    home_assistant.expect(f"sensor.{name} is 20.")
    observer.publish(f"home/{name}", "21", qos=0)
    home_assistant.expect(f"sensor.{name} is 21.")

    home_assistant.expect("switch.lamp is unknown.")
    for state in ("on", "off"):
        home_assistant.ask(f"switch turn_{state} switch.lamp", f"switch.lamp is {state}.")
    if not dead or observer.texts("homeassistant/status"):
        observer.expect("homeassistant/status", "online")
        assert observer.texts("homeassistant/status") == (["offline", "online"] if dead else ["online"])
    assert "No ACK" not in home_assistant.output


def test_node_red_forwards_each_message_once(observer, node_red, survivor, dead):
    for prefix in (f"home/{version}" for version in VERSIONS):
        observer.publish(f"{prefix}/in/ping", f"ping {dead}", retain=True)
        observer.expect(f"{prefix}/out", f"ping {dead}")
        sent = [str(number) for number in range(20)]
        for text in sent:
            observer.client.publish(f"{prefix}/in/number", text, qos=2)
        observer.expect(f"{prefix}/out", sent[-1])
        assert [text for text in observer.texts(f"{prefix}/out") if text.isdigit()] == sent
        assert read_retained(survivor, f"{prefix}/status") == "online"


def test_wills_report_the_end_of_each_application(hub, home_assistant, zigbee2mqtt, node_red, tasmota):
    with Observer(hub.at(1)) as observer:
        position = len(home_assistant.output)
        zigbee2mqtt.kill()
        home_assistant.expect("switch.lamp is unavailable.", position)
        home_assistant.stop()
        node_red.kill()
        tasmota.loop_stop()
        tasmota.socket().close()
        expected = {
            "zigbee2mqtt/bridge/state": ['{"state":"online"}', '{"state":"offline"}'],
            "homeassistant/status": ["offline"],
            "tele/plug/LWT": ["Online", "Offline"],
            **{f"home/{version}/status": ["online", "offline"] for version in VERSIONS},
        }
        for topic, texts in expected.items():
            observer.expect(topic, texts[-1])
        assert {topic: observer.texts(topic) for topic in expected} == expected
