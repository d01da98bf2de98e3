"""The chart can replace every released version. `released/` contains the StatefulSet of each with default values."""

import json

import pytest
import yaml

from chart import CHART, HERE, helm, only, render

RELEASED = {file.stem: yaml.safe_load(file.read_text()) for file in (HERE / "released").glob("*.yaml")}
# Kubernetes refuses changes of all other fields.
MUTABLE = {
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "minReadySeconds",
    "persistentVolumeClaimRetentionPolicy",
}


def upgrade(existing, *arguments, check='"ironhub.checkUpgrade" (list $ $.Values.global.existing)'):
    """Renders the check of an upgrade, without a cluster from which the chart could read the existing objects."""
    check = "{{ include " + check + " }}"
    extra = [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "check"}, "data": {"check": check}}]
    return helm(
        "template",
        "hub",
        CHART,
        "-n",
        "iot",
        "--set-json",
        f"global.existing={json.dumps(existing)}",
        "--set-json",
        f"extraObjects={json.dumps(extra)}",
        *arguments,
    )


@pytest.mark.parametrize("version", RELEASED)
def test_released_versions_can_be_upgraded(version):
    def immutable(nodes):
        return {key: value for key, value in nodes["spec"].items() if key not in MUTABLE}

    assert immutable(only(render(), "StatefulSet")) == immutable(RELEASED[version])
    result = upgrade(RELEASED[version])
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(
    "existing, changed, expected",
    [
        (1, "replicas=3", None),
        (1, "replicas=1,hostname=hub.example.net", None),
        (1, "replicas=3,hostname=hub.example.net", "only a hub with one node can change its host name hub.iot.svc"),
        (3, "hostname=hub.example.net", "only a hub with one node can change its host name hub.iot.svc"),
        (3, "replicas=9", None),
        (9, "replicas=3", None),
        (3, "replicas=1", "the hub has 3 nodes and cannot shrink to 1"),
        (3, "partitions=64", "created with 32 partitions, which cannot be changed"),
        (3, "nameOverride=iot", "the hub has the name hub, which cannot be changed"),
        (3, "persistence.size=20480Mi", None),
        (3, "persistence.size=50Gi", "kubectl -n iot patch pvc data-hub-1 data-hub-2 data-hub-3"),
        (3, "persistence.storageClass=fast", "kubectl -n iot delete statefulset hub --cascade=orphan"),
        ("3,persistence.storageClass=fast", "persistence.storageClass=fast", None),
        (
            "3,persistence.storageClass=fast",
            "persistence.storageClass=",
            "kubectl -n iot delete statefulset hub --cascade=orphan",
        ),
    ],
)
def test_changes_that_need_a_decision_are_refused(existing, changed, expected):
    result = upgrade(only(render("--set", f"replicas={existing}"), "StatefulSet"), "--set", changed)
    if expected:
        assert result.returncode != 0 and expected in " ".join(result.stderr.split()), result.stderr
    else:
        assert result.returncode == 0, result.stderr


@pytest.mark.parametrize(
    "nodes, is_second_attempt, old",
    [
        ([], False, None),
        ([1, 2, 3], False, "data-hub-1 data-hub-2 data-hub-3"),
        ([2, 3], False, "data-hub-2 data-hub-3"),
        ([1], True, None),
        ([1, 3], True, "data-hub-3"),
    ],
)
def test_a_restore_beside_old_volumes_is_refused(nodes, is_second_attempt, old):
    check = f'"ironhub.checkOldVolumes" (list $ $.Values.global.existing {json.dumps(is_second_attempt)})'
    result = upgrade([f"data-hub-{node}" for node in nodes], check=check)
    assert (result.returncode != 0) == bool(old), result.stderr
    assert not old or f"kubectl -n iot delete pvc {old}" in result.stderr, result.stderr
