"""A new user follows the README, the quick start and the READMEs of the examples, one after the other.

The tests replace only the build of the hub, and the commands that install SDKs: they use those of tests/sdk, and compare the
versions. The examples in C and .NET are not run.
"""

import json
import os
import re
import shutil
import tomllib

import pytest
from compiled_client import directory
from java_client import java_directory
from pages import PREPARE, ROOT, SDK, Terminals, block, blocks, copy_examples

QUICKSTART = "docs/start/quickstart.md"


@pytest.fixture(scope="module")
def first_hub(tmp_path_factory):
    """Follows the first section of the README in a clone that has built the tested program. Yields the folder and the hub's terminal."""
    clone = tmp_path_factory.mktemp("clone")
    (clone / "target/release").mkdir(parents=True)
    (clone / "target/release/ironhub").symlink_to(os.environ["IRONHUB_BIN"])
    (clone / "scripts").mkdir()
    shutil.copy(ROOT / "scripts/run", clone / "scripts")
    for installer in ("setup", "rocksdb"):
        (clone / "scripts" / installer).symlink_to(shutil.which("true"))
    (clone / "scripts/env.sh").write_text("unset CARGO_TARGET_DIR; cargo() { :; }")
    serve, first_steps, *_ = blocks("README.md")
    with Terminals(clone) as terminals:
        hub = terminals.start(serve)
        hub.expect("hub is ready")
        assert "DeviceId=dev1" in terminals.run(f"PATH=/nonexistent\n{first_steps}")
        copy_examples(clone)
        yield clone, hub


@pytest.fixture
def terminals(first_hub):
    with Terminals(first_hub[0]) as terminals:
        yield terminals


def install(terminals, language, path, source):
    """Replaces the installation of an example with a link."""
    link = terminals.folder / "examples" / language / path
    if not link.exists():
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(source)


def command(language, name):
    """Returns the command of an example's README, with `name` in place of `events`."""
    line = blocks(f"examples/{language}/README.md")[-1].removesuffix(" events\n")
    return f"cd examples/{language}\n{line} {name}"


def exchange_messages(terminals, language, greeting):
    """Runs the three commands of an example."""
    events = terminals.start(PREPARE + command(language, "events"))
    device = terminals.start(PREPARE + command(language, "device"))
    events.expect(f"dev1 sent: {greeting}")
    # The simulator in the README has sent JSON.
    events.expect('dev1 sent: {"', 3)
    terminals.run(PREPARE + command(language, "service"))
    assert "device received: hello device" in device.finish()


def test_log_of_the_first_start_says_what_to_do_next(first_hub):
    start, rest = first_hub[1].output.split("hub is ready")
    assert "--hostname" in start and "leadership changed" not in start
    assert re.match(r".*data/hub\.env.*data/ca\.pem", rest), rest


def test_python(terminals):
    install(terminals, "python", ".venv", SDK / "venv")
    exchange_messages(terminals, "python", "hello from Python")


def test_node(terminals):
    install(terminals, "node", "node_modules", SDK / "node/node_modules")
    exchange_messages(terminals, "node", "hello from Node")


def test_java(terminals):
    install(terminals, "java", "target/dependency", f"{java_directory()}/jars")
    _maven, keytool = blocks("examples/java/README.md")[0].splitlines()
    terminals.run(f"{PREPARE}cd examples/java\n{keytool}")
    exchange_messages(terminals, "java", "hello from Java")


def test_go(terminals):
    install(terminals, "go", "quickstart", f"{directory('go')}/quickstart")
    exchange_messages(terminals, "go", "hello from Go")


def test_rust(terminals):
    install(terminals, "rust", "target/debug/quickstart", f"{directory('rust')}/quickstart")
    exchange_messages(terminals, "rust", "hello from Rust")


def read_requirements(text):
    return [line for line in text.splitlines() if not line.startswith("#")]


def read_packages(text):
    return json.loads(text)["dependencies"].items()


def read_artifacts(text):
    return re.findall(r"<dependency>(.*?)</dependency>", re.sub(r"\s", "", text))


def read_crates(text):
    manifest = tomllib.loads(text)
    return [*manifest["dependencies"].items(), *manifest["build-dependencies"].items()]


@pytest.mark.parametrize(
    ("example", "tested", "read"),
    [
        ("python/requirements.txt", "requirements.txt", read_requirements),
        ("node/package.json", "node/package.json", read_packages),
        ("java/pom.xml", "java/pom.xml", read_artifacts),
        ("rust/Cargo.toml", "rust/Cargo.toml", read_crates),
    ],
)
def test_examples_name_the_tested_versions(example, tested, read):
    named = read((ROOT / "examples" / example).read_text())
    installed = read((ROOT / "tests/sdk" / tested).read_text())
    assert named and [one for one in named if one not in installed] == []


def test_mosquitto(terminals):
    events = terminals.start("ironhub events --from earliest --json")
    terminals.run(PREPARE + block(QUICKSTART, "mosquitto_pub"))
    events.expect("kitchen")
    (event,) = (line for line in events.output.splitlines() if "kitchen" in line)
    assert "application/json" in event and "21.5" in event


def add_machine(terminals):
    """Creates a network namespace in which the hub has the address of the quick start. Returns a prefix for its commands."""
    machine = terminals.start("echo started; sleep infinity", prefix=["unshare", "--net"])
    machine.expect("started")
    enter = ["nsenter", f"--net=/proc/{machine.process.pid}/ns/net"]
    terminals.run(
        f"ip link add hub type veth peer name device netns {machine.process.pid}\n"
        "ip address add 192.0.2.10/24 dev hub; ip link set hub up"
    )
    terminals.start("ip address add 192.0.2.20/24 dev device; ip link set device up; ip link set lo up", enter).finish()
    return enter


# This test is the last one, because it ends the hub of the README.
@pytest.mark.skipif(not os.environ.get("IRONHUB_SDK_NAMESPACE"), reason="needs network namespaces")
def test_device_on_another_machine(first_hub, terminals):
    install(terminals, "python", ".venv", SDK / "venv")
    machine = add_machine(terminals)
    first_hub[1].close()
    hub = terminals.start(block(QUICKSTART, "--hostname"))
    hub.expect("hub is ready")
    assert "--hostname" not in hub.output
    terminals.run(PREPARE + block(QUICKSTART, "for-device"))
    events = terminals.start("ironhub events --from time:$(date -u +%FT%T.%3NZ)")
    variables = block(QUICKSTART, "cat dev1.txt")
    device = terminals.start(f"cd for-device\n{variables}cd ..\n{command('python', 'device')}", machine)
    events.expect("hello from Python")
    terminals.run(PREPARE + command("python", "service"))
    assert "device received: hello device" in device.finish()
