"""Provisioning with the SDKs for C and .NET, the identity service of IoT Edge, and `az iot dps`. tests/sdk/provisioning/clients runs these tests."""

import contextlib
import json
import os
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from certificates import Certificate
from enrollments import KINDS, SCOPE, Applicant, Requester, derive_key, enroll, ironhub, new_id, new_key
from identity_service import IdentityService
from java_client import JavaHub
from waiting import LIMIT

# The C SDK needs a host name with a dot.
HUB = JavaHub
TRANSPORTS = ["mqtt", "mqtt-ws", "amqp", "amqp-ws", "https"]


def read_variable(name):
    return os.environ.get(name) or pytest.skip(f"{name} is not set")


def run(*command, **options):
    return subprocess.run(
        list(map(str, command)), capture_output=True, text=True, timeout=LIMIT, check=False, **options
    )


def compile_device(name, variable, folder):
    result = run(
        "cc", Path(__file__).with_name(f"{name}.c"), "-o", folder / name, *shlex.split(read_variable(variable))
    )
    assert result.returncode == 0, result.stderr
    return folder / name


@pytest.fixture(scope="module")
def register_with_c(tmp_path_factory):
    program = compile_device("register", "IRONHUB_C_SDK", tmp_path_factory.mktemp("c"))

    def register(device, transport):
        credentials = [device.key] if device.key else [device.certificate.chain, device.certificate.key_pem]
        return run(
            program, transport, device.hub.hostname, SCOPE, Path(device.hub.ca).read_text(), device.id, *credentials
        )

    return register


@pytest.fixture(scope="module")
def register_with_embedded_c(tmp_path_factory):
    program = compile_device("register_embedded", "IRONHUB_EMBEDDED_C_SDK", tmp_path_factory.mktemp("embedded"))

    def register(device, scheme):
        credentials = [device.key] if device.key else device.certificate.files
        return run(program, scheme, device.hub.hostname, SCOPE, device.hub.ca, device.id, *credentials)

    return register


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("kind", KINDS)
def test_c(register_with_c, hub, events, tmp_path, kind, transport):
    device = enroll(hub, kind, tmp_path)
    result = register_with_c(device, transport)
    assert result.returncode == 0, (result.stdout, result.stderr, device.log())
    events.wait_for(device.id, 1)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_c_reports_a_refusal(register_with_c, hub, transport):
    device = Applicant(hub, new_id(), new_key())
    assert "failed to register" in register_with_c(device, transport).stdout
    assert device.log()[0]["result"] == "not_enrolled"


@pytest.mark.parametrize("scheme", ["ssl", "wss"])
@pytest.mark.parametrize("kind", KINDS)
def test_embedded_c(register_with_embedded_c, hub, events, tmp_path, kind, scheme):
    device = enroll(hub, kind, tmp_path)
    result = register_with_embedded_c(device, scheme)
    assert result.returncode == 0, (result.stdout, device.log())
    events.wait_for(device.id, 1)


def test_embedded_c_reports_a_refusal(register_with_embedded_c, hub):
    assert "failed to register: 401002" in register_with_embedded_c(Applicant(hub, new_id(), new_key()), "ssl").stdout


@pytest.fixture(scope="module")
def register_with_dotnet(tmp_path_factory):
    read_variable("IRONHUB_DOTNET_SDK")
    folder = shutil.copytree(Path(__file__).with_name("dotnet"), tmp_path_factory.mktemp("dotnet") / "project")
    # The SDK adds intermediate certificates to a store in the home directory.
    variables = {**os.environ, "HOME": str(folder.parent), "DOTNET_CLI_TELEMETRY_OPTOUT": "1"}
    result = run("dotnet", "build", folder, "--output", folder / "out", "--disable-build-servers", env=variables)
    assert result.returncode == 0, result.stdout

    def register(device, transport):
        credentials = [device.key] if device.key else device.certificate.files
        return run(
            "dotnet",
            folder / "out/Register.dll",
            transport,
            device.hub.hostname,
            SCOPE,
            device.id,
            *credentials,
            env={**variables, "SSL_CERT_FILE": device.hub.ca},
        )

    return register


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("kind", KINDS)
def test_dotnet(register_with_dotnet, hub, events, tmp_path, kind, transport):
    device = enroll(hub, kind, tmp_path)
    result = register_with_dotnet(device, transport)
    assert result.returncode == 0, (result.stdout, result.stderr, device.log())
    events.wait_for(device.id, 1)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_dotnet_reports_a_refusal(register_with_dotnet, hub, transport):
    device = Applicant(hub, new_id(), new_key())
    assert "Unauthorized" in register_with_dotnet(device, transport).stdout
    assert device.log()[0]["result"] == "not_enrolled"


