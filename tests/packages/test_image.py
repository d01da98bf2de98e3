"""Runs the container image with Podman, with the restrictions and settings of deploy/compose/one-node.yaml."""

import json
import os
import resource
import subprocess

import pytest
import yaml

from machine import DEBIAN_ARCH, LIMIT, ROOT, run, until


@pytest.fixture
def podman(tmp_path):
    """The command for a Podman with a store of its own, which works without systemd."""
    # Podman's default limits can be higher than this machine allows.
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    (tmp_path / "containers.conf").write_text(
        f'[containers]\ndefault_ulimits = ["nofile={files}:{files}", "nproc=4096:4096"]\n'
    )
    command = [
        "env",
        f"CONTAINERS_CONF={tmp_path}/containers.conf",
        "podman",
        f"--root={tmp_path}/store",
        f"--runroot=/run/ironhub-test-{os.getpid()}",
        "--storage-driver=vfs",
        "--cgroup-manager=cgroupfs",
        "--runtime=runc",
        "--events-backend=none",
    ]
    yield command
    print(subprocess.run([*command, "logs", "hub"], capture_output=True, text=True, check=False).stderr)
    run(*command, "rm", "--all", "--force")
    run("rm", "-rf", tmp_path / "store", f"/run/ironhub-test-{os.getpid()}")


def is_healthy(podman):
    assert run(*podman, "inspect", "--format={{.State.Status}}", "hub") == "running"
    return (
        subprocess.run(
            [*podman, "healthcheck", "run", "hub"], capture_output=True, timeout=LIMIT, check=False
        ).returncode
        == 0
    )


def start(podman, image):
    service = yaml.safe_load((ROOT / "deploy/compose/one-node.yaml").read_text())["services"]["hub"]
    # Docker allows port 443 in the same way, by default.
    run(
        *podman,
        "run",
        "--detach",
        "--name=hub",
        "--network=none",
        "--sysctl=net.ipv4.ip_unprivileged_port_start=0",
        "--read-only",
        "--cap-drop=all",
        "--security-opt=no-new-privileges",
        f"--volume={service['volumes'][0]}",
        "--add-host=hub.test:127.0.0.1",
        f"--env=IRONHUB_TLS_NAMES={service['environment']['IRONHUB_TLS_NAMES']}",
        image,
    )
    until(lambda: is_healthy(podman), "the container is healthy")


def test_image_becomes_healthy_and_keeps_its_data_in_the_volume(podman, files, arch):
    [path] = files.glob(f"ironhub-*-{arch}-image.tar.gz")
    # The Podman of Debian 12 cannot read the compressed file.
    run("bash", "-o", "pipefail", "-c", 'gunzip --stdout "$0" | "$@" load', path, *podman)
    image = run(*podman, "images", "--quiet")
    [details] = json.loads(run(*podman, "image", "inspect", image))
    assert (details["Architecture"], details["User"]) == (DEBIAN_ARCH[arch], "1000:1000")

    start(podman, image)
    shell = [*podman, "exec", "hub", "bash", "-ec"]
    run(
        *shell,
        "test -s /usr/local/share/doc/ironhub/THIRD-PARTY-NOTICES.md; test -s /etc/ssl/certs/ca-certificates.crt",
    )
    run(*shell, "ironhub device create dev1; ironhub device simulate dev1 --messages 1")
    assert "Verification: OK" in run(
        *shell, "openssl s_client -connect hub.test:443 -verify_hostname hub.test -CAfile data/ca.pem"
    )
    run(*podman, "stop", "--time=60", "hub")
    assert run(*podman, "inspect", "--format={{.State.ExitCode}}", "hub") == "0"

    run(*podman, "rm", "hub")
    start(podman, image)
    assert "dev1" in run(*shell, "ironhub events --from earliest --count 1")
