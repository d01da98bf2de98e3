"""ironhub-loadtest against a hub. Its counts must equal those of the hub and of the Event Hubs SDK."""

import json
import os
import re
import signal
import subprocess
from collections import Counter
from contextlib import ExitStack, contextmanager
from pathlib import Path
from xml.etree import ElementTree

import pytest

import routing
from event_collector import EventCollector
from waiting import until

PROGRAM = os.environ.get("IRONHUB_LOADTEST") or Path(os.environ["IRONHUB_BIN"]).with_name("ironhub-loadtest")
SECRET = "0123456789abcdef" * 2
SESSIONS = ["mqtt", "mqtt-ws", "amqp", "amqp-ws"]
PROTOCOLS = {
    "telemetry": [*SESSIONS, "https"],
    "c2d": [*SESSIONS, "https"],
    "reconnect": [*SESSIONS, "https"],
    "twin-read": SESSIONS,
    "twin-reported": SESSIONS,
    "twin-desired": SESSIONS,
    "methods": SESSIONS,
    "uploads": ["https"],
}


def loadtest(*arguments, secret=SECRET):
    return subprocess.run(
        [PROGRAM, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=600,
        env={**os.environ, "IRONHUB_LOADTEST_SECRET": secret},
    )


def measure(*arguments, status=0):
    """Returns the JSON results of a command."""
    done = loadtest(*arguments, "--json", "--warmup", 0)
    assert done.stdout, done.stderr
    results = json.loads(done.stdout)
    errors = {
        load["load"]["name"]: load["errors"] for run in results["runs"] for load in run["loads"] if load["errors"]
    }
    assert done.returncode == status, json.dumps(errors)
    return results


def access(hub, prefix):
    return ["--data-dir", hub.data, "--id-prefix", prefix]


def scenario_file(tmp_path, loads, commands=()):
    tables = [("load", keys) for keys in loads] + [("command", keys) for keys in commands]
    path = tmp_path / "scenario.toml"
    path.write_text(
        "".join(
            f"[[{name}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
            for name, keys in tables
        )
    )
    return path


@contextmanager
def running_agent(hub, threads):
    """Yields the address and the process id of an agent."""
    command = [PROGRAM, "agent", "--listen", "127.0.0.1:0", "--threads", str(threads), *access(hub, "agents-")]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env={"IRONHUB_LOADTEST_SECRET": SECRET}
    ) as process:
        try:
            yield process.stdout.readline().split()[-1], process.pid
        finally:
            process.kill()


def counters(hub):
    """Returns the numbers of operations in the metrics of all nodes."""
    names = {
        "ironhub_d2c_accepted_total": "telemetry",
        "ironhub_c2d_enqueued_total": "c2d",
        "ironhub_methods_answered_total": "methods",
        "ironhub_topics_published_total": "published",
        "ironhub_topics_delivered_total": "delivered",
        **{f'ironhub_c2d_settled_total{{how="{how}"}}': how for how in ("complete", "reject", "abandon")},
    }
    found = Counter()
    for node in hub.nodes:
        for line in node.admin("/metrics", limit=60)[1].splitlines():
            name, _, value = line.rpartition(" ")
            if name in names:
                found[names[name]] += float(value)
    return found


def test_each_scenario_runs_over_each_protocol_with_keys_and_certificates(hub, tmp_path):
    loads = [
        {"scenario": scenario, "protocol": protocol, "auth": auth}
        for scenario, protocols in PROTOCOLS.items()
        for protocol in protocols
        for auth in ("sas", "x509")
    ]
    loads += [
        {"name": f"{settle} {protocol}", "scenario": "c2d", "protocol": protocol, "settle": settle}
        for settle in ("reject", "abandon")
        for protocol in ("amqp", "https")
    ]
    consumers = [{"scenario": "consumers", "protocol": protocol} for protocol in ("amqp", "amqp-ws")]
    file = scenario_file(tmp_path, [{**load, "devices": 1, "rate": 2} for load in loads] + consumers)
    before = counters(hub)
    (run,) = measure("run", file, *access(hub, "all-"), "--create", "--duration", 2, "--timeout", 60)["runs"]

    for load in run["loads"]:
        expected = 40 if load["load"]["scenario"] == "consumers" else 4
        assert (load["succeeded"], load["latency_ms"]["messages"]) == (expected, expected), load["load"]["name"]
    expected = {"telemetry": 40, "c2d": 56, "methods": 32, "complete": 48, "reject": 8, "abandon": 8}
    until(lambda: counters(hub) - before == expected, lambda: f"{expected} in {counters(hub) - before}")
    events = EventCollector(hub)
    try:
        for number, load in enumerate(loads):
            device = f"all-{number}" + ("-x509" if load.get("auth") == "x509" else "")
            if load["scenario"] == "telemetry":
                found = events.wait_for(device, 4)
                assert len(found) == 4
                assert ("x509" in found[0]["system"]["iothub-connection-auth-method"]) == (load["auth"] == "x509")
            elif load["scenario"] in ("twin-reported", "twin-desired"):
                twin = hub.registry.request("GET", f"/twins/{device}").json
                assert twin["properties"][load["scenario"].removeprefix("twin-")]["$version"] == 5, device
    finally:
        events.close()


