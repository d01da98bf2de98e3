"""Each query of the dashboards and alerts works in a real Prometheus that observes a hub, and each alert can fire."""

import contextlib
import json
import pathlib
import re
import subprocess
import time

import pytest
import yaml

from chart import only, render
from hub import ALERTS, JOB, Hub, Prometheus, get, metric_names

ROOT = pathlib.Path(__file__).parent.parent.parent
BOARDS = sorted((ALERTS.parent.parent / "dashboards").glob("*.json"))
RULES = {rule["alert"]: rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]}

# Only a hub of several nodes has metrics with this prefix.
PEERS = "ironhub_peer_"
# Their labels are not known before the first request, or before there is an endpoint.
LATE = {
    "ironhub_http_requests_total",
    "ironhub_routing_delivered_total",
    "ironhub_routing_retried_total",
    "ironhub_routing_dead_lettered_total",
    "ironhub_routing_dropped_total",
}


@pytest.fixture(scope="module")
def observed(tmp_path_factory):
    """Returns the Prometheus, and the metrics of the hub after a period of load and before."""
    folder = tmp_path_factory.mktemp("monitoring")
    with contextlib.ExitStack() as running:
        hub = Hub(folder)
        running.callback(hub.stop)
        start = get(f"http://{hub.admin}/metrics")
        prometheus = Prometheus(folder, hub.admin)
        running.callback(prometheus.stop)
        hub.load()
        # Rates need two samples of the counters that changed last.
        time.sleep(3)
        yield prometheus, get(f"http://{hub.admin}/metrics"), start


def documented():
    return metric_names(
        "\n".join(re.findall(r"^\|.*$", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE))
    )


def defined():
    """Names of the metrics in the source code, where they contain dots."""
    files = [file for folder in ("broker", "cluster") for file in (ROOT / folder).glob("**/src/**/*.rs")]
    names = {
        name
        for file in files
        for name in re.findall(r'"((?:ironhub|process)(?:\.[a-z0-9_]+){2,})"[;,]', file.read_text())
    }
    return {name.replace(".", "_") for name in names}


def test_all_metrics_are_documented():
    assert documented() == defined()


def test_the_hub_exposes_documented_metrics(observed):
    exposed = set(re.findall(r"^# TYPE (\S+)", observed[1], re.MULTILINE))
    assert exposed and exposed <= documented()


def test_counters_start_with_0(observed):
    """Prometheus ignores the first value of a counter, so alerts would miss the events before it."""
    exposed = set(re.findall(r"^# TYPE (\S+) counter", observed[2], re.MULTILINE))
    counters = {name for name in documented() if name.endswith("_total") and not name.startswith(PEERS)}
    assert counters - exposed <= LATE


def panels():
    for board in BOARDS:
        for panel in json.loads(board.read_text())["panels"]:
            for target in panel.get("targets", []):
                yield pytest.param(target["expr"], id=f"{board.stem}: {panel['title']} {target['refId']}")


@pytest.mark.parametrize("expression", list(panels()))
def test_panels_have_data(observed, expression):
    query = expression.replace("$job", JOB).replace("$__rate_interval", "20s")
    answer = observed[0].query(query)
    assert answer["status"] == "success", answer
    names = metric_names(expression)
    assert names and names <= documented(), names
    assert answer["data"]["result"] or any(name.startswith(PEERS) for name in names), query


def test_alerts_are_evaluated(observed):
    rules = observed[0].rules()
    assert rules.keys() == RULES.keys()
    for name, rule in rules.items():
        assert rule["health"] == "ok", f"{name}: {rule.get('lastError')}"
        assert metric_names(rule["query"]) <= documented(), name
    firing = {name for name, rule in rules.items() if rule["state"] == "firing"}
    assert firing <= {"IronhubMessagesDropped"}, "the hub has no other problem"


def test_alerts_outlast_a_change_of_the_system_leader():
    """Only that node has these gauges."""
    gauge = re.compile(r"(\w*)\(?ironhub_(?:consumer|rollout|devices_refused|devices_troubled)")
    assert {function for rule in RULES.values() for function in gauge.findall(rule["expr"])} == {"max_over_time"}


def test_hubs_in_different_namespaces_are_different_jobs():
    monitor = only(render("--set", "monitoring.serviceMonitor=true"), "ServiceMonitor")
    relabelings = monitor["spec"]["endpoints"][0]["relabelings"]
    assert {"targetLabel": "job", "replacement": JOB} in relabelings
    # Alerts and dashboards name the pod, and not its address, which changes with each restart.
    assert {"sourceLabels": ["__meta_kubernetes_pod_name"], "targetLabel": "instance"} in relabelings


