"""A device, a service and a reader of events. Usage: quickstart.py device|service|events

Each command imports its own SDK, so that a device needs only azure-iot-device.
"""

import asyncio
import os
import sys
import threading
from pathlib import Path

CA = os.environ["HUB_CA"]


def device():
    """Sends a message, then waits for one."""
    from azure.iot.device import IoTHubDeviceClient, Message

    client = IoTHubDeviceClient.create_from_connection_string(
        os.environ["DEVICE_CONNECTION_STRING"], server_verification_cert=Path(CA).read_text()
    )
    received = threading.Event()

    def on_message(message):
        print("device received:", message.data.decode())
        received.set()

    client.on_message_received = on_message
    client.connect()
    client.send_message(Message("hello from Python"))
    received.wait()
    client.shutdown()


def service():
    """Sends a message to the device."""
    from azure.iot.hub import IoTHubRegistryManager

    # This SDK has no option for a certificate authority. It uses the first variable for HTTPS, and the second for AMQP.
    os.environ["REQUESTS_CA_BUNDLE"] = CA
    os.environ["SSL_CERT_FILE"] = CA
    registry = IoTHubRegistryManager.from_connection_string(os.environ["IRONHUB_SERVICE_CONNECTION_STRING"])
    print("dev1 is", registry.get_device("dev1").connection_state)
    registry.send_c2d_message("dev1", "hello device")


def events():
    """Prints the messages of all devices, from the oldest on."""
    # The synchronous client waits for each idle partition in turn, and falls behind at 50 messages per second.
    from azure.eventhub.aio import EventHubConsumerClient

    client = EventHubConsumerClient.from_connection_string(
        os.environ["IRONHUB_EVENTHUB_CONNECTION_STRING"], consumer_group="$Default", connection_verify=CA
    )

    async def on_event(partition, event):
        sender = event.system_properties[b"iothub-connection-device-id"].decode()
        body = b"".join(event.body).decode(errors="replace")  # A device can send any bytes.
        print(f"{sender} sent: {body}", flush=True)

    asyncio.run(client.receive(on_event, starting_position="-1"))


{"device": device, "service": service, "events": events}[sys.argv[1]]()
