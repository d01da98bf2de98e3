"""Uses an old release of a Python SDK. Usage: scenario.py mqtt|service|events CONNECTION_STRING DEVICE_ID CA_FILE."""

import os
import sys
import threading

part, connection_string, device_id, ca = sys.argv[1:]


def use_device():
    from azure.iot.device import IoTHubDeviceClient

    client = IoTHubDeviceClient.create_from_connection_string(connection_string)
    client.connect()
    client.send_message("mqtt")
    client.patch_twin_reported_properties({"mqtt": client.get_twin()["desired"]["wanted"]})


def use_service():
    from azure.iot.hub import IoTHubRegistryManager

    registry = IoTHubRegistryManager(connection_string)
    device = registry.get_device(device_id)
    keys = device.authentication.symmetric_key
    registry.update_device_with_sas(device_id, device.etag, keys.primary_key, keys.secondary_key, "disabled")


def use_events():
    import certifi

    # The releases before 5.3 have no option for the certificate authority.
    certifi.where = lambda: ca
    from azure.eventhub import EventHubConsumerClient

    found = threading.Event()

    def on_event(_, event):
        if event.system_properties[b"iothub-connection-device-id"] == device_id.encode():
            found.set()

    client = EventHubConsumerClient.from_connection_string(connection_string, "$Default")
    assert client.get_partition_ids()
    threading.Thread(target=client.receive, args=[on_event], kwargs={"starting_position": "-1"}, daemon=True).start()
    found.wait()


{"mqtt": use_device, "service": use_service, "events": use_events}[part]()
# Some releases leave threads behind.
os._exit(0)
