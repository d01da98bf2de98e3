"""Fixtures: hubs on the standard ports of the SDKs, one at a time, and the clients that connect to them."""

import asyncio
import inspect
import itertools
import os
import shutil

import pytest

from agent import Agent
from event_collector import EventCollector
from hub import Hub
from java_client import Java
from service import Service, forget_ca
from webhook import Webhook

pytest_plugins = ["matrix", "shared_run"]
# These tests have commands of their own, because they take long or need further clients.
collect_ignore = [
    "documents/kafka",
    "provisioning/separate",
    "releases",
    "routing/separate",
    "storage/clients",
    "topics/applications",
]

names = itertools.count(1)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Runs each asynchronous test on its own event loop."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in pyfuncitem._fixtureinfo.argnames}
    asyncio.run(pyfuncitem.obj(**arguments))
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Lists the failed tests that tests/sdk/run may repeat."""
    report = yield
    path = os.environ.get("IRONHUB_SDK_FAILED")
    if path and report.failed and report.when == "call" and item.get_closest_marker("client_fault"):
        with open(path, "a", encoding="utf-8") as failed:
            failed.write(f"{report.nodeid}\n")
    return report


def pytest_report_header():
    network = "its own network namespace" if os.environ.get("IRONHUB_SDK_NAMESPACE") else "the machine's network"
    return f"hub: {os.environ.get('IRONHUB_BIN')}, {os.environ.get('IRONHUB_SDK_NODES', '1')} node(s), in {network}"


def pytest_configure(config):
    config.addinivalue_line("markers", "one_node(reason): the test does not run against three nodes")
    config.addinivalue_line(
        "markers", "client_fault(reason): this fault of the client can fail the test, so it is repeated once"
    )


def pytest_collection_modifyitems(items):
    for item in items:
        if any(not mark.args for mark in item.iter_markers("client_fault")):
            raise pytest.UsageError(f"{item.nodeid}: client_fault must name the fault of the client")
    if os.environ.get("IRONHUB_SDK_NODES", "1") != "1":
        for item in items:
            for mark in item.iter_markers("one_node"):
                item.add_marker(pytest.mark.skip(reason=f"one node: {mark.args[0]}"))


@pytest.fixture(scope="module", autouse=True)
def free_disk_space(request, tmp_path_factory):
    """Deletes the data of a file's hubs after its tests have passed. Each hub uses 70 MB, and there are hundreds."""
    failed = request.session.testsfailed
    yield
    forget_ca()
    if request.session.testsfailed == failed:
        for directory in tmp_path_factory.getbasetemp().iterdir():
            shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture(scope="module")
def hub(request, tmp_path_factory):
    """A hub that all tests of a file share, each with its own device ids. A file can set HUB to another class, and
    HUB_PARTITIONS."""
    root = tmp_path_factory.mktemp("hub")
    partitions = getattr(request.module, "HUB_PARTITIONS", 4)
    running = getattr(request.module, "HUB", Hub)(root / "data", root / "hub.log", "--hub-partitions", str(partitions))
    try:
        running.start()
        yield running
        exited = not running.alive()
    finally:
        running.stop()
    assert not exited, f"the hub or one of its nodes did not run at the end:\n{running.tail()}"


@pytest.fixture(scope="module")
def one_process(hub):
    """Connects all clients of the shared hub to the process that the tests measure."""
    hub.use_one_node()


@pytest.fixture
def new_hub(tmp_path):
    """Creates hubs with their own data directories, without starting them, and stops them after the test."""
    hubs = []

    def create(*flags, data=None, env=None):
        number = next(names)
        hubs.append(Hub(data or tmp_path / f"data{number}", tmp_path / f"hub{number}.log", *flags, env=env))
        return hubs[-1]

    yield create
    for hub in hubs:
        hub.stop()


@pytest.fixture
def device(hub):
    """A new device of the shared hub."""
    return hub.device(f"dev-{next(names)}")


@pytest.fixture(scope="module")
def agent(hub):
    """The Node process that all tests of a file share."""
    running = Agent(hub)
    yield running
    running.close()
    assert not running.unhandled, "\n".join(running.unhandled)


@pytest.fixture(scope="module")
def java(hub, tmp_path_factory):
    """The JVM that all tests of a file share."""
    running = Java(hub, tmp_path_factory.mktemp("java"))
    yield running
    running.close()


@pytest.fixture(scope="module")
def service(hub):
    """The Python service SDK over AMQP."""
    service = Service(hub)
    yield service
    service.close()


@pytest.fixture(scope="module")
def events(hub):
    """All events that devices send while the tests of a file run. Not for files that restart their hub."""
    collector = EventCollector(hub)
    yield collector
    collector.close()


@pytest.fixture
def start(agent):
    """Connects device clients, and closes those that the test has not closed."""
    programs = []

    def connect(kind, identity, **options):
        programs.append(kind.open(identity, agent, **options))
        return programs[-1]

    yield connect
    for program in programs:
        try:
            program.close()
        except Exception:  # noqa: BLE001 - the test or the hub may have closed it
            pass


@pytest.fixture
def webhook():
    """Starts webhook servers, and closes them after the test."""
    servers = []

    def create(*arguments):
        servers.append(Webhook(*arguments))
        return servers[-1]

    yield create
    for server in servers:
        server.close()