def test_each_alert_has_a_runbook():
    for name, rule in RULES.items():
        path = rule["annotations"]["runbook_url"].split("/main/")[1]
        page = "-".join(re.findall("[A-Z][a-z]*", name.removeprefix("Ironhub"))).lower()
        assert path == f"docs/operations/runbooks/{page}.md"
        assert (ROOT / path).read_text().startswith(f"# {name}\n")


# Series in the notation of promtool with which an alert fires after 30 minutes, and the same without a problem.
FIRING = [
    ("IronhubDown", [("ironhub_build_info", "1x9", "1x60")]),
    ("IronhubNodeDown", [('ironhub_cluster_nodes{state="down"}', "1x60", "0x60")]),
    ("IronhubNoLeader", [("ironhub_partitions_leaderless", "9x60", "0x60")]),
    # A difference of one is balanced.
    (
        "IronhubLeadersUnbalanced",
        [
            ("ironhub_partitions_leading", "17x60", "17x60"),
            ('ironhub_partitions_leading{instance="hub-2"}', "15x60", "16x60"),
            ('ironhub_connections_open{instance="hub-2"}', "100x60", "100x60"),
        ],
    ),
    # A node without clients is not meant to lead.
    (
        "IronhubLeadersUnbalanced",
        [
            ("ironhub_partitions_leading", "33x60", "33x60"),
            ('ironhub_partitions_leading{instance="hub-2"}', "0x60", "0x60"),
            ("ironhub_connections_open", "100x60", "200x60"),
            ('ironhub_connections_open{instance="hub-2"}', "100x60", "0x60"),
        ],
    ),
    ("IronhubMovesBlocked", [('ironhub_cluster_moves{state="blocked"}', "2x60", "0x60")]),
    ("IronhubNoSpareRoom", [("ironhub_cluster_spare_room_missing", "1x60", "0x60")]),
    ("IronhubTooFewPartitions", [("ironhub_cluster_doubling_due", "1x60", "0x60")]),
    ("IronhubDoublingSlow", [("ironhub_cluster_splits_remaining", "1x60", "0x60")]),
    ("IronhubUpgradeNotFinalized", [("ironhub_cluster_upgrade_open", "1x1500", "0x1500")]),
    ("IronhubReplicaBehind", [("ironhub_raft_lag_entries", "20000x60", "5x60")]),
    ("IronhubReplicaFailed", [("ironhub_partitions_failed", "1x60", "0x60")]),
    ("IronhubReplicasDiffer", [("ironhub_partitions_differing_total", "0x9 1x50", "1x60")]),
    ("IronhubRestarts", [("ironhub_build_info", "1x60", "1x60"), ("process_start_time_seconds", "0+60x60", "5x60")]),
    # The node is down at the moment of the evaluation.
    ("IronhubRestarts", [("ironhub_build_info", "1x20", "1x60"), ("process_start_time_seconds", "0+60x20", "5x60")]),
    (
        "IronhubDiskAlmostFull",
        [("ironhub_disk_free_bytes", "10x60", "50x60"), ("ironhub_disk_size_bytes", "100x60", "100x60")],
    ),
    ("IronhubWritesRefused", [('ironhub_disk_writes_refused{writes="telemetry"}', "1x60", "0x60")]),
    (
        "IronhubDiskSlow",
        [
            ('ironhub_raft_write_seconds_bucket{le="0.1"}', "0x60", "0+60x60"),
            ('ironhub_raft_write_seconds_bucket{le="0.5"}', "0+60x60", "0+60x60"),
            ('ironhub_raft_write_seconds_bucket{le="+Inf"}', "0+60x60", "0+60x60"),
        ],
    ),
    ("IronhubClockUnconfirmed", [("ironhub_clock_unconfirmed", "1x60", "0x60")]),
    (
        "IronhubMemoryHigh",
        [("process_resident_memory_bytes", "95x60", "50x60"), ("ironhub_memory_limit_bytes", "100x60", "100x60")],
    ),
    ("IronhubNodesShareHost", [("ironhub_cluster_nodes_sharing_host", "2x60", "1x60")]),
    # A drained node leads nothing, but its clients see its certificate.
    (
        "IronhubCertificateExpires",
        [
            ('ironhub_tls_certificate_expiry_timestamp_seconds{key="rsa"}', "86400x60", "9000000x60"),
            ('ironhub_tls_certificate_start_timestamp_seconds{key="rsa"}', "-7776000x60", "0x60"),
            ("ironhub_partitions_leading", "0x60", "0x60"),
            ("ironhub_connections_open", "100x60", "100x60"),
        ],
    ),
    # The certificate of a node without clients does not count.
    (
        "IronhubCertificateExpires",
        [
            ('ironhub_tls_certificate_expiry_timestamp_seconds{key="rsa"}', "86400x60", "9000000x60"),
            ('ironhub_tls_certificate_expiry_timestamp_seconds{key="rsa", instance="hub-2"}', "9000000x60", "86400x60"),
            ('ironhub_tls_certificate_start_timestamp_seconds{key="rsa"}', "-7776000x60", "0x60"),
            ('ironhub_tls_certificate_start_timestamp_seconds{key="rsa", instance="hub-2"}', "0x60", "-7776000x60"),
            ("ironhub_partitions_leading", "32x60", "32x60"),
            ('ironhub_partitions_leading{instance="hub-2"}', "0x60", "0x60"),
        ],
    ),
    # A certificate for six days is renewed after four.
    (
        "IronhubCertificateExpires",
        [
            ('ironhub_tls_certificate_expiry_timestamp_seconds{key="ecdsa"}', "86400x60", "172800x60"),
            ('ironhub_tls_certificate_start_timestamp_seconds{key="ecdsa"}', "-432000x60", "-345600x60"),
            ("ironhub_partitions_leading", "32x60", "32x60"),
        ],
    ),
    (
        "IronhubAuthorityExpires",
        [
            ('ironhub_tls_authority_expiry_timestamp_seconds{key="ecdsa"}', "8640000x60", "86400000x60"),
            ("ironhub_partitions_leading", "32x60", "32x60"),
        ],
    ),
    # The time begins at 0 in these tests, so the renewal starts before 1970.
    (
        "IronhubOldKeyValid",
        [
            ('ironhub_keys_renewal_start_timestamp_seconds{key="node-ca"}', "-8640000x60", "0x60"),
            ("ironhub_partitions_leading", "32x60", "32x60"),
        ],
    ),
    ("IronhubBackupOld", [("ironhub_backups_latest_timestamp_seconds", "-259200x60", "-86400x60")]),
    ("IronhubWritesLost", [('ironhub_losses_open{kind="writes"}', "1x60", "0x60")]),
    ("IronhubEventsLost", [('ironhub_losses_open{kind="events"}', "1x60", "0x60")]),
    ("IronhubBackupOld", [("ironhub_backups_first_device_timestamp_seconds", "-259200x60", "0x60")]),
    ("IronhubFilesLost", [("ironhub_files_lost", "1x60", "0x60")]),
    ("IronhubFilesMissing", [("ironhub_files_missing", "3x60", "3x10 0x50")]),
    ("IronhubFilesDamaged", [("ironhub_files_damaged_total", "0x10 1x50", "1x60")]),
    ("IronhubConnectionsRefused", [('ironhub_connections_refused_total{reason="full"}', "0+600x60", "0x60")]),
    (
        "IronhubLoginsRefused",
        [("ironhub_devices_refused", "1500x60", "1500x60"), ("ironhub_devices_refused_ratio", "0.5x60", "0.03x60")],
    ),
    # A few broken devices are no alert, however often they try.
    (
        "IronhubLoginsRefused",
        [
            ("ironhub_devices_refused", "5x60", "4x60"),
            ("ironhub_devices_refused_ratio", "1x60", "1x60"),
            ('ironhub_connects_refused_total{error="unauthorized"}', "0x60", "0+600x60"),
        ],
    ),
    ("IronhubDevicesRateLimited", [("ironhub_d2c_rate_limited_total", "0+6x60", "5x60")]),
    ("IronhubRolloutHalted", [('ironhub_rollout_halted{rollout="fw"}', "1x60", "0x60")]),
    ("IronhubConsumerBehind", [('ironhub_consumer_behind{log="events", group="a"}', "1x60", "0x60")]),
    (
        "IronhubEndpointPaused",
        [
            ('ironhub_routing_backlog{endpoint="a"}', "9x60", "9x60"),
            ('ironhub_routing_paused{endpoint="a"}', "1x60", "0x60"),
        ],
    ),
    # No message was ever accepted.
    ("IronhubTelemetryRefused", [('ironhub_d2c_refused_total{error="busy"}', "0+60x60", "5x60")]),
    (
        "IronhubTelemetryRefused",
        [
            ('ironhub_d2c_refused_total{error="busy"}', "0+60x60", "0x60"),
            ("ironhub_d2c_accepted_total", "0+600x60", "0+600x60"),
        ],
    ),
    (
        "IronhubEndpointFailing",
        [
            ('ironhub_routing_retried_total{endpoint="a"}', "0+6x60", "0+6x60"),
            ('ironhub_routing_delivered_total{endpoint="a"}', "5x60", "0+60x60"),
        ],
    ),
    ("IronhubEventsOverdue", [('ironhub_events_overdue{reader="db"}', "9x60", "0x60")]),
    ("IronhubDeadLetters", [('ironhub_routing_dead_letters{endpoint="db"}', "9x60", "0x60")]),
    ("IronhubMessagesDropped", [('ironhub_routing_dropped_total{endpoint="a"}', "0+6x60", "0x60")]),
    (
        "IronhubTopicMessagesDropped",
        [
            ('ironhub_topics_dropped_total{reason="queue_full"}', "0+6x60", "5x60"),
            ('ironhub_topics_dropped_total{reason="offline"}', "0x60", "0+6x60"),
        ],
    ),
    ("IronhubTopicMessagesDropped", [('ironhub_topics_dropped_total{reason="partition_full"}', "0+6x60", "0x60")]),
    (
        "IronhubRetainedLimit",
        [
            ('ironhub_mqtt_refused_publishes_total{reason="quota"}', "0+6x60", "5x60"),
            ('ironhub_mqtt_refused_publishes_total{reason="not_allowed"}', "0x60", "0+6x60"),
        ],
    ),
    ("IronhubRetainedLimit", [('ironhub_topics_dropped_total{reason="retained_full"}', "0+6x60", "0x60")]),
    ("IronhubTopicsStalled", [("ironhub_topics_stalled_partitions", "1x60", "0x28 1x2 0x30")]),
    (
        "IronhubProvisioningFailing",
        [
            ('ironhub_provisioning_requests_total{result="no_hub"}', "0+6x60", "0x60"),
            ('ironhub_provisioning_requests_total{result="not_enrolled"}', "0x60", "0+6x60"),
        ],
    ),
]