@pytest.mark.parametrize("transport,qos", [("--tls", 0), ("--tls", 1), ("--ws", 1)])
def test_d2c_counts_the_messages_that_the_hub_accepts(hub, transport, qos):
    before = counters(hub)
    load = [transport, "--qos", qos, "--devices", 7, "--messages", 100, "--duration", 300]
    done = loadtest("d2c", "--json", *load, *access(hub, "d2c-"), "--create")
    assert done.returncode == 0 and json.loads(done.stdout)["acked"] == 100, done
    until(lambda: (counters(hub) - before)["telemetry"] == 100, lambda: f"100 in {counters(hub) - before}")


@pytest.mark.parametrize("options", ["--qos 0 --ws", "--qos 1 --tls", "--qos 2 --tls --persistent --rate 50"])
def test_topics_delivers_each_message_to_each_subscriber_and_removes_its_account(hub, options):
    rules = {"rules": [{"who": "device:other", "allow": ["publish"], "topics": ["other"]}]}
    hub.registry.request("PUT", "/topics/rules", rules)
    before = counters(hub)
    load = ["--publishers", 2, "--subscribers", 3, "--warmup", 0, "--duration", 1, *options.split()]
    done = loadtest("topics", "--json", *load, *access(hub, "topics-"), "--create", "--pid", hub.process.pid)
    assert done.returncode == 0, done
    report = json.loads(done.stdout)
    assert report["delivered"] == report["latency_ms"]["messages"] == 3 * report["published"] > 0
    assert (report["lost"], report["duplicated"], report["reordered"]) == (0, 0, 0)
    assert report["rate"] in (None, report["published"]) and report["processes"]["rss_peak"] > 0
    expected = {name: report[name] for name in ("published", "delivered")}
    until(lambda: counters(hub) - before == expected, lambda: f"{expected} in {counters(hub) - before}")
    assert hub.registry.request("GET", "/accounts").json["value"] == []
    assert hub.registry.request("GET", "/topics/rules").json == rules


def test_agents_share_the_load_and_refuse_strangers(hub, tmp_path):
    marker = tmp_path / "marker"
    file = scenario_file(
        tmp_path,
        [{"scenario": "telemetry", "devices": 7, "rate": 100}, {"scenario": "consumers"}],
        [{"at": 0, "run": f"echo once >> {marker}"}],
    )
    before = counters(hub)
    with ExitStack() as stack:
        agents = ",".join(stack.enter_context(running_agent(hub, threads))[0] for threads in (1, 2))
        arguments = ["run", file, "--agents", agents, "--create", "--duration", 1, "--timeout", 60]
        refused = loadtest(*arguments, secret="x" * 32)
        assert refused.returncode == 1 and "IRONHUB_LOADTEST_SECRET is the same" in refused.stderr, refused.stderr
        (run,) = measure(*arguments, "--metrics", hub.nodes[0].address)["runs"]
    assert [(load["succeeded"], load["latency_ms"]["messages"]) for load in run["loads"]] == [(100, 100)] * 2
    assert (counters(hub) - before)["telemetry"] == 100
    assert (run["generator"]["agents"], run["generator"]["threads"], run["loads"][0]["connected"]) == (2, 3, 7)
    assert len(run["hub"]["timeline"]) == 1
    assert marker.read_text() == "once\n"


