"""The chart renders valid objects for all values in `values/`, and refuses those in `refused/`."""

import json
import re
import subprocess
import sys
import tomllib

import pytest
import yaml

from chart import CHART, HERE, KUBERNETES, helm, only, render, validate

VALUES = sorted((HERE / "values").glob("*.yaml"))
REFUSED = sorted((HERE / "refused").glob("*.yaml"))


def name(path):
    return path.stem


def test_the_generated_files_are_up_to_date():
    subprocess.run([sys.executable, CHART.parent / "generate", "--check"], check=True)


def test_there_are_enough_values_files():
    assert len(VALUES) >= 20


@pytest.mark.parametrize("values", VALUES, ids=name)
def test_objects_are_valid(values):
    linted = helm("lint", "--strict", CHART, "-f", values)
    assert linted.returncode == 0, linted.stdout
    for version in KUBERNETES:
        objects = render("-f", values, version=version)
        for document in objects:
            validate(document, version)
            check_names(document)
            for pod in pods(document):
                check_restricted(pod)
        check_services(objects)
    keys = [(o["kind"], o["metadata"]["name"]) for o in objects]
    assert len(keys) == len(set(keys)), "two objects have the same name"


@pytest.mark.parametrize("values", REFUSED, ids=name)
def test_contradicting_values_are_refused(values):
    """The first line of a file contains a part of the error."""
    expected = values.read_text().splitlines()[0].removeprefix("# ")
    result = helm("template", "hub", CHART, "-f", values)
    assert result.returncode != 0
    assert expected in " ".join(result.stderr.split()), result.stderr


@pytest.mark.parametrize(
    ("version", "values", "is_refused"),
    [
        ("1.34.3", "replicas=4", True),
        ("v1.32.9-eks-113cf36", "replicas=9", True),
        ("1.34.3", "replicas=3", False),
        ("1.34.3", "replicas=4,allowUnknownZones=true", False),
        ("v1.35.0-gke.100", "replicas=9", False),
    ],
)
def test_more_than_three_nodes_need_their_zones(version, values, is_refused):
    result = helm("template", "hub", CHART, "--kube-version", version, "--set", values)
    assert (result.returncode != 0, "allowUnknownZones" in result.stderr) == (is_refused, is_refused), result.stderr


def check_names(document):
    metadata = document["metadata"]
    assert len(metadata["name"]) <= 63, metadata["name"]
    labels = {**metadata.get("labels", {}), **document.get("spec", {}).get("selector", {}).get("matchLabels", {})}
    assert all(len(str(value)) <= 63 for value in labels.values()), labels


def pods(document):
    if document["kind"] == "Pod":
        yield document["spec"]
    elif document["kind"] in ("StatefulSet", "Job"):
        template = document["spec"]["template"]
        if document["kind"] == "StatefulSet":
            selector = document["spec"]["selector"]["matchLabels"]
            assert selector.items() <= template["metadata"]["labels"].items()
        yield template["spec"]
    elif document["kind"] == "CronJob":
        yield document["spec"]["jobTemplate"]["spec"]["template"]["spec"]


def check_restricted(pod):
    """The restricted pod security standard."""
    assert pod["securityContext"]["runAsNonRoot"]
    assert pod["securityContext"]["seccompProfile"]["type"] == "RuntimeDefault"
    for container in [*pod["containers"], *pod.get("initContainers", [])]:
        own = container["securityContext"]
        assert own["allowPrivilegeEscalation"] is False and own["capabilities"]["drop"] == ["ALL"]
        assert own["readOnlyRootFilesystem"]
    assert not any("hostPath" in volume for volume in pod.get("volumes", []))


def check_services(objects):
    """Each service selects the pods of the hub, or the agents of the load test, and its ports exist."""
    for service in (o for o in objects if o["kind"] == "Service"):
        suffix = "-agents" if service["metadata"]["name"].endswith("-agents") else ""
        template = only(objects, "StatefulSet", suffix)["spec"]["template"]
        ports = {port["name"] for container in template["spec"]["containers"] for port in container.get("ports", [])}
        assert service["spec"]["selector"].items() <= template["metadata"]["labels"].items()
        assert {port["targetPort"] for port in service["spec"]["ports"]} <= ports


