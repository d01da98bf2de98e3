"""ironhub-loadtest as an adapter. Its counts must equal those of the hub."""

import json

from adapters import GatewayHub, policy
from test_loadtest import access, counters, loadtest, measure
from waiting import until

HUB = GatewayHub


def test_consumers_receive_each_message_of_the_protocol_gateway(hub):
    login = ["--gateway-connection-string", policy(hub, "run"), *access(hub, "run-"), "--create"]
    load = ["--protocol", "gateway", "--devices", 7, "--threads", 2, "--rate", 100, "--duration", 1, "--timeout", 60]
    (run,) = measure("run", "telemetry", "consumers", *load, *login)["runs"]
    assert [(load["succeeded"], load["latency_ms"]["messages"]) for load in run["loads"]] == [(100, 100)] * 2


def test_the_comparison_sends_the_same_messages_over_both_protocols(hub):
    before = counters(hub)
    login = ["--gateway-connection-string", policy(hub, "both"), *access(hub, "both-"), "--create"]
    done = loadtest("gateway", "--json", "--rounds", 1, "--devices", 7, "--messages", 1000, "--duration", 300, *login)
    assert done.returncode == 0, done
    reports = json.loads(done.stdout)
    assert [report["acked"] for report in reports["mqtt"] + reports["gateway"]] == [1000, 1000]
    until(lambda: (counters(hub) - before)["telemetry"] == 2000, lambda: f"2000 in {counters(hub) - before}")