def test_a_lost_agent_ends_the_run_and_keeps_its_results(hub, tmp_path):
    with running_agent(hub, 1) as (kept, _), running_agent(hub, 2) as (lost, pid):
        file = scenario_file(
            tmp_path, [{"scenario": "telemetry", "devices": 3, "rate": 30}], [{"at": 3, "run": f"kill -9 {pid}"}]
        )
        (run,) = measure("run", file, "--agents", f"{kept},{lost}", "--create", "--duration", 300, status=1)["runs"]
    assert run["interrupted"] and lost in run["failure"], run["failure"]
    assert run["loads"][0]["succeeded"] > 0 and len(run["loads"][0]["timeline"]) == run["measured_seconds"] < 300


@pytest.mark.one_node("stopping all nodes would move the leaders")
def test_a_hub_that_hangs_does_not_reduce_the_load(hub, tmp_path):
    pids = [node.process.pid for node in hub.nodes]
    loads = [
        {"scenario": "telemetry", "protocol": protocol, "devices": 1, "rate": 20, "window": 2}
        for protocol in ("mqtt", "amqp", "https")
    ]
    file = scenario_file(tmp_path, loads, [{"at": 0, "run": f"kill -STOP {' '.join(map(str, pids))}"}])
    try:
        (run,) = measure(
            "run",
            file,
            *access(hub, "hang-"),
            "--create",
            "--duration",
            3,
            "--timeout",
            1,
            "--metrics",
            hub.nodes[0].address,
            status=1,
        )["runs"]
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
    assert run["hub"]["timeline"][-1]["is_partial"]
    for load in run["loads"]:
        assert load["succeeded"] + load["failed"] + load["unanswered"] + load["unsent"] == 60, load
        assert load["unanswered"] > 0 and load["unsent"] > 0, load
        assert load["latency_ms"]["messages"] == 60 - load["failed"], load


def test_a_sweep_is_shown_on_a_page_that_needs_no_other_files(hub, tmp_path):
    results, page, plot = (tmp_path / name for name in ("runs.json", "runs.html", "runs.svg"))
    measure(
        "run",
        "telemetry",
        *access(hub, "sweep-"),
        "--create",
        "--devices",
        2,
        "--rate",
        20,
        "--duration",
        1,
        "--timeout",
        60,
        "--sweep",
        "size=16,1024",
        "--name",
        "<script>",
        "--pid",
        hub.process.pid,
        "--output",
        results,
    )
    assert loadtest("report", results, "--html", page, "--svg", plot).returncode == 0
    html = page.read_text()
    for text in (
        "&lt;script&gt;, size 16",
        "&lt;script&gt;, size 1024",
        "by percentile",
        "Resident memory",
        "CPU in cores",
    ):
        assert text in html
    assert not re.search(r"<script|<link|src=|url\(|NaN", html)
    assert "1024" in "".join(ElementTree.parse(plot).getroot().itertext())


def test_missing_devices_are_explained(hub):
    done = loadtest("run", "telemetry", *access(hub, "missing-"), "--devices", 1)
    assert done.returncode == 1 and "Use --create" in done.stderr, done.stderr


@pytest.mark.skipif(not Path("/usr/sbin/mosquitto").exists(), reason="the package mosquitto is not installed")
def test_mosquitto_gets_the_same_work(hub, tmp_path):
    results = measure(
        "compare",
        "mosquitto",
        *access(hub, "compare-"),
        "--create",
        "--devices",
        2,
        "--rate",
        50,
        "--duration",
        1,
        "--timeout",
        60,
        "--rounds",
        1,
        "--pid",
        hub.process.pid,
        "--peer-dir",
        tmp_path,
    )
    assert [(run["name"], run["loads"][0]["succeeded"]) for run in results["runs"]] == [
        ("Ironhub 1", 50),
        ("mosquitto 1", 50),
    ]
    assert "p99 ms" in [ratio["name"] for ratio in results["comparison"]["ratios"]]
    assert not list(tmp_path.iterdir())