def test_a_restore_fills_the_volume_of_the_first_node_before_any_node_starts():
    values = ["-f", HERE / "values" / "backup.yaml", "--set", "settings.events.retention_hours=72"]
    objects = render(*values, "--set", "restore.enabled=true,restore.identitySecret=key")
    for document in objects:
        validate(document, KUBERNETES[-1])
        for pod in pods(document):
            check_restricted(pod)
    assert [o["metadata"]["name"] for o in objects if o["kind"] in ("StatefulSet", "Job", "CronJob")] == [
        "hub-restore-1"
    ]
    claim = only(objects, "PersistentVolumeClaim")
    template = only(render(*values), "StatefulSet")["spec"]["volumeClaimTemplates"][0]
    assert claim["metadata"]["name"] == f"{template['metadata']['name']}-hub-1"
    assert (claim["spec"], claim["metadata"]["labels"]) == (template["spec"], template["metadata"]["labels"])
    assert claim["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"


def test_no_value_changes_immutable_fields():
    """`helm upgrade` fails if one of these fields changes. The chart itself refuses changes of `persistence`."""

    def immutable(arguments):
        spec = only(render(*arguments), "StatefulSet")["spec"]
        claims = [claim["metadata"].get("labels") for claim in spec.get("volumeClaimTemplates", [])]
        return [spec["serviceName"], spec["selector"], spec["podManagementPolicy"], claims]

    default = immutable([])
    for values in VALUES:
        content = yaml.safe_load(values.read_text()) or {}
        if "nameOverride" in content or content.get("persistence", {}).get("enabled") is False:
            continue
        assert immutable(["-f", values]) == default, values


def test_nodes_start_together_and_stop_one_after_another():
    objects = render()
    nodes = only(objects, "StatefulSet")["spec"]
    assert nodes["podManagementPolicy"] == "Parallel"
    assert only(objects, "Service", "-nodes")["spec"]["publishNotReadyAddresses"]
    budget = only(objects, "PodDisruptionBudget")["spec"]
    assert (budget["maxUnavailable"], budget["unhealthyPodEvictionPolicy"]) == (1, "IfHealthyBudget")
    assert nodes["persistentVolumeClaimRetentionPolicy"] == {"whenDeleted": "Retain", "whenScaled": "Retain"}
    spread = nodes["template"]["spec"]["topologySpreadConstraints"]
    assert [rule["topologyKey"] for rule in spread] == ["kubernetes.io/hostname", "topology.kubernetes.io/zone"]


def test_credentials_are_kept_with_the_volumes():
    for is_deleted in (False, True):
        secret = only(
            render("--set", f"persistence.deleteWithRelease={str(is_deleted).lower()}"), "Secret", "-credentials"
        )
        assert ("helm.sh/resource-policy" in secret["metadata"].get("annotations", {})) != is_deleted


def test_long_starts_and_stops_are_not_interrupted():
    arguments = ("--set", "shutdown.delaySeconds=30,shutdown.waitSeconds=600,minReadySeconds=20")
    nodes = only(render(*arguments), "StatefulSet")["spec"]
    assert nodes["minReadySeconds"] == 20
    pod = nodes["template"]["spec"]
    container = pod["containers"][0]
    start, live, ready = (container[f"{name}Probe"] for name in ("startup", "liveness", "readiness"))
    # This path responds even while the node replays its log or a partition has failed.
    assert start["httpGet"]["path"] == live["httpGet"]["path"] == "/health/live"
    assert ready["httpGet"]["path"] == "/health/ready"
    assert start["periodSeconds"] * start["failureThreshold"] >= 600
    # After the two times, the hook drains the node for up to 10 s, and the node stops within 25 s.
    assert pod["terminationGracePeriodSeconds"] >= 30 + 600 + 10 + 25
    # Kubernetes also runs the hook before it restarts a node that hangs, which must not take as long.
    assert start["terminationGracePeriodSeconds"] == live["terminationGracePeriodSeconds"] == 30 + 120


def test_nodes_stay_on_an_unreachable_host():
    """Otherwise Kubernetes would restart them when the host is reachable again."""
    tolerations = only(render("--set", "tolerations[0].key=iot"), "StatefulSet")["spec"]["template"]["spec"][
        "tolerations"
    ]
    unreachable = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
    assert tolerations == [unreachable, {"key": "iot"}]


def test_all_pods_run_on_the_chosen_hosts():
    values = yaml.safe_load((HERE / "values" / "large.yaml").read_text())
    affinity = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}
    objects = render(
        "-f",
        HERE / "values" / "large.yaml",
        "--set",
        "loadTest.enabled=true,settings.fault_injection=true",
        "--set-json",
        f"affinity.nodeAffinity={json.dumps(affinity)}",
    )
    found = [pod for document in objects for pod in pods(document)]
    assert len(found) == 6
    for pod in found:
        assert pod["nodeSelector"] == values["nodeSelector"]
        assert pod["priorityClassName"] == values["priorityClassName"]
        assert pod["tolerations"][-1] == values["tolerations"][0]
        assert pod["affinity"]["nodeAffinity"] == affinity


