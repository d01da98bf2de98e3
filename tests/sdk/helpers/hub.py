"""A hub for tests, and the credentials of its clients."""

import os
from pathlib import Path

import sas
from hub_process import HubProcess, admin
from registry import Registry
from three_nodes import ThreeNodes
from waiting import until

__all__ = ["Device", "Hub", "HubFiles", "Module", "OneNodeHub", "ThreeNodeHub", "admin"]


class HubFiles:
    """Reads the files that a hub writes for its clients to `data`."""

    data: Path
    hostname = "localhost"

    @property
    def ca(self):
        return str(self.data / "ca.pem")

    @property
    def settings(self):
        """The variables of hub.env."""
        lines = (self.data / "hub.env").read_text().splitlines()
        return dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))

    @property
    def service(self):
        return self.settings["IRONHUB_SERVICE_CONNECTION_STRING"]

    @property
    def events(self):
        return self.settings["IRONHUB_EVENTHUB_CONNECTION_STRING"]

    @property
    def storage(self):
        return self.settings["IRONHUB_STORAGE_CONNECTION_STRING"]

    @property
    def registry(self):
        parts = sas.parse(self.service)
        return Registry(self.ca, parts["SharedAccessKeyName"], parts["SharedAccessKey"], self.hostname)

    def device(self, device_id, **fields):
        """Registers a device and returns it."""
        return Device(self, self.registry.create(device_id, **fields))


class OneNodeHub(HubFiles, HubProcess):
    pass


class ThreeNodeHub(HubFiles, ThreeNodes):
    pass


class FiveNodeHub(ThreeNodeHub):
    shape = "5"


class EmptyNodeHub(ThreeNodeHub):
    """Its fourth node holds no device partition, because moves are paused."""

    shape = "3+1"


class SelectedNodesHub(ThreeNodeHub):
    """As many nodes as `tests/sdk/run --nodes` asks for."""

    shape = os.environ.get("IRONHUB_SDK_NODES", "3")


class Hub(SelectedNodesHub if os.environ.get("IRONHUB_SDK_NODES", "1") != "1" else OneNodeHub):
    """A hub of one node or, with `tests/sdk/run --nodes 3`, of three nodes behind a load balancer."""


class Device:
    """A registered device with the credentials of its clients."""

    module = None

    def __init__(self, hub, record):
        self.hub = hub
        self.record = record
        self.id = record["deviceId"]
        keys = record["authentication"]["symmetricKey"]
        self.primary = keys["primaryKey"]
        self.secondary = keys["secondaryKey"]

    def add_module(self, module_id):
        """Registers a module of this device and returns it."""
        return Module(self.hub, self.hub.registry.create_module(self.id, module_id))

    def logged_causes(self):
        """Returns the causes in the device log, with their protocols."""
        entries = self.hub.registry.request("GET", f"/devices/{self.id}/log").json["entries"]
        return {(entry["cause"], entry["protocol"]) for entry in entries}

    def until_logged(self, cause, protocol):
        """Waits for an entry of the device log. The hub writes some only after its response."""
        until(
            lambda: (cause, protocol) in self.logged_causes(),
            lambda: f"{cause} over {protocol} in {self.logged_causes()}",
        )

    @property
    def connection_string(self):
        return f"HostName={self.hub.hostname};DeviceId={self.id};SharedAccessKey={self.primary}"

    @property
    def user(self):
        return f"{self.hub.hostname}/{self.id}/?api-version=2021-04-12"

    @property
    def topic(self):
        return f"devices/{self.id}/messages/events/"

    def token(self, key=None, **options):
        return sas.token(f"{self.hub.hostname}/devices/{self.id}", key or self.primary, **options)


class Module(Device):
    """A registered module. `id` is the id of its device, as in the protocols."""

    def __init__(self, hub, record):
        super().__init__(hub, record)
        self.module = record["moduleId"]

    @property
    def connection_string(self):
        return f"HostName={self.hub.hostname};DeviceId={self.id};ModuleId={self.module};SharedAccessKey={self.primary}"

    @property
    def user(self):
        return f"{self.hub.hostname}/{self.id}/{self.module}/?api-version=2021-04-12"

    @property
    def topic(self):
        return f"devices/{self.id}/modules/{self.module}/messages/events/"

    def token(self, key=None, **options):
        return sas.token(f"{self.hub.hostname}/devices/{self.id}/modules/{self.module}", key or self.primary, **options)
