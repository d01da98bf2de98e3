"""The Python programs of the README work as they are written. test_quickstart.py runs its commands."""

import re
import shlex

import pytest
from pages import PREPARE, ROOT, SDK, Terminals, blocks


def python(program):
    return shlex.join([f"{SDK}/venv/bin/python", "-c", program])


@pytest.fixture
def hub(new_hub, tmp_path):
    """A hub with the partitions of a cluster. Readers that wait for each idle partition are slowest there."""
    return new_hub("--hub-partitions", "32", data=tmp_path / "data").start()


def test_python_readers_are_not_slowed_down_by_idle_partitions(hub, tmp_path):
    send, read = blocks("README.md", "python")
    send = re.sub(r'"HostName=[^"]*"', repr(hub.device("dev1").connection_string), send)
    read = re.sub(r'"Endpoint=[^"]*"', repr(hub.events), read)
    with Terminals(tmp_path) as terminals:
        readers = [
            terminals.start(python(read)),
            terminals.start(f"{PREPARE}{SDK}/venv/bin/python {ROOT}/examples/python/quickstart.py events"),
        ]
        terminals.run(python(send))
        # `receive` of the synchronous client would need ten minutes for them.
        terminals.run("ironhub device simulate dev1 --messages 100 --interval 1ms --body simulated")
        for reader in readers:
            reader.expect("dev1 sent: hello")
            reader.expect("dev1 sent: simulated", 100)
