"""pandas with adlfs. The checks are in frames.py, because these packages have a Python environment of their own."""

import json
import subprocess
from pathlib import Path

import pytest

import eventhub
from named_hub import TOOLS, NamedHub
from routing import health, put, route
from transfers import container
from waiting import LIMIT, until

HUB = NamedHub


def run(hub, function, name, options):
    result = subprocess.run(
        [TOOLS / "venv/bin/python", Path(__file__).with_name("frames.py"), function, name, json.dumps(options)],
        env=hub.environment,
        capture_output=True,
        text=True,
        timeout=4 * LIMIT,
        check=False,
    )
    assert result.returncode == 0, result.stderr[-6000:]
    return result.stdout


@pytest.mark.parametrize("function", ["write_and_read_tables", "manage_files"])
@pytest.mark.parametrize("credentials", ["account SAS", "account key", "container SAS"])
def test_pandas_and_adlfs_use_a_container(hub, credentials, function):
    blobs, url = container(hub)
    options = {
        "account SAS": {"connection_string": hub.storage},
        "account key": {"connection_string": hub.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"]},
        "container SAS": {
            "account_name": hub.account["AccountName"],
            "account_host": hub.hostname,
            "sas_token": url.partition("?")[2],
        },
    }[credentials]
    run(hub, function, blobs.container_name, options)


def test_pandas_reads_the_avro_files_of_a_route(hub):
    endpoint = {
        "name": "store",
        "containerName": "routed",
        "encoding": "Avro",
        "batchFrequencyInSeconds": 1,
        "fileNameFormat": "{iothub}/{partition}/{YYYY}/{MM}/{DD}/{HH}/{mm}.avro",
    }
    put(hub, {"endpoints": {"storageContainers": [endpoint]}, "routes": [route("r", "DeviceMessages", "store")]})
    for number in range(4):
        eventhub.send(hub.device(f"routed-{number}"), 5)
    until(lambda: health(hub, "store")["delivered"] == 20, lambda: f"20 stored events: {health(hub, 'store')}")
    bodies = json.loads(run(hub, "print_routed_bodies", "routed", {"connection_string": hub.storage}))
    assert sorted(bodies) == sorted(list("01234") * 4)
