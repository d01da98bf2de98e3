"""The service SDKs of Python, Node and Java and the command line manage enrollments, groups and registrations."""

import json

import pytest
from azure.core.exceptions import HttpResponseError, ResourceNotFoundError
from azure.iot.deviceprovisioning import DeviceProvisioningClient

from certificates import Certificate
from enrollments import SCOPE, Applicant, Enrollment, by_certificate, by_key, derive_key, ironhub, new_id, new_key
from java_client import JavaError, JavaHub
from java_objects import Class
from node_client import node

HUB = JavaHub
ALL = {"query": "SELECT *"}


def register_in_group(hub, group_key):
    name = new_id()
    Applicant(hub, name, derive_key(group_key, name)).register()
    return name


def test_python(hub):
    client = DeviceProvisioningClient.from_connection_string(hub.service, connection_verify=hub.ca)
    name, group_name = new_id(), new_id()
    created = client.enrollment.create_or_update(
        name, {"registrationId": name, "attestation": {"type": "symmetricKey"}}
    )
    assert client.enrollment.get_attestation_mechanism(name) == created["attestation"]
    Applicant(hub, name, created["attestation"]["symmetricKey"]["secondaryKey"]).register()
    read = client.enrollment.get(name)
    assert (read["registrationState"]["status"], read["attestation"]["symmetricKey"]["primaryKey"]) == ("assigned", "")
    updated = client.enrollment.create_or_update(
        name, {**read, "provisioningStatus": "disabled"}, if_match=read["etag"]
    )
    assert updated["attestation"] == created["attestation"]
    with pytest.raises(HttpResponseError) as raised:
        client.enrollment.delete(name, if_match=read["etag"])
    assert raised.value.status_code == 412
    assert name in [one["registrationId"] for one in client.enrollment.query(ALL)]
    client.enrollment.delete(name)
    with pytest.raises(ResourceNotFoundError):
        client.enrollment.get(name)

    group = {"enrollmentGroupId": group_name, "attestation": by_key(new_key())}
    assert client.enrollment_group.run_bulk_operation({"mode": "create", "enrollmentGroups": [group]})["isSuccessful"]
    device = register_in_group(hub, group["attestation"]["symmetricKey"]["primaryKey"])
    assert [one["deviceId"] for one in client.device_registration_state.query(group_name)] == [device]
    client.device_registration_state.delete(device)
    client.enrollment_group.delete(group_name)


def test_node(hub, tmp_path):
    def run(*calls):
        return node(hub, "enrollments.mjs", {"connectionString": hub.service, "calls": calls})

    root = Certificate(tmp_path, "root", ca=True)
    key = new_key()
    names = [new_id("node") for _ in range(7)]
    several = [{"registrationId": name, "attestation": by_key()} for name in names]
    signed, _, first, second, tpm = run(
        [
            "createOrUpdateEnrollmentGroup",
            {"enrollmentGroupId": "signed", "attestation": by_certificate("signingCertificates", root)},
        ],
        ["createOrUpdateEnrollmentGroup", {"enrollmentGroupId": "keyed", "attestation": by_key(key)}],
        ["runBulkEnrollmentOperation", {"mode": "create", "enrollments": several[:-1]}],
        ["runBulkEnrollmentOperation", {"mode": "create", "enrollments": several[-2:]}],
        [
            "createOrUpdateIndividualEnrollment",
            {"registrationId": "tpm", "attestation": {"type": "tpm", "tpm": {"endorsementKey": "AA=="}}},
        ],
    )
    assert (
        signed["result"]["attestation"]["x509"]["signingCertificates"]["primary"]["info"]["sha1Thumbprint"]
        == root.thumbprint()
    )
    assert first["result"] == {"isSuccessful": True, "errors": []}
    assert [(one["registrationId"], one["errorCode"]) for one in second["result"]["errors"]] == [(names[-2], 409201)]
    assert tpm["status"] == 400

    device = register_in_group(hub, key)
    changed = {**signed["result"], "initialTwin": {"tags": {"a": 1}}}
    updated, outdated, keys, pages, states, *deleted, missing = run(
        ["createOrUpdateEnrollmentGroup", changed],
        ["createOrUpdateEnrollmentGroup", changed],
        ["getEnrollmentGroupAttestationMechanism", "keyed"],
        ["createIndividualEnrollmentQuery", ALL, 2],
        ["createEnrollmentGroupDeviceRegistrationStateQuery", ALL, "keyed", 10],
        ["deleteDeviceRegistrationState", device],
        ["deleteEnrollmentGroup", "keyed"],
        ["deleteIndividualEnrollment", names[0]],
        ["getIndividualEnrollment", names[0]],
    )
    assert "result" in updated and (outdated["status"], missing["status"]) == (412, 404)
    assert keys["result"]["symmetricKey"]["primaryKey"] == key
    assert all(len(page) <= 2 for page in pages["result"])
    listed = [one["registrationId"] for page in pages["result"] for one in page]
    assert sorted(name for name in listed if name in names) == sorted(names)
    assert [one["deviceId"] for page in states["result"] for one in page] == [device]
    assert all("result" in one for one in deleted), deleted
    # The update did not contain the certificate.
    name = new_id()
    Applicant(hub, name, certificate=Certificate(tmp_path, name, issuer=root)).register()


