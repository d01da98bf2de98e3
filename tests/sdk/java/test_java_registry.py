"""Tests RegistryClient and TwinClient of the unmodified Java service SDK, and its exceptions for the hub's errors."""

import base64
import os
import time

import pytest

import sas
from java_client import HOSTNAME, JavaHub, expect_error
from java_objects import Constant

HUB = JavaHub
THUMBPRINT = "A1" * 20


def key():
    return base64.b64encode(os.urandom(32)).decode()


@pytest.fixture(scope="module")
def registry(hub, java):
    return java.sdk.registry.RegistryClient(hub.service)


@pytest.fixture(scope="module")
def twins(hub, java):
    return java.sdk.twin.TwinClient(hub.service)


def credential(hub, java, policy="iothubowner", **options):
    """Returns an AzureSasCredential with a token of this policy."""
    parts = sas.parse(
        hub.settings[f"IRONHUB_POLICY_{policy.upper()}_CONNECTION_STRING"] if policy != "iothubowner" else hub.service
    )
    return java.azure.core.credential.AzureSasCredential(
        sas.token(HOSTNAME, parts["SharedAccessKey"], parts["SharedAccessKeyName"], **options)
    )


def test_device_with_keys_is_created_updated_and_deleted(hub, java, registry):
    one, two = key(), key()
    device = java.sdk.registry.Device("j-sas")
    device.getSymmetricKey().setPrimaryKey(one)
    device.getSymmetricKey().setSecondaryKey(two)
    created = registry.addDevice(device)
    assert (created.getDeviceId(), created.getPrimaryKey(), created.getSecondaryKey()) == ("j-sas", one, two)
    assert (created.getStatus(), created.getConnectionState()) == ("Enabled", "Disconnected")
    assert created.getETag() and created.getGenerationId()
    expect_error("Conflict", "DeviceAlreadyExists", registry.addDevice, device)

    stored = registry.getDevice("j-sas")
    assert (stored.getGenerationId(), stored.getETag()) == (created.getGenerationId(), created.getETag())
    assert stored.getCloudToDeviceMessageCount() == 0
    # The SDK creates the new keys.
    stored.setSymmetricKey(java.sdk.auth.SymmetricKey())
    stored.setStatus(Constant(java.sdk.registry.DeviceStatus, "Disabled"))
    changed = registry.updateDevice(stored)
    assert changed.getStatus() == "Disabled"
    assert changed.getPrimaryKey() not in (one, two) and changed.getETag() != created.getETag()
    # The SDK sends an ETag only when it deletes a device object.
    expect_error("PreconditionFailed", "PreconditionFailed", registry.removeDevice, created)
    registry.removeDevice(registry.getDevice("j-sas"))
    expect_error("NotFound", "DeviceNotFound", registry.getDevice, "j-sas")
    expect_error("NotFound", "DeviceNotFound", registry.removeDevice, "j-sas")
    expect_error("NotFound", "DeviceNotFound", registry.updateDevice, changed)


def test_x509_and_edge_devices(java, registry):
    kinds = java.sdk.auth.AuthenticationType
    device = java.sdk.registry.Device("j-x509", Constant(kinds, "SELF_SIGNED"))
    device.setThumbprint(THUMBPRINT, "B2" * 20)
    created = registry.addDevice(device)
    assert (created.getPrimaryThumbprint(), created.getSecondaryThumbprint()) == (THUMBPRINT, "B2" * 20)
    assert created.getAuthenticationType() == "SELF_SIGNED"
    created.setThumbprint("C3" * 20, THUMBPRINT)
    assert registry.updateDevice(created).getPrimaryThumbprint() == "C3" * 20

    created = registry.addDevice(java.sdk.registry.Device("j-ca", Constant(kinds, "CERTIFICATE_AUTHORITY")))
    assert created.getAuthenticationType() == "CERTIFICATE_AUTHORITY"
    created.setStatus(Constant(java.sdk.registry.DeviceStatus, "Disabled"))
    assert registry.updateDevice(created).getStatus() == "Disabled"

    device = java.sdk.registry.Device("j-edge")
    capabilities = java.sdk.twin.DeviceCapabilities()
    capabilities.setIotEdge(True)
    device.setCapabilities(capabilities)
    edge = registry.addDevice(device)
    assert edge.getCapabilities().isIotEdge() and edge.getScope().startswith("ms-azure-iot-edge://j-edge-")
    leaf = java.sdk.registry.Device("j-leaf")
    leaf.setScope(edge.getScope())
    added = registry.addDevice(leaf)
    assert (added.getScope(), added.getParentScopes()) == (edge.getScope(), [edge.getScope()])

    statistics = registry.getStatistics()
    # The SDK reads the number of enabled devices from a wrong field name, so it shows none.
    assert statistics.getTotalDeviceCount() >= 4 and statistics.getDisabledDeviceCount() >= 1
    for name in ("j-x509", "j-ca", "j-edge", "j-leaf"):
        registry.removeDevice(name)
    assert registry.getStatistics().getTotalDeviceCount() == statistics.getTotalDeviceCount() - 4