def test_thresholds_set_the_exit_status_and_the_report_begins_with_the_verdict(hub, tmp_path):
    stored, page = tmp_path / "stored.json", tmp_path / "page.html"
    run = ("run", "telemetry", *access(hub, "gate-"), "--create", "--devices", 4, "--warmup", 0, "--timeout", 60)
    done = loadtest(*run, "--ramp", "2s=100", "--threshold", "p99<1h", "--output", stored)
    assert done.returncode == 0 and done.stdout.startswith("PASSED 1 of 1"), done
    (result,) = json.loads(stored.read_text())["runs"]
    assert result["loads"][0]["succeeded"] == 100
    version = hub.registry.request("GET", "/cluster").json["nodes"][0]["version"]
    assert result["hub_version"] == version and "--threshold 'p99<1h'" in done.stdout

    done = loadtest(
        *run, "--rate", 5, "--duration", 1, "--baseline", stored, "--threshold", "rate>100x", "--html", page
    )
    assert done.returncode == 1 and done.stdout.startswith("FAILED 1 of 1") and "FAILED" in page.read_text(), done
    assert loadtest("report", stored, "--baseline", stored, "--threshold", "p50<=1x").returncode == 0
    assert loadtest("report", stored, "--threshold", "memory<1GB").returncode == 1, "it was not measured"
    assert "must differ" in loadtest(*run, "--baseline", stored, "--output", stored).stderr


@pytest.mark.parametrize(
    ("load", "command", "thresholds", "finding"),
    [
        ("count = 5", "at = 500, run = 'true'", ["--threshold", "errors<1"], "not started"),
        ("rate = 5", "at = 1, run = 'kill -INT $PPID'", ["--threshold", "errors<1"], "interrupted"),
        ("rate = 5", "at = 1, run = 'kill $PPID'", [], "ended by SIGTERM"),
    ],
)
def test_a_run_that_ends_early_fails_with_a_report(hub, tmp_path, load, command, thresholds, finding):
    file = tmp_path / "early.toml"
    file.write_text(f"load = [{{scenario = 'telemetry', devices = 2, {load}}}]\ncommand = [{{{command}}}]")
    options = ("--create", "--warmup", 0, "--duration", 600, *thresholds)
    done = loadtest("run", file, *access(hub, "early-"), *options)
    assert done.returncode == 1 and finding in done.stdout, done


def test_routes_see_the_bodies_and_properties_of_each_protocol(hub, tmp_path):
    condition = "level = 'alarm' AND $body.t >= 40 AND STARTS_WITH($body.id, 'routed-')"
    routing.put(
        hub,
        {
            **routing.event_log("alarms"),
            "routes": [routing.route("hot", "DeviceMessages", "alarms", condition=condition)],
        },
    )
    loads = [
        {"scenario": "telemetry", "protocol": protocol, "devices": 2, "rate": 10} for protocol in PROTOCOLS["telemetry"]
    ]
    file = scenario_file(tmp_path, [*loads, {"scenario": "consumers", "endpoint": "alarms"}])
    options = (
        "run",
        file,
        *access(hub, "routed-"),
        "--create",
        "--duration",
        1,
        "--body",
        '{"id": "${id}", "t": ${40..50}}',
    )
    (run,) = measure(*options, "--property", "level=alarm", "--timeout", 60)["runs"]
    assert run["loads"][-1]["succeeded"] == 50
    (run,) = measure(*options, "--property", "level=info", "--timeout", 2, "--threshold", "errors<=100%", status=1)[
        "runs"
    ]
    assert run["loads"][-1]["lost"] == sum(load["succeeded"] for load in run["loads"]) > 0


def test_devices_share_connections_and_serve_services(hub, tmp_path):
    fleet = {
        "name": "fleet",
        "scenario": "telemetry",
        "protocol": "amqp",
        "devices": 60,
        "multiplex": 30,
        "subscribe": True,
    }
    services = [{"scenario": name, "target": "fleet"} for name in ("methods", "c2d", "twin-desired")]
    count = {
        "at": 1,
        "run": f"ss -Htn state established '( dport = :5671 and dst 127.0.0.1 )' | wc -l >{tmp_path}/sockets",
    }
    file = scenario_file(tmp_path, [{**load, "rate": 30} for load in (fleet, *services)], [count])
    (run,) = measure("run", file, *access(hub, "shared-"), "--create", "--duration", 2, "--timeout", 60)["runs"]
    assert [load["succeeded"] for load in run["loads"]] == [60] * 4
    assert int((tmp_path / "sockets").read_text()) == 3, "two for the devices, and one for the sender of messages"
