"""A device that installs the firmware in its desired properties (docs/guides/firmware.md). Usage: device.py FOLDER

Desired:  {"firmware": {"version": "2.0", "url": "https://...", "sha256": "..."}}
Reported: {"firmware": {"version": "1.0", "failed": "2.0", "error": "..."}}; the last two only after a failure
"""

import gzip
import hashlib
import os
import ssl
import sys
import threading
import urllib.request
from pathlib import Path

from azure.iot.device import IoTHubDeviceClient
from azure.iot.device.exceptions import ClientError, OperationCancelled, OperationTimeout, ServiceError

CA = os.environ["HUB_CA"]
FOLDER = Path(sys.argv[1])
SIZE_MAX = 100 * 1024 * 1024


def installed_version():
    file = FOLDER / "version"
    return file.read_text() if file.exists() else "1.0"


def download(firmware):
    with urllib.request.urlopen(firmware["url"], timeout=60, context=ssl.create_default_context(cafile=CA)) as response:
        image = response.read(SIZE_MAX)
    if hashlib.sha256(image).hexdigest() != firmware["sha256"]:
        raise ValueError("the checksum of the download is wrong")
    return image


def install(image, version):
    """Replace this with the updater of your device. It must keep the old firmware if it fails."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    (FOLDER / "new").write_bytes(gzip.decompress(image))
    (FOLDER / "new").replace(FOLDER / "firmware")
    (FOLDER / "version").write_text(version)


def update(firmware):
    """Installs the firmware unless the device has it. Returns the state to report."""
    # None removes an earlier failure from the twin.
    failure = {"failed": None, "error": None}
    if firmware and firmware["version"] != installed_version():
        try:
            install(download(firmware), firmware["version"])
        except Exception as error:  # The operator must learn of every kind of failure.
            failure = {"failed": firmware["version"], "error": str(error)[:200]}
    return {"version": installed_version(), **failure}


def main():
    client = IoTHubDeviceClient.create_from_connection_string(
        os.environ["DEVICE_CONNECTION_STRING"], server_verification_cert=Path(CA).read_text()
    )
    # A patch contains only the changed values, and an offline device gets none. Both events therefore lead to the whole twin.
    changed = threading.Event()
    client.on_twin_desired_properties_patch_received = lambda patch: changed.set()
    client.on_connection_state_change = changed.set
    client.connect()
    changed.set()
    while changed.wait():
        changed.clear()
        if not client.connected:
            continue
        try:
            state = update(client.get_twin()["desired"].get("firmware"))
            client.patch_twin_reported_properties({"firmware": state})
            print(FOLDER.name, state, flush=True)
        except (ClientError, OperationCancelled, OperationTimeout, ServiceError) as error:
            print("will try again in 10 seconds:", error, flush=True)
            threading.Timer(10, changed.set).start()


main()
