"""Selects the architectures and Debian releases for the files of a release."""

from pathlib import Path

import pytest

from machine import DEBIAN_ARCH, HOST, ROOT, Machine, run

SUITES = ["bookworm", "trixie"]


def pytest_addoption(parser):
    parser.addoption("--files", type=lambda path: Path(path).resolve(), help="directory with the files of the release")
    parser.addoption(
        "--previous", type=lambda path: Path(path).resolve(), help="directory with the packages of an earlier release"
    )
    parser.addoption("--quick", action="store_true", help="test only the life of the Debian package, on one Debian")


def pytest_generate_tests(metafunc):
    files = metafunc.config.getoption("files")
    arches = [arch for arch, name in DEBIAN_ARCH.items() if any(files.glob(f"*_{name}.deb"))]
    assert arches, f"{files} contains no Debian package"
    if "suite" in metafunc.fixturenames:
        if metafunc.config.getoption("quick"):
            systems = [(HOST, Path(run(ROOT / "deploy/release/debian-root", "machine")).name.split("-")[1])]
        else:
            # Emulation is slow, so it runs only on the oldest release.
            systems = [(arch, suite) for arch in arches for suite in (SUITES if arch == HOST else SUITES[:1])]
        metafunc.parametrize(("arch", "suite"), systems)
    elif "arch" in metafunc.fixturenames:
        metafunc.parametrize("arch", arches)


def pytest_collection_modifyitems(config, items):
    if config.getoption("quick"):
        items[:] = [item for item in items if item.originalname == "test_life_of_the_package"]


@pytest.fixture
def files(request):
    return request.config.getoption("files")


@pytest.fixture
def previous(request):
    return request.config.getoption("previous")


@pytest.fixture
def machine(arch, suite, files, previous, tmp_path):
    """A running Debian that has the release in /release, and the previous one in /previous."""
    machine = Machine(suite, tmp_path / "machine", {"/release": files} | ({"/previous": previous} if previous else {}))
    try:
        machine.boot()
        machine.allow_programs_of(arch)
        yield machine
        # pytest shows this only for a test that has failed.
        print(machine.run("journalctl --no-pager --lines 60 --unit 'ironhub*' || true"))
    finally:
        machine.delete()