@pytest.mark.parametrize("kind", KINDS)
async def test_identity_service(hub, events, tmp_path, kind):
    program = read_variable("IRONHUB_AZIOTD")
    device = enroll(hub, kind, tmp_path, capabilities={"iotEdge": True})
    with contextlib.closing(IdentityService(program, device)) as service:
        assert service.start(), (service.log.read_text(), device.log())
        own = service.call("identityd", "/identities/device", {"type": "aziot"})["spec"]
        assert (own["hubName"], own["deviceId"]) == (hub.hostname, device.id)
        # For this, the service itself logs in to the hub with the new identity.
        module = service.call("identityd", "/identities/modules", {"type": "aziot", "moduleId": "sensor"})["spec"]
        for identity, client_id in ((own, device.id), (module, f"{device.id}/sensor")):
            path = f"devices/{client_id.replace('/', '/modules/')}"
            token = (
                service.create_token(f"{hub.hostname}/{path}", identity) if identity["auth"]["type"] == "sas" else None
            )
            client = await Requester.open_with(
                hub.hostname, Applicant(hub, device.id).context if token else device.context
            )
            client.send_connect(client_id, f"{hub.hostname}/{client_id}/?api-version=2021-04-12", token)
            assert await client.return_code() == 0
            await client.send_acked(f"{path}/messages/events/", "registered")
            await client.disconnect()
    events.wait_for(device.id, 2)


def test_identity_service_reports_a_refusal(hub):
    device = Applicant(hub, new_id(), new_key())
    with contextlib.closing(IdentityService(read_variable("IRONHUB_AZIOTD"), device)) as service:
        assert not service.start()
        assert "Unauthorized" in service.log.read_text()
    assert device.log()[0]["result"] == "not_enrolled"


@pytest.fixture
def az(hub, tmp_path):
    """Runs `az iot dps`, and returns its JSON."""
    program = read_variable("IRONHUB_AZ")
    variables = {"REQUESTS_CA_BUNDLE": hub.ca, "AZURE_CONFIG_DIR": str(tmp_path), "AZURE_CORE_COLLECT_TELEMETRY": "no"}

    def call(words, *arguments):
        result = run(
            program, "iot", "dps", *words.split(), *arguments, "--login", hub.service, env={**os.environ, **variables}
        )
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout or "null")

    return call


def test_az_manages_an_enrollment(az, hub):
    created = az(
        "enrollment create --eid by-az --attestation-type symmetricKey --device-id named --tags", '{"floor":3}'
    )
    device = Applicant(hub, "by-az", created["attestation"]["symmetricKey"]["primaryKey"])
    assert device.register()["deviceId"] == "named"
    assert az("enrollment registration show --eid by-az")["assignedHub"] == hub.hostname
    az("enrollment update --eid by-az --provisioning-status disabled")
    assert device.try_to_register().json["status"] == "disabled"
    assert az("enrollment show --eid by-az --show-keys")["attestation"]["symmetricKey"]["primaryKey"] == device.key
    assert "by-az" in [record["registrationId"] for record in az("enrollment list")]
    az("enrollment registration delete --eid by-az")
    az("enrollment delete --eid by-az")
    device.expect_refusal(401002, "not_enrolled")


def test_az_manages_groups_and_exports_them(az, hub, tmp_path):
    root = Certificate(tmp_path, "az-root", ca=True)
    key = az("enrollment-group create --gid az-keys --edge-enabled")["attestation"]["symmetricKey"]["primaryKey"]
    az("enrollment-group create --gid az-certificates --certificate-path", root.files[0])
    az("enrollment-group update --gid az-certificates --tags", '{"floor":4}')
    devices = [
        Applicant(hub, "az-1", derive_key(key, "az-1")),
        Applicant(hub, "az-2", certificate=Certificate(tmp_path, "az-2", issuer=root)),
    ]
    assert [device.register()["deviceId"] for device in devices] == ["az-1", "az-2"]
    assert [state["deviceId"] for state in az("enrollment-group registration list --gid az-keys")] == ["az-1"]
    assert {"az-keys", "az-certificates"} <= {group["enrollmentGroupId"] for group in az("enrollment-group list")}

    exported = az("enrollment-group show --gid az-keys --show-keys")
    az("enrollment-group delete --gid az-keys")
    devices[0].expect_refusal(401002, "not_enrolled")
    ironhub(hub, "enrollment", "import", "-", text=json.dumps(exported))
    assert devices[0].register()["deviceId"] == "az-1"