def test_module_is_created_updated_and_deleted(hub, java, registry):
    hub.registry.create("j-owner")
    module = java.sdk.registry.Module("j-owner", "one")
    created = registry.addModule(module)
    assert (created.getDeviceId(), created.getId(), created.getConnectionState()) == ("j-owner", "one", "Disconnected")
    assert created.getPrimaryKey() != created.getSecondaryKey()
    expect_error("Conflict", "ModuleAlreadyExistsOnDevice", registry.addModule, module)
    expect_error("NotFound", "DeviceNotFound", registry.addModule, java.sdk.registry.Module("j-nobody", "one"))

    before = created.getPrimaryKey()
    created.setSymmetricKey(java.sdk.auth.SymmetricKey())
    changed = registry.updateModule(created)
    assert changed.getPrimaryKey() == created.getPrimaryKey() != before and changed.getETag() != created.getETag()
    x509 = java.sdk.registry.Module("j-owner", "x509", Constant(java.sdk.auth.AuthenticationType, "SELF_SIGNED"))
    x509.setThumbprint(THUMBPRINT, THUMBPRINT)
    assert registry.addModule(x509).getPrimaryThumbprint() == THUMBPRINT
    authority = Constant(java.sdk.auth.AuthenticationType, "CERTIFICATE_AUTHORITY")
    registry.addModule(java.sdk.registry.Module("j-owner", "ca", authority))
    assert registry.getModule("j-owner", "ca").getAuthenticationType() == "CERTIFICATE_AUTHORITY"
    assert sorted(one.getId() for one in registry.getModulesOnDevice("j-owner")) == ["ca", "one", "x509"]

    expect_error("PreconditionFailed", "PreconditionFailed", registry.removeModule, created)
    registry.removeModule(registry.getModule("j-owner", "one"))
    registry.removeModule("j-owner", "ca")
    expect_error("NotFound", "ModuleNotFound", registry.getModule, "j-owner", "one")
    assert [one.getId() for one in registry.getModulesOnDevice("j-owner")] == ["x509"]
    expect_error("NotFound", "DeviceNotFound", registry.getModulesOnDevice, "j-nobody")


def test_twin_is_patched_and_replaced(hub, java, twins):
    hub.registry.create("j-twin")
    start = twins.get("j-twin")
    assert (start.getDeviceId(), start.getStatus(), start.getConnectionState()) == ("j-twin", "ENABLED", "DISCONNECTED")
    patch = java.sdk.twin.Twin("j-twin")
    patch.getTags().put("place", {"floor": 3, "room": "b"})
    patch.getDesiredProperties().put("rate", 10)
    patch.getDesiredProperties().put("on", True)
    created = twins.patch(patch, start.getETag())
    assert created.getETag() != start.getETag() and created.getDesiredProperties().getVersion() == 2
    assert created.getDesiredProperties().toJsonObject()["rate"] == 10
    expect_error("PreconditionFailed", "PreconditionFailed", twins.patch, patch, start.getETag())

    removal = java.sdk.twin.Twin("j-twin")
    removal.getTags().put("place", {"room": None, "door": "left"})
    removal.getDesiredProperties().put("rate", None)
    changed = twins.patch(removal)
    assert changed.getTags().toJsonObject() == {"place": {"floor": 3, "door": "left"}}
    assert "rate" not in changed.getDesiredProperties().toJsonObject()
    assert changed.getDesiredProperties().getTwinMetadata("on").getLastUpdatedVersion() == 2

    replacement = java.sdk.twin.Twin("j-twin")
    replacement.getDesiredProperties().put("only", "this")
    expect_error("PreconditionFailed", "PreconditionFailed", twins.replace, replacement, created.getETag())
    twins.replace(replacement, changed.getETag())
    twin = twins.get("j-twin")
    assert twin.getDesiredProperties().toJsonObject()["only"] == "this"
    assert "on" not in twin.getDesiredProperties().toJsonObject() and twin.getTags().toJsonObject() == {}
    assert twins.replace(patch).getDesiredProperties().toJsonObject()["rate"] == 10

    hub.registry.create_module("j-twin", "m")
    module = java.sdk.twin.Twin("j-twin", "m")
    module.getDesiredProperties().put("of", "module")
    assert twins.patch(module).getModuleId() == "m"
    assert twins.get("j-twin", "m").getDesiredProperties().toJsonObject()["of"] == "module"
    assert twins.replace(module).getDesiredProperties().getVersion() == 3
    expect_error("NotFound", "DeviceNotFound", twins.get, "j-nobody")
    expect_error("NotFound", "ModuleNotFound", twins.get, "j-twin", "none")
    missing = java.sdk.twin.Twin("j-nobody")
    missing.getTags().put("a", 1)
    expect_error("NotFound", "DeviceNotFound", twins.patch, missing)


def test_errors_become_the_sdks_exceptions(hub, java, registry, twins):
    registries = java.sdk.registry.RegistryClient
    client = registries(HOSTNAME, credential(hub, java))
    assert client.addDevice(java.sdk.registry.Device("j-credential")).getDeviceId() == "j-credential"
    assert java.sdk.twin.TwinClient(HOSTNAME, credential(hub, java, "service")).get("j-credential")

    expired = registries(HOSTNAME, credential(hub, java, expiry=int(time.time()) - 3600))
    expect_error("Unauthorized", "IotHubUnauthorized", expired.getDevice, "j-credential")
    wrong = registries(hub.service.rpartition("SharedAccessKey=")[0] + f"SharedAccessKey={key()}")
    expect_error("Unauthorized", "IotHubUnauthorized", wrong.getDevice, "j-credential")
    reader = registries(HOSTNAME, credential(hub, java, "registryRead"))
    assert reader.getDevice("j-credential").getDeviceId() == "j-credential"
    expect_error("Unauthorized", "IotHubUnauthorizedAccess", reader.removeDevice, "j-credential")
    expect_error(
        "Unauthorized",
        "IotHubUnauthorizedAccess",
        java.sdk.twin.TwinClient(HOSTNAME, credential(hub, java, "registryReadWrite")).get,
        "j-credential",
    )

    bad = java.sdk.registry.Device("j" * 129)
    expect_error("BadFormat", "ArgumentInvalid", registry.addDevice, bad)
    patch = java.sdk.twin.Twin("j-credential")
    patch.getTags().put("big", "x" * 10_000)
    expect_error("BadFormat", "ArgumentInvalid", twins.patch, patch)
