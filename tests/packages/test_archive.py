"""Tests the archive, and the files of the release page that describe it."""

import contextlib
import json
import os
import re
import signal
import subprocess
import tarfile

import yaml

from machine import DEBIAN_ARCH, ENVIRONMENT, HOST, LIMIT, ROOT, run, until


def test_archive_and_the_first_steps_of_the_readme_work_without_a_compiler(machine, arch):
    first_terminal = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/start/install.md").read_text(), re.DOTALL)[0]
    # The archive has the program at its top.
    second_terminal = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1].replace(
        "/target/release", ""
    )
    assert not machine.succeeds("command -v cc cargo")
    if arch != HOST:
        machine.install(f"libstdc++6:{DEBIAN_ARCH[arch]}")
    machine.run(f"cp /release/ironhub-*-{arch}-linux.tar.gz /root")

    script = f"cd /root; uname() {{ echo {arch}; }}\n{first_terminal}"
    hub = subprocess.Popen(machine.command(script), env=ENVIRONMENT, stdin=subprocess.DEVNULL, start_new_session=True)
    folder = "cd /root/ironhub-*-linux"
    try:
        until(lambda: hub.poll() is not None or machine.succeeds(f"{folder}; ./ironhub health"), "the hub is ready")
        assert machine.run(f"{folder}\n{second_terminal}").count("dev1") > 3
        machine.run(f"{folder}; ./ironhub-loadtest --version")
    finally:
        # The shutdown of the machine pauses all its processes. nsenter would pause with its child, and block the shutdown.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(hub.pid, signal.SIGKILL)
        hub.wait(LIMIT)


def test_archive_and_package_contain_manuals_and_notices(files, arch):
    [path] = files.glob(f"ironhub-*-{arch}-linux.tar.gz")
    folder = path.name.removesuffix(".tar.gz")
    with tarfile.open(path) as archive:
        names = archive.getnames()
        notices = archive.extractfile(f"{folder}/THIRD-PARTY-NOTICES.md").read().decode()
    assert {name.split("/")[0] for name in names} == {folder}
    for name in (
        "LICENSE",
        "man/ironhub.1.gz",
        "man/ironhub-serve.1.gz",
        "completions/_ironhub",
        "systemd/ironhub.service",
    ):
        assert f"{folder}/{name}" in names
    for text in ("RocksDB", "The LevelDB Authors", "Yann Collet", "Daan Leijen", "Brian Smith", "Tokio Contributors"):
        assert text in notices
    [package] = files.glob(f"*_{DEBIAN_ARCH[arch]}.deb")
    assert "usr/share/doc/ironhub/THIRD-PARTY-NOTICES.md" in run("dpkg-deb", "--contents", package)


def test_sbom_lists_crates_and_their_native_libraries(files, arch):
    [path] = files.glob(f"ironhub-[0-9]*-{arch}.cdx.json")
    bom = json.loads(path.read_text())
    crates = {crate["name"]: crate for crate in bom["components"]}
    assert bom["bomFormat"] == "CycloneDX"
    assert crates["rustls"]["purl"].startswith("pkg:cargo/rustls@")
    assert "RocksDB" in [library["name"] for library in crates["librocksdb-sys"]["components"]]
    assert "proptest" not in crates


def test_checksums_cover_all_files(files):
    checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=files)
    assert {line.removesuffix(": OK") for line in checked.splitlines()} == {path.name for path in files.iterdir()} - {
        "SHA256SUMS"
    }


def test_chart_uses_the_image_of_the_release(files, arch):
    [chart] = files.glob("ironhub-*.tgz")
    [image] = files.glob(f"ironhub-*-{arch}-image.tar.gz")
    [name] = json.loads(run("tar", "-xzOf", image, "manifest.json"))[0]["RepoTags"]
    nodes = yaml.safe_load(run("helm", "template", "hub", chart, "--show-only", "templates/statefulset.yaml"))
    assert nodes["spec"]["template"]["spec"]["containers"][0]["image"] == name