def test_the_memory_limit_can_be_lower_than_the_default():
    """Without a request, Kubernetes requests the limit. It refuses requests above the limit."""
    node = only(render("--set", "resources.limits.memory=512Mi"), "StatefulSet")["spec"]["template"]["spec"][
        "containers"
    ][0]
    assert node["resources"] == {"requests": {"cpu": "500m"}, "limits": {"memory": "512Mi"}}


def test_quotas_and_other_users_are_possible():
    limited = [pod for document in render("-f", HERE / "values" / "quota.yaml") for pod in pods(document)]
    assert len(limited) == 6
    for pod in limited:
        for kind in ("requests", "limits"):
            assert pod["containers"][0]["resources"][kind].keys() == {"cpu", "memory"}
    for pod in (pod for document in render("-f", HERE / "values" / "openshift.yaml") for pod in pods(document)):
        assert pod["securityContext"].keys() & {"runAsUser", "runAsGroup", "fsGroup"} == set()


def test_the_service_is_a_name_of_the_hub():
    for source in ("hub", "secret,tls.secretName=own"):
        objects = render("--set", f"hostname=hub.example.net,tls.source={source}")
        env = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["env"]
        assert {"name": "IRONHUB_TLS_NAMES", "value": "hub.iot.svc"} in env


def test_growth_does_not_restart_the_first_node():
    one, three = (only(render("--set", f"replicas={n}"), "StatefulSet")["spec"]["template"] for n in (1, 3))
    assert one == three


def test_hub_settings_do_not_restart_nodes():
    changed = render("--set", "settings.events.retention_hours=72,service.type=LoadBalancer,monitoring.alerts=true")
    assert only(changed, "StatefulSet")["spec"]["template"] == only(render(), "StatefulSet")["spec"]["template"]


def test_settings_reach_the_hub_as_they_were_written():
    values = HERE / "values" / "settings.yaml"
    objects = render("-f", values)
    job = only(objects, "Job", "-settings")["spec"]["template"]["spec"]["containers"][0]
    settings = tomllib.loads(job["command"][-1])
    assert settings["c2d"] == {"default_ttl_seconds": 7200}
    assert settings["fault_injection"] is True
    assert settings["provisioning"] == {"id_scope": "0ne00AB12CD", "max_registrations": 2_000_000}
    assert settings["query"] == {"indexed_tags": ["floor", "location.building"]}
    node = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    env = {variable["name"]: variable.get("value") for variable in node["env"]}
    assert env["IRONHUB_LIMITS_MEMORY_BYTES"] == "3000000000"
    assert env["IRONHUB_OUTBOUND_ALLOW"] == "10.0.0.0/8,127.0.0.1"
    assert env["IRONHUB_CLUSTER_ISOLATION_SECONDS"] == "20"


def test_all_settings_of_the_nodes_are_accepted():
    text = (
        (HERE.parent.parent / "docs/reference/settings.md")
        .read_text()
        .split("## Settings of a node")[1]
        .split("## Logs")[0]
    )
    keys = {
        key
        for column in re.findall(r"^\| `--[^|]*\|([^|]*)\|", text, re.MULTILINE)
        for key in re.findall(r"`(.+?)`", column)
    }
    own = {key for key in keys if key.split(".")[0] not in ("cluster", "data_dir", "listen", "tls")}
    assert len(own) > 10
    arguments = [part for key in own for part in ("--set", f"nodeSettings.{key}=1")]
    env = {
        variable["name"]
        for variable in only(render(*arguments), "StatefulSet")["spec"]["template"]["spec"]["containers"][0]["env"]
    }
    assert {f"IRONHUB_{key.replace('.', '_').upper()}" for key in own} <= env


