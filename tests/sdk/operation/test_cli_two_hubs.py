"""Commands on a machine with two hubs, in a shell that has the variables of the first one."""

import json
import os
import shlex
import stat
import subprocess

import pytest

from hub import HubFiles
from hub_process import HubProcess
from waiting import until

pytestmark = pytest.mark.one_node("the choice of a hub does not depend on its nodes")
LISTENERS = [f"--{name}-listen=127.0.0.1:0" for name in ("mqtt", "mqtts", "amqps", "https", "kafka", "admin")]


def start(process):
    """Starts a hub that does not use the default ports."""
    process.admin = lambda path: (0, "")
    process.start(wait=False)
    listing = [os.environ["IRONHUB_BIN"], "device", "list", "--data-dir", process.data]
    until(lambda: subprocess.run(listing, capture_output=True, check=False).returncode == 0, process.tail)


def evaluate(exports):
    """Returns the variables that the output of `ironhub env` sets."""
    return dict(shlex.split(line)[1].split("=", 1) for line in exports.splitlines())


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    """A hub with the same host name on other ports."""
    root = tmp_path_factory.mktemp("other")
    (root / "hub.toml").write_text('[events]\nretention_hours = "2d"\n[limits]\nhandshake_seconds = "1m"\n')
    process = HubProcess(
        root / "data",
        root / "hub.log",
        *LISTENERS,
        "--config",
        root / "hub.toml",
        "--c2d-default-ttl-seconds",
        "2h",
        env={"IRONHUB_FEEDBACK_LOCK_SECONDS": "1m30s"},
    )
    start(process)
    files = HubFiles()
    files.data = process.data
    yield files
    process.stop()


@pytest.fixture
def run(hub, tmp_path):
    """Runs a command with the variables of `hub`, or with those that are given."""
    of_hub = {
        **hub.settings,
        "IRONHUB_DATA_DIR": str(hub.data),
        "IRONHUB_CA_FILE": hub.ca,
        "IRONHUB_ADMIN": "127.0.0.1:9600",
    }

    def command(line, variables=of_hub, expect=0):
        result = subprocess.run(
            [os.environ["IRONHUB_BIN"], *line.split()],
            capture_output=True,
            text=True,
            check=False,
            timeout=120,
            cwd=tmp_path,
            env={"HOME": str(tmp_path), **variables},
        )
        assert result.returncode == expect, (line, result.stderr)
        return result.stdout + result.stderr

    return command


def test_a_flag_beats_the_variables_of_another_hub(hub, other, run):
    flag = f"--data-dir {other.data}"
    run("device create both")
    run(f"device create both {flag}")
    run(f"device delete both {flag}")
    run(f"storage container create only-other {flag}")
    assert hub.registry.get("both").status == 200
    assert "both" not in run(f"device list {flag}")
    assert "only-other" not in run("storage container list")


def test_commands_for_a_restored_copy_never_reach_its_original(hub, run, tmp_path):
    run("device create victim")
    run("storage container create victims")
    run("backup create hub.backup")
    run("backup restore hub.backup --data-dir copy")
    # The restored hub is not running, so commands use the default ports and reach the first hub.
    for line in ("device delete victim", "storage container delete victims", "events --count 1", "export all.txt"):
        assert "is not the hub of the selected data directory" in run(f"{line} --data-dir copy", expect=1)
    assert "victims" in run("storage container list")

    copy = HubProcess(tmp_path / "copy", tmp_path / "copy.log", *LISTENERS)
    try:
        start(copy)
        variables = evaluate(run("env --data-dir copy"))
        run("device delete victim", variables)
        run("device show victim --data-dir copy", expect=1)
    finally:
        copy.stop()
    run("device delete victim", variables, expect=1)
    assert hub.registry.get("victim").status == 200


