"""Calls of a service through the unmodified Python service SDK."""

import os
import uuid

import certifi
from azure.iot.hub import IoTHubRegistryManager
from azure.iot.hub.models import CloudToDeviceMethod, Twin, TwinProperties
from uamqp import TransportType

TRANSPORTS = {"AMQP": TransportType.Amqp, "AMQP-WS": TransportType.AmqpOverWebsocket}


PUBLIC_CAS = certifi.where


def trust(ca):
    """Makes the SDK trust this CA. `requests` reads the variable, and `uamqp` only uses the file of `certifi`."""
    os.environ["REQUESTS_CA_BUNDLE"] = ca
    certifi.where = lambda: ca


def forget_ca():
    """Ends the effect of `trust`. The file of the CA is about to be deleted."""
    os.environ.pop("REQUESTS_CA_BUNDLE", None)
    certifi.where = PUBLIC_CAS


class Service:
    """`manager` is the client of the SDK."""

    def __init__(self, hub, transport="AMQP"):
        self.hub = hub
        trust(hub.ca)
        self.manager = IoTHubRegistryManager.from_connection_string(hub.service, transport_type=TRANSPORTS[transport])

    def send(self, device_id, body, **properties):
        """Sends a C2D message. `properties` are system properties such as `ack` and `messageId`, and application
        properties. Returns the message id."""
        properties.setdefault("messageId", str(uuid.uuid4()))
        if "ack" in properties:
            properties["iothub-ack"] = properties.pop("ack")
        self.manager.send_c2d_message(device_id, body, properties)
        return properties["messageId"]

    def invoke(self, identity, name, payload=None, response=30, connect=30):
        """Calls a direct method of a device or module; returns (status, payload)."""
        call = CloudToDeviceMethod(
            method_name=name, payload=payload, response_timeout_in_seconds=response, connect_timeout_in_seconds=connect
        )
        if identity.module:
            answer = self.manager.invoke_device_module_method(identity.id, identity.module, call)
        else:
            answer = self.manager.invoke_device_method(identity.id, call)
        return answer.status, answer.payload

    def twin(self, identity):
        """Returns the twin in the form of the SDK."""
        if identity.module:
            return self.manager.get_module_twin(identity.id, identity.module)
        return self.manager.get_twin(identity.id)

    def patch_desired(self, identity, patch, etag=None):
        """Patches desired properties; returns the twin."""
        twin = Twin(properties=TwinProperties(desired=patch))
        if identity.module:
            return self.manager.update_module_twin(identity.id, identity.module, twin, etag)
        return self.manager.update_twin(identity.id, twin, etag)

    def replace_desired(self, identity, document):
        """Replaces all desired properties; returns the twin."""
        twin = Twin(properties=TwinProperties(desired=document))
        if identity.module:
            return self.manager.replace_module_twin(identity.id, identity.module, twin)
        return self.manager.replace_twin(identity.id, twin)

    def purge(self, device_id):
        """Purges a device's C2D queue; returns the number of messages."""
        purged = self.manager.protocol.cloud_to_device_messages.purge_cloud_to_device_message_queue(device_id)
        return purged.total_messages_purged

    def close(self):
        if self.manager.amqp_svc_client:
            self.manager.amqp_svc_client.disconnect_sync()
            self.manager.amqp_svc_client = None