def test_adapters_reach_their_port_if_they_are_enabled():
    for enabled in (False, True):
        objects = render("--set", f"gateway.enabled={str(enabled).lower()},service.type=LoadBalancer")
        node = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
        allowed = only(objects, "NetworkPolicy")["spec"]["ingress"][0]["ports"]
        services = [
            (one["metadata"]["name"], one["spec"].get("type", "ClusterIP"))
            for one in objects
            if one["kind"] == "Service" and 7443 in [port["port"] for port in one["spec"]["ports"]]
        ]
        assert ("0.0.0.0:7443" in [variable.get("value") for variable in node["env"]]) == enabled
        assert ({"name": "gateway", "containerPort": 7443} in node["ports"]) == enabled
        assert ({"port": "gateway"} in allowed) == enabled
        assert services == [("hub-gateway", "ClusterIP")] * enabled
        assert ({"name": "IRONHUB_TLS_NAMES", "value": "hub.iot.svc,hub-gateway.iot.svc"} in node["env"]) == enabled


@pytest.mark.parametrize(("values", "port"), [("", 9093), (",settings.kafka.advertise_port=30093", 30093)])
def test_the_service_has_the_port_that_kafka_clients_are_told(values, port):
    objects = render("--set", f"service.type=NodePort,service.nodePorts.kafka=30093{values}")
    node = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    service = only(objects, "Service", "hub")["spec"]
    assert {"name": "kafka", "port": port, "targetPort": "kafka", "nodePort": 30093} in service["ports"]
    assert {"name": "kafka", "containerPort": 9093} in node["ports"]
    # Version 0.1 ignores this variable, but would refuse the flag.
    assert {"name": "IRONHUB_KAFKA_LISTEN", "value": "0.0.0.0:9093"} in node["env"]
    assert {"port": "kafka"} in only(objects, "NetworkPolicy")["spec"]["ingress"][0]["ports"]


def test_mqtt_without_tls_is_closed_by_default():
    objects = [o for o in render() if o["kind"] != "Secret"]
    assert not re.search(r"\b1883\b|port: mqtt\b", yaml.safe_dump_all(objects))


@pytest.mark.parametrize("sources", ["plainMqtt.clients", "networkPolicy.clients"])
def test_mqtt_without_tls_is_not_part_of_the_public_service(sources):
    objects = render("--set", f"plainMqtt.enabled=true,service.type=LoadBalancer,{sources}[0].ipBlock.cidr=10.0.0.0/8")
    node = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
    assert {"name": "IRONHUB_MQTT_LISTEN", "value": "0.0.0.0:1883"} in node["env"]
    assert {"name": "mqtt", "containerPort": 1883} in node["ports"]
    port = {"name": "mqtt", "port": 1883, "targetPort": "mqtt"}
    services = [o for o in objects if o["kind"] == "Service" and port in o["spec"]["ports"]]
    assert [(o["metadata"]["name"], o["spec"]["type"]) for o in services] == [("hub-mqtt", "ClusterIP")]
    [rule] = [it for it in only(objects, "NetworkPolicy")["spec"]["ingress"] if {"port": "mqtt"} in it["ports"]]
    assert rule["from"] == [{"ipBlock": {"cidr": "10.0.0.0/8"}}]


def test_names_need_no_cluster_domain():
    assert "cluster.local" not in yaml.safe_dump_all(render("--set", "replicas=3"))


def test_notes_are_rendered():
    for values in VALUES:
        result = helm("install", "hub", CHART, "-f", values, "--dry-run=client")
        assert result.returncode == 0, result.stderr
        notes = result.stdout.split("NOTES:")[1]
        assert "device create" in notes and "ironhub console" in notes and "<no value>" not in notes


def test_notes_of_a_restore_warn_of_a_new_secret():
    values = "restore.enabled=true,backup.existingClaim=backups"
    notes = helm("install", "hub", CHART, "--set", values, "--dry-run=client").stdout.split("NOTES:")[1]
    assert "logs job/hub-restore-1" in notes and "HTTP 401" in notes and "patch secret hub-credentials" in notes


def test_the_chart_has_no_default_image():
    """A name without a registry would mean Docker's official library."""
    assert yaml.safe_load((CHART / "values.yaml").read_text())["image"]["repository"] == ""


@pytest.mark.parametrize("nodes, advice", [(1, "set `hostname`"), (3, "install it again")])
def test_notes_recommend_only_possible_changes(nodes, advice):
    notes = helm("install", "hub", CHART, "--set", f"replicas={nodes}", "--dry-run=client").stdout.split("NOTES:")[1]
    assert advice in " ".join(notes.split())