def test_java(hub, java, tmp_path):
    sdk = Class(java, "com.microsoft.azure.sdk.iot.provisioning.service")
    client = sdk.ProvisioningServiceClient(hub.service)
    name, group_name = new_id(), new_id()
    own = Certificate(tmp_path, name)
    client.createOrUpdateIndividualEnrollment(
        sdk.configs.IndividualEnrollment(name, sdk.configs.X509Attestation.createFromClientCertificates(own.pem))
    )
    read = client.getIndividualEnrollment(name)
    read.setDeviceId(f"{name}-device")
    client.createOrUpdateIndividualEnrollment(read)
    Applicant(hub, name, certificate=own).register()
    assert client.getDeviceRegistrationState(name).getDeviceId() == f"{name}-device"

    group = client.createOrUpdateEnrollmentGroup(
        sdk.configs.EnrollmentGroup(group_name, sdk.configs.SymmetricKeyAttestation(None, None))
    )
    device = register_in_group(hub, group.getAttestation().getPrimaryKey())
    assert client.getEnrollmentGroup(group_name).getEnrollmentGroupId() == group_name
    everything = sdk.configs.QuerySpecificationBuilder("*", "ENROLLMENTS").createSqlQuery()
    states = client.createEnrollmentGroupRegistrationStateQuery(everything, group_name).next()
    assert device in states.toString()
    assert name in client.createIndividualEnrollmentQuery(everything).next().toString()
    client.deleteDeviceRegistrationState(device)
    client.deleteEnrollmentGroup(group)
    client.deleteIndividualEnrollment(name)
    with pytest.raises(JavaError, match="not found") as raised:
        client.getIndividualEnrollment(name)
    assert "NotFound" in raised.value.type


def test_only_writers_see_the_secrets_of_an_enrollment(hub):
    webhook = {"webhookUrl": "https://example.org/allocate?code=secret", "apiVersion": "1"}
    group = Enrollment(hub, group=True, customAllocationDefinition=webhook)
    for answer in (hub.registry.request("GET", group.path), hub.registry.request("POST", "/enrollmentGroups/query")):
        assert group.id in answer.text and group.key not in answer.text and "secret" not in answer.text


