"""The scripts in the chart work with a real hub. They run here without containers, with other addresses and folders."""

import contextlib
import os
import pathlib
import re
import signal
import subprocess

import pytest

from chart import only, render
from hub import BINARY, Hub

HOSTNAME = "hub.iot.svc"
LOADTEST = os.environ.get("IRONHUB_LOADTEST", "ironhub-loadtest")


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    folder = tmp_path_factory.mktemp("hub")
    # A hub with one node can change its host name, but its event hub keeps the name.
    Hub(folder, "--hostname", "first.example.net").stop()
    hub = Hub(folder, "--hostname", HOSTNAME)
    yield hub
    hub.stop()


def run(hub, folder, container):
    """Runs the command of a container with its environment variables."""
    (folder / "bin").mkdir()
    for name, program in (("ironhub", BINARY), ("ironhub-loadtest", LOADTEST)):
        (folder / "bin" / name).symlink_to(pathlib.Path(program).resolve())
    key = re.search(r"SharedAccessKeyName=iothubowner;SharedAccessKey=([^;\s]+)", (hub.data / "hub.env").read_text())[1]
    https, amqps, mqtts = (address.rsplit(":", 1)[1] for address in (hub.https, hub.amqps, hub.mqtts))
    here = {
        ":443": f":{https}",
        ":5671": f":{amqps}",
        ":8883": f":{mqtts}",
        "hub-$node.hub-nodes.iot.svc:9600": hub.admin,
        "$(printf 'hub-%s.hub-nodes.iot.svc:9600,' 1)": hub.admin,
        "hub-agents-%s.hub-agents.iot.svc": "127.76.%s.1",
        "$any:7600": "127.76.0.1:7600",
        "hub-nodes.iot.svc:9600": hub.admin,
        "ironhub-loadtest agent": f"ironhub-loadtest agent --mqtts-port {mqtts} --amqps-port {amqps} --https-port {https}",
        "$(OWNER_KEY)": key,
    }

    def local(text):
        for known, replacement in here.items():
            text = text.replace(known, replacement)
        text = re.sub(r"^/var/(?=backups/)|(?<= )/var/(?=lib/)", f"{folder.parent}/", text)
        return re.sub(r"/tmp/(?=(hub|events|settings|report)\b)", f"{folder}/", text)

    environment = {"PATH": f"{folder}/bin:{os.environ['PATH']}", "HUB_SERVICE_HOST": "127.0.0.1"}
    environment |= {
        variable["name"]: local(variable["value"]) for variable in container.get("env", []) if "value" in variable
    }
    with open(folder / "output", "w+") as output:
        process = subprocess.Popen(
            list(map(local, container["command"])),
            env=environment,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
        try:
            status = process.wait(120)
        finally:
            # The end of a container also ends its other processes.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        return status, output.read()


def pod(objects, suffix):
    return only(objects, "Job", suffix)["spec"]["template"]["spec"]["containers"][0]


def test_helm_test_sends_and_receives_five_messages(hub, tmp_path):
    status, output = run(hub, tmp_path, only(render(), "Pod", "-test")["spec"]["containers"][0])
    assert status == 0 and "received 5 of 5 messages\n" in output, output
    listed = subprocess.run([BINARY, "device", "list", "--data-dir", hub.data], capture_output=True, text=True).stdout
    assert "helm-test" not in listed


def test_the_settings_job_changes_the_hub(hub, tmp_path):
    container = pod(
        render("--set", "settings.events.retention_hours=72,settings.c2d.max_delivery_count=7"), "-settings"
    )
    status, output = run(hub, tmp_path, container)
    assert status == 0, output
    shown = subprocess.run([BINARY, "hub", "show", "--data-dir", hub.data], capture_output=True, text=True).stdout
    assert re.search(r"retention_hours\D+72\b", shown) and re.search(r"max_delivery_count\D+7\b", shown), shown


def test_the_restore_job_reads_the_backup_of_the_cron_job(hub, tmp_path):
    values = ["--set", "backup.schedule=@daily,backup.existingClaim=backups"]
    backup = only(render(*values), "CronJob")["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]
    restore = pod(render(*values, "--set", "restore.enabled=true"), "-restore-1")
    for container in (backup, restore):
        (tmp_path / container["name"]).mkdir()
        status, output = run(hub, tmp_path / container["name"], container)
        assert status == 0, output
    assert (tmp_path / "lib/ironhub/data/hub.env").read_text() == (hub.data / "hub.env").read_text()


def test_invalid_settings_are_an_error(hub, tmp_path):
    """The job ends without retries, and Helm prints its output."""
    job = only(render("--set", "settings.events.retention_hours=9000"), "Job", "-settings")
    status, output = run(hub, tmp_path, job["spec"]["template"]["spec"]["containers"][0])
    assert "retention_hours" in output
    assert job["spec"]["podFailurePolicy"]["rules"] == [
        {"action": "FailJob", "onExitCodes": {"containerName": "settings", "operator": "In", "values": [status]}}
    ]
    assert job["metadata"]["annotations"]["helm.sh/hook-output-log-policy"] == "hook-failed"


def test_an_old_owner_key_is_an_error_with_the_solution(hub, tmp_path):
    container = pod(render("--set", "settings.events.retention_hours=72"), "-settings")
    for variable in container["env"]:
        if "value" in variable:
            variable["value"] = variable["value"].replace("$(OWNER_KEY)", "b2xkIGtleSBvZiB0aGUgb3duZXI=")
    status, output = run(hub, tmp_path, container)
    assert status == 2 and "kubectl -n iot patch secret hub-credentials" in output, output


@pytest.mark.parametrize(
    "is_reached, known_host, next_host, expected",
    [
        (True, "localhost", "127.0.0.1", 0),
        (False, "localhost", "a.invalid", 0),
        (False, "localhost", "127.0.0.1", 1),
        (False, "b.invalid", "a.invalid", 1),
    ],
)
def test_an_upgrade_without_the_hub_continues_only_if_it_removes_no_pod(
    hub, tmp_path, is_reached, known_host, next_host, expected
):
    container = pod(render("--set", "replicas=1"), "-resize")
    script = re.sub(r"hub-\d\.hub-nodes\.iot\.svc", next_host, container["command"][-1])
    script = script.replace("kubernetes.default.svc", known_host)
    container["command"][-1] = script if is_reached else script.replace(":443", ":1")
    status, output = run(hub, tmp_path, container)
    assert status == expected and ("has no node above 1" in output) == is_reached, output


@pytest.mark.parametrize(("threshold", "verdict"), [("errors<1", "PASSED"), ("rate>1000", "FAILED")])
def test_the_load_test_prints_its_page_and_ends_with_its_verdict(hub, tmp_path, threshold, verdict):
    options = f"--devices=5,--rate=50,--warmup=0,--duration=1,--threshold={threshold}"
    objects = render("--set", f"replicas=1,loadTest.enabled=true,loadTest.options={{{options}}}")
    (agent,) = only(objects, "StatefulSet", "-agents")["spec"]["template"]["spec"]["containers"]
    (coordinator,) = only(objects, "Job", "-load-test")["spec"]["template"]["spec"]["initContainers"]
    command = coordinator["command"]
    background = agent["command"][2].replace("/tmp/hub", "/tmp/hub/agent")
    command[2] = f"(set --; {background}) &\n{command[2]}\n{pod(objects, '-load-test')['command'][2]}"
    status, output = run(hub, tmp_path, coordinator)
    assert (status == 0) == (verdict == "PASSED") and verdict in output.partition("<html")[2], output


def test_a_single_node_stops_immediately(hub, tmp_path):
    """The hook writes to the log of the hub, if it can."""
    pre_stop = only(render("--set", "replicas=1,shutdown.delaySeconds=0"), "StatefulSet")["spec"]["template"]["spec"]
    command = pre_stop["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    environment = [{"name": "IRONHUB_NODE_ID", "value": "1"}, {"name": "IRONHUB_DATA_DIR", "value": str(hub.data)}]
    log = tmp_path / "log"
    for is_writable in (True, False):
        folder = tmp_path / str(is_writable)
        folder.mkdir()
        if is_writable:
            log.touch()
        target = str(log if is_writable else tmp_path / "missing")
        hook = {"command": [part.replace("/proc/1/fd/2", target) for part in command], "env": environment}
        status, output = run(hub, folder, hook)
        assert status == 0 and "although" not in log.read_text() + output, log.read_text() + output


def test_the_job_doubles_the_partitions(hub, tmp_path):
    status, output = run(hub, tmp_path, pod(render("--set", "partitions=4,doublePartitionsTo=8"), "-double"))
    assert status == 0 and "the hub has 8 partitions" in output, output