def test_each_alert_can_fire():
    assert {name for name, _ in FIRING} == RULES.keys()


@pytest.mark.parametrize("name, lines", FIRING)
def test_alerts_fire_only_with_a_problem(name, lines, tmp_path):
    def case(column, expected):
        series = [{"series": with_target(line[0]), "values": line[column]} for line in lines]
        samples = [{"labels": "{}", "value": 1}] if expected else []
        expression = f'count(ALERTS{{alertname="{name}", alertstate="firing"}})'
        time = "25h" if RULES[name].get("for") == "1d" else "30m"
        checks = [{"expr": expression, "eval_time": time, "exp_samples": samples}]
        return {"interval": "1m", "input_series": series, "promql_expr_test": checks}

    file = tmp_path / "test.yaml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [case(1, True), case(2, False)]}))
    result = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


def test_a_schedule_that_never_succeeds_raises_an_alert(tmp_path):
    def case(job, values, fires):
        series = [{"series": f'ironhub_backups_latest_timestamp_seconds{{job="{job}"}}', "values": values}]
        check = {
            "expr": 'count(ALERTS{alertstate="firing"})',
            "eval_time": "49h",
            "exp_samples": [{"labels": "{}", "value": 1}] * fires,
        }
        return {"interval": "30m", "input_series": series, "promql_expr_test": [check]}

    groups = only(
        render("--set", "monitoring.alerts=true,backup.schedule=@daily,backup.existingClaim=missing"), "PrometheusRule"
    )["spec"]
    (tmp_path / "rules.yaml").write_text(json.dumps(groups))
    cases = [case(JOB, "0x100", True), case(JOB, "0x40 72000x60", False), case("without/schedule", "0x100", False)]
    (tmp_path / "test.yaml").write_text(
        json.dumps({"rule_files": ["rules.yaml"], "evaluation_interval": "30m", "tests": cases})
    )
    result = subprocess.run(["promtool", "test", "rules", tmp_path / "test.yaml"], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr


def with_target(series):
    """Adds the labels of a scrape target."""
    name, _, labels = series.rstrip("}").partition("{")
    instance = "" if "instance=" in labels else 'instance="hub-1", '
    return f'{name}{{job="hub", {instance}{labels}}}'.replace(", }", "}")