def test_command_line(hub):
    def run(*arguments, **options):
        return ironhub(hub, "enrollment", *arguments, **options)

    name, group = new_id(), new_id()
    device = Applicant(hub, name, run("create", name, "--tags", '{"a":1}', "--edge").stdout.strip())
    assert "already exists" in run("create", name, status=1).stderr
    run("disable", name)
    assert device.try_to_register().json["status"] == "disabled"
    run("enable", name)
    run("update", name, "--edge=false", "--desired", '{"b":2}', "--reprovision", "never")
    device.register()
    shown = json.loads(run("show", name, "--keys").stdout)
    assert shown["attestation"]["symmetricKey"]["primaryKey"] == device.key
    assert (
        shown["initialTwin"] == {"tags": {"a": 1}, "properties": {"desired": {"b": 2}}}
        and not shown["capabilities"]["iotEdge"]
    )
    assert f"{name}\tenabled\tsymmetricKey" in run("list").stdout
    assert [line.split("\t")[2] for line in run("log", name).stdout.splitlines()] == ["enrollment_disabled", "assigned"]
    assert SCOPE in run("status").stdout

    run("group", "create", group)
    lines = run("derive-keys", group, "one", "--file", "-", text="two\n\nthree\n").stdout.splitlines()
    for line in lines:
        Applicant(hub, *line.split("\t")).register()
    listed = json.loads(run("registration", "list", "--group", group, "--json").stdout)
    assert sorted(state["deviceId"] for state in listed) == ["one", "three", "two"]
    run("registration", "delete", "one", "--with-device")
    run("registration", "delete", "two")
    assert [hub.registry.get(one).status for one in ("one", "two")] == [404, 200]
    run("group", "delete", group)
    assert "nothing to delete" in run("group", "delete", group).stderr


def export_certificate(certificate):
    """Returns a certificate as Azure shows it: without its content."""
    parsed = certificate.certificate
    return {
        "primary": {
            "certificate": None,
            "info": {
                "issuerName": parsed.issuer.rfc4514_string(),
                "subjectName": parsed.subject.rfc4514_string(),
                "version": 3,
                "notBeforeUtc": parsed.not_valid_before_utc.isoformat(),
                "notAfterUtc": parsed.not_valid_after_utc.isoformat(),
                "serialNumber": f"{parsed.serial_number:X}",
                "sha1Thumbprint": certificate.thumbprint(),
                "sha256Thumbprint": certificate.thumbprint("sha256"),
            },
        },
        "secondary": None,
    }


def test_import_reads_the_output_of_az(hub, tmp_path):
    key = new_key()
    own = Certificate(tmp_path, "own")
    roots = [Certificate(tmp_path, f"root{number}", ca=True) for number in (1, 2)]
    line = Certificate(tmp_path, "line", issuer=roots[0], ca=True)
    ironhub(hub, "ca", "create", "second", roots[1].files[0])

    def record(attestation, **fields):
        return {
            "allocationPolicy": "static",
            "iotHubs": ["old.azure-devices.net"],
            "iotHubHostName": None,
            "etag": '"a"',
            "attestation": {"symmetricKey": None, "tpm": None, "x509": None, **attestation},
            "initialTwin": None,
            **fields,
        }

    def signed(member, certificate):
        return {"type": "x509", "x509": {"caReferences": None, member: export_certificate(certificate)}}

    groups = [
        record(by_key(key), enrollmentGroupId="imported-keys"),
        record(signed("signingCertificates", line), enrollmentGroupId="imported-line"),
        record(signed("signingCertificates", roots[1]), enrollmentGroupId="imported-root"),
    ]
    single = [
        record(signed("clientCertificates", own), registrationId="own", registrationState={"status": "assigned"}),
        record(by_key(), registrationId="no-keys"),
        record({"type": "tpm"}, registrationId="with-tpm"),
    ]
    text = "\n".join(json.dumps(one, indent=2) for one in [*groups, single])
    report = ironhub(hub, "enrollment", "import", "-", text=text, status=1).stderr
    for expected in (
        "imported 4,",
        "no-keys: the keys are missing",
        "TPM attestation is not supported",
        "old.azure-devices.net is not linked",
    ):
        assert expected in report
    register_in_group(hub, key)
    Applicant(hub, "own", certificate=own).register()
    for issuer in (line, roots[1]):
        name = new_id()
        Applicant(hub, name, certificate=Certificate(tmp_path, name, issuer=issuer)).register()
    assert "imported 0, skipped 3" in ironhub(hub, "enrollment", "import", "-", text=json.dumps(groups)).stderr


def test_registrations_of_an_unknown_group_are_an_error(hub):
    assert "not found" in ironhub(hub, "enrollment", "registration", "list", "--group", "mistyped", status=1).stderr