def test_the_variables_of_env_select_one_hub_for_all_commands(hub, other, run):
    variables = evaluate(run(f"env --data-dir {hub.data}", {}))
    run("device create by-env", variables)
    elsewhere = {**variables, "IRONHUB_DATA_DIR": "/nowhere", "IRONHUB_CA_FILE": hub.ca}
    run("device show by-env", elsewhere)

    mixed = {**variables, "IRONHUB_DATA_DIR": str(other.data)}
    for line in ("device delete by-env", "storage sas --container abc", "profile show"):
        assert "is of another hub" in run(line, mixed, expect=2)
    run("device show by-env", evaluate(run("env", mixed)), expect=1)

    run(f"profile create second --data-dir {other.data}")
    run("profile use second")
    assert evaluate(run("env", variables)) == variables
    only_string = {"IRONHUB_SERVICE_CONNECTION_STRING": hub.service}
    assert hub.service in run("env", only_string)
    assert "has no data directory" in run("storage sas --container abc", only_string, expect=2)


def test_an_empty_variable_does_not_select_a_profile(other, run):
    run("profile create first")
    run("profile use first")
    for name in ("IRONHUB_SERVICE_CONNECTION_STRING", "IRONHUB_PROFILE", "IRONHUB_DATA_DIR"):
        assert f"{name} is empty" in run("device list", {name: ""}, expect=2)
        run("device list --profile first", {name: ""})
    assert "options follow the command" in run("--profile first device list", expect=2)


@pytest.mark.parametrize(
    "command",
    [
        "endpoint create webhook twice --url https://example.test/",
        "route create twice",
        "policy create twice --rights RegistryRead",
    ],
)
def test_create_replaces_only_on_request(other, run, command):
    line = f"{command} --data-dir {other.data}"
    assert "replaced" not in run(line)
    assert "twice already exists" in run(line, expect=1)
    output = run(f"{line} --replace")
    assert ("replaced the existing endpoint twice and its secret" in output) == command.startswith("endpoint")


def test_a_file_moves_devices_and_configurations_to_another_hub(other, run, tmp_path):
    flag = f"--data-dir {other.data}"
    string = run("device create moved")
    run('configuration create chill --where * --desired {"t":4}')
    run("export --include-configurations all.txt")
    assert "skipped the configurations" in run(f"import all.txt {flag}")
    assert run(f"configuration list {flag}") == ""
    run(f"import --include-configurations all.txt {flag}")
    assert run(f"configuration list {flag}").startswith("chill\t")
    assert run(f"device show moved --print-connection-string {flag}") == string
    (tmp_path / "wrong.txt").write_text(string)
    assert string.strip().split("SharedAccessKey=")[1] not in run("import wrong.txt", expect=1)


def test_profiles_select_a_hub(other, run, tmp_path):
    run("profile create first")
    run(f"profile create second --data-dir {other.data}")
    assert stat.S_IMODE((tmp_path / ".config/ironhub/profiles.toml").stat().st_mode) == 0o600
    run("device create by-profile --profile second")
    assert "variables select the hub" in run("profile use second")
    run("device show by-profile", expect=1)
    run("device show by-profile", {})
    run("device show by-profile", {"IRONHUB_PROFILE": "first"}, expect=1)
    assert json.loads(run("profile show --json", {}))["selectedBy"] == "profile second"
    assert "SharedAccess" not in run("profile list --json") + run("profile show first")
    run("profile delete second")
    assert "no hub found" in run("device list", {}, expect=2)


def test_settings_accept_durations_in_flags_variables_files_and_commands(other, run):
    flag = f"--data-dir {other.data}"
    settings = dict(line.split("\t") for line in run(f"hub show {flag}").splitlines())
    keys = ["events.retention_hours", "c2d.default_ttl_seconds", "feedback.lock_seconds"]
    assert [settings[key] for key in keys] == ["48", "7200", "90"]
    assert run(f"hub set events.retention_hours=3d {flag}") == "events.retention_hours=72\n"
    assert "whole number of hours" in run(f"hub set events.retention_hours=90m {flag}", expect=1)


def test_completion_and_manual_cover_all_commands(run, tmp_path):
    script = (
        run("completion bash")
        + '\nCOMP_WORDS=(ironhub device dis); COMP_CWORD=2; _ironhub ironhub dis device; echo "$COMPREPLY"'
    )
    assert subprocess.run(["bash"], input=script, capture_output=True, text=True, check=True).stdout == "disable\n"
    run("man pages")
    assert "IRONHUB_DATA_DIR" in (tmp_path / "pages/ironhub-serve.1").read_text()
    assert ".SH EXAMPLES" in (tmp_path / "pages/ironhub-storage-container-create.1").read_text()
