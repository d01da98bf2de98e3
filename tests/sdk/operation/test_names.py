"""A hub with several names."""

import pytest
from azure.iot.device import IoTHubDeviceClient


@pytest.mark.one_node("the names do not depend on the number of nodes")
def test_clients_can_use_further_names(new_hub):
    """In Kubernetes, applications connect to the service, and devices to the public name."""
    hub = new_hub("--hub-partitions", "1", "--tls-names", "hub.default.svc,127.0.0.2").start()
    # From here on, registry and device use this name.
    hub.hostname = "127.0.0.2"
    device = hub.device("named")
    with open(hub.ca, encoding="ascii") as file:
        client = IoTHubDeviceClient.create_from_connection_string(
            device.connection_string, server_verification_cert=file.read()
        )
    client.connect()
    client.send_message("hello")
    client.shutdown()
