"""Devices and a service that use Azure's SDKs for Python."""

import itertools
import os
import threading
import time

from azure.iot.device import IoTHubDeviceClient

from history import OK, REFUSED, UNKNOWN
from load import Load
from service import Service

INTERVAL = 2.0


def run_device(load, name, device):
    """Sends numbered messages, each until it is acknowledged."""
    with open(load.ca, encoding="ascii") as file:
        authority = file.read()
    client = None
    for number in itertools.count(load.first_number()):
        if load.ended.wait(INTERVAL):
            return
        request = load.history.begin("telemetry", device.id, number)
        while True:
            try:
                client = client or IoTHubDeviceClient.create_from_connection_string(
                    device.connection_string, server_verification_cert=authority, websockets="_ws_" in name
                )
                client.send_message(str(number))
                break
            except Exception:  # noqa: BLE001 - the SDK has many errors for a lost connection
                time.sleep(1)
        load.history.end(request, OK)


def run_service(load, receivers):
    """Sends cloud-to-device messages to the listening devices."""
    service = None
    for number, receiver in enumerate(itertools.cycle(receivers)):
        if load.ended.wait(0.3):
            return
        text = f"{load.run}-{number}"
        request = load.history.begin("command", receiver, text)
        try:
            service = service or Service(load)
            service.send(receiver, text)
            load.history.end(request, OK)
        except Exception as error:  # noqa: BLE001
            refused = "not-found" in str(error) or "unauthorized" in str(error)
            load.history.end(request, REFUSED if refused else UNKNOWN, str(error)[:200])
            load.ended.wait(1)
            service = None


def main():
    load = Load()
    senders = {name: device for name, device in load.devices.items() if name.startswith("python")}
    threads = [
        threading.Thread(target=run_device, args=(load, name, device), daemon=True) for name, device in senders.items()
    ]
    receivers = [device.id for name, device in load.devices.items() if name not in senders]
    threads.append(threading.Thread(target=run_service, args=(load, receivers), daemon=True))
    for thread in threads:
        thread.start()
    load.ended.wait()
    for thread in threads:
        thread.join(20)
    os._exit(0)


if __name__ == "__main__":
    main()
