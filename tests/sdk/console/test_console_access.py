"""Sign-in, sessions and roles."""

import http.client
import json
import os
import re
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import sas
from browser import chromium, local_console, new_person  # noqa: F401
from certificates import Certificate
from hub import Hub
from waiting import LIMIT, until

PROVIDER = "127.0.0.2:9443"
# The operations that each role adds to the one before it. Written by hand: everything else must be refused.
VIEWER = """GET /openapi.json|GET /status|GET /status/history|GET /statistics/devices|GET /devices|GET /devices/x|GET /devices/x/modules
GET /devices/x/connections|GET /devices/x/log|GET /deviceLog|GET /changes|GET /connections
GET /losses|GET /eventLogs|GET /kafkaGroups|GET /kafkaGroups/x|GET /statistics/senders|GET /statistics/troubles
GET /accounts|GET /accounts/x|GET /topics|GET /topics/rules|GET /topics/check|GET /topics/sessions|GET /topics/session"""
OPERATOR = """POST /devices/query|GET /twins/x|PATCH /twins/x|PUT /twins/x|POST /twins/x/methods|GET /twins/x/modules/x
PATCH /twins/x/modules/x|PUT /twins/x/modules/x|POST /twins/x/modules/x/methods|POST /devices/x/messages/deviceBound
POST /devices/x/modules/x/messages/deviceBound|GET /devices/x/commands|DELETE /devices/x/commands|DELETE /devices/x/modules/x/commands
POST /devices/x/disconnect|POST /devices/x/modules/x/disconnect|POST /devices/x/disable|POST /devices/x/enable|GET /devices/x/activity
GET /messages|GET /devices/x/traces/x|GET /jobs/v2/query|GET /jobs/v2/x|PUT /jobs/v2/x|POST /jobs/v2/x/cancel|GET /configurations
GET /configurations/x|PUT /configurations/x|DELETE /configurations/x|GET /provisioning|GET /provisioning/log|POST /enrollments/query
GET /rollouts|GET /rollouts/x|PUT /rollouts/x|DELETE /rollouts/x|POST /rollouts/x/pause|POST /rollouts/x/resume
POST /rollouts/x/advance|POST /rollouts/x/rollback|GET /twins/x/rollouts|GET /twins/x/modules/x/rollouts
PUT /jobs/registry/x|GET /devices/x/series
DELETE /topics/session|GET /topics/retained|DELETE /topics/retained|GET /topics/messages
GET /enrollments/x|POST /enrollmentGroups/query|GET /enrollmentGroups/x|POST /registrations/query|POST /registrations/x/query|GET /registrations/x"""
# These would bring keys to a browser.
CLOSED = ["/backups/1/parts/0", "/policies/iothubowner", "/jobs"]


class HUB(Hub):
    def __init__(self, data, log, *flags):
        authority = Certificate(data.parent, "provider-ca", ca=True)
        self.certificate = Certificate(data.parent, "provider", issuer=authority, address="127.0.0.2")
        super().__init__(
            data,
            log,
            *flags,
            "--console-hostname",
            "console.localhost",
            "--outbound-ca-file",
            authority.files[0],
            env={"IRONHUB_CONSOLE_OIDC_CLIENT_SECRET": "a secret: 100%"},
        )


@pytest.fixture(scope="module")
def provider(hub):
    command = [
        Path(os.environ["IRONHUB_SDK"], "node/node"),
        Path(__file__).with_name("provider.mjs"),
        *hub.certificate.files,
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert any(line == "ready\n" for line in process.stdout)
        yield
        process.kill()


def sign_in_at_provider(person, name, path=""):
    person.visit(f"https://localhost/console/{path}")
    person.click("Sign in with your organization", "link")
    person.fill("Name", name)
    person.press("Enter")


def send(hub, method, path, cookie, site="same-origin"):
    """Sends a request with a stolen cookie, without a browser; returns the status and the text."""
    connection = http.client.HTTPSConnection(
        hub.hostname, context=ssl.create_default_context(cafile=hub.ca), timeout=LIMIT
    )
    connection.request(
        method,
        path,
        None if method == "GET" else "{}",
        {"Cookie": cookie, **({"Sec-Fetch-Site": site} if site else {})},
    )
    response = connection.getresponse()
    return response.status, response.read().decode()


def read_cookie(person):
    [cookie] = [it for it in person.context.cookies() if it["name"] == "__Host-ironhub"]
    assert cookie["httpOnly"] and cookie["secure"] and cookie["sameSite"] == "Strict"
    return f"{cookie['name']}={cookie['value']}"


def check_no_secrets(hub, cookie):
    """An owner sees the state of backups and keys, but cannot get at their content."""
    secrets = re.findall(r"(?:SharedAccess|Account)Key=([\w+/]+)", (hub.data / "hub.env").read_text())
    assert secrets
    secrets += [(hub.data / "join-token").read_text().strip()[-20:], "PRIVATE KEY"]
    for path in ("/backups", "/keys", "/certificates", "/storage/containers", "/changes"):
        status, text = send(hub, "GET", path, cookie)[:2]
        assert status == 200 and not [it for it in secrets if it in text], path
    assert send(hub, "POST", "/backups", cookie)[0] == 403


def test_team_signs_in_with_its_own_accounts_and_the_hub_enforces_roles(hub, provider, new_person):
    device = hub.device("cool-3")
    hub.registry.update_twin(device, {"tags": {"site": "lyon"}})
    admin = new_person()
    admin.sign_in(hub.service, "https://localhost/console/access")
    admin.click("Set up sign-in…")
    for label, text in [
        ("Issuer", f"https://{PROVIDER}"),
        ("Client id", "hub"),
        ("Groups of viewers", "staff"),
        ("Groups of operators", "night, support"),
        ("Groups of owners", "admins"),
    ]:
        admin.fill(label, text)
    admin.submit("Save")

    guest = new_person(PROVIDER)
    sign_in_at_provider(guest, "gus")
    guest.sees("gus@example.net is in no group that has a role")
    guest.check("sign-in")

    document = hub.registry.request("GET", "/openapi.json").json
    operations = [
        f"{method.upper()} {re.sub('{.*?}', 'x', path)}" for path, item in document["paths"].items() for method in item
    ]
    # WebSocket connections carry MQTT and AMQP, which have logins of their own.
    operations = [it for it in operations if not it.endswith("/websocket")]
    permitted = set()
    people = {}
    for name, role, more in [("vera", "viewer", VIEWER), ("otto", "operator", OPERATOR), ("olga", "owner", "")]:
        person = people[role] = new_person(PROVIDER)
        sign_in_at_provider(person, name, "device?id=cool-3")
        person.sees(f"{name}@example.net, {role}")
        person.sees("Messages, the twin and methods need the role operator." if role == "viewer" else "lyon")
        cookie = read_cookie(person)
        assert (device.primary in send(hub, "GET", "/devices/cool-3?keys=true", cookie)[1]) == (role == "owner")
        assert device.primary not in send(hub, "GET", "/devices", cookie)[1]
        assert [send(hub, "GET", path, cookie)[0] for path in CLOSED] == [403] * len(CLOSED)
        if more:
            permitted |= set(re.split("[|\n]", more))
            assert {it for it in operations if send(hub, *it.split(), cookie)[0] != 403} == permitted, role
    check_no_secrets(hub, read_cookie(people["owner"]))
    people["viewer"].check("device-for-viewer")

    people["owner"].click("Connection string")
    people["owner"].sees(device.primary)
    people["operator"].click("Disable…")
    people["operator"].submit("Disable 1 device")
    until(
        lambda: any(re.search("disable_device.*otto@example.net", node.log.read_text()) for node in hub.nodes),
        "the person in the audit log",
    )

    # New rules for the roles end the sessions of all people.
    for person in people.values():
        person.expected_failures = {401}
    hub.registry.request("PATCH", "/settings", {"console.oidc.operators": "night"})
    people["operator"].sees("Sign in to localhost", "h1")
    assert "lyon" not in people["operator"].page.content()


def test_callback_of_another_sign_in_is_refused(hub, provider, new_person):
    hub.registry.request(
        "PATCH",
        "/settings",
        {"console": {"oidc": {"issuer": f"https://{PROVIDER}", "client_id": "hub", "owners": "admins"}}},
    )
    person = new_person(PROVIDER)
    person.visit("https://localhost/console/callback?code=stolen&state=x")
    person.sees("began in another browser")
    person.visit("https://localhost/console/login?next=//evil.example/console/")
    person.fill("Name", "olga")
    person.press("Enter")
    person.sees("olga@example.net, owner")
    # The page may still be loading its figures.
    person.expected_failures = {401}
    person.click("Sign out")
    person.sees("Sign in to localhost", "h1")
    assert not [it for it in person.context.cookies() if "ironhub" in it["name"]]


def test_audit_log_identifies_a_person_who_has_chosen_the_name_of_another(hub, provider, new_person):
    hub.registry.request(
        "PATCH",
        "/settings",
        {"console": {"oidc": {"issuer": f"https://{PROVIDER}", "client_id": "hub", "owners": "admins"}}},
    )
    person = new_person(PROVIDER)
    sign_in_at_provider(person, "mallory", "?figures=1")
    person.sees("olga, owner")
    cookie = read_cookie(person)
    assert [
        send(hub, *request.split(), cookie)[0]
        for request in ("PUT /consumerGroups/hers", "POST /keys/storage/renew", "GET /devices?keys=true")
    ] == [200, 403, 200]
    person.sees("olga (mallory)", "Changes")

    def read_lines():
        return [line for node in hub.nodes for line in node.log.read_text().splitlines() if 'person="olga"' in line]

    until(lambda: len(read_lines()) == 4, read_lines)
    assert all('subject="mallory"' in line for line in read_lines())


def test_invented_codes_from_one_address_do_not_wait_for_each_other(hub, provider):
    hub.registry.request(
        "PATCH",
        "/settings",
        {"console": {"oidc": {"issuer": f"https://{PROVIDER}", "client_id": "hub", "owners": "admins"}}},
    )

    def call_back(_):
        connection = http.client.HTTPSConnection(
            hub.hostname, context=ssl.create_default_context(cafile=hub.ca), timeout=LIMIT
        )
        connection.request(
            "GET", "/console/callback?code=invented&state=s", headers={"Cookie": "__Host-ironhub-login=s.n.v."}
        )
        return connection.getresponse().headers["set-cookie"]

    # Each of them must reach the provider, as the code of a person at this address must.
    with ThreadPoolExecutor(20) as pool:
        assert [error for error in pool.map(call_back, range(20)) if "invalid_grant" not in error] == []


def test_no_response_has_keys_that_the_browser_has_not_asked_for(hub, new_person):
    owner = new_person()
    owner.sign_in(hub.service, "https://localhost/")
    enrollment = {"attestation": {"type": "symmetricKey"}}
    for_owners = [
        ("PUT", "/devices/secret", {"deviceId": "secret"}),
        ("GET", "/devices/secret", None),
        ("GET", "/devices", None),
        ("PUT", "/devices/secret/modules/m", {"deviceId": "secret", "moduleId": "m"}),
        ("GET", "/devices/secret/modules", None),
        ("PUT", "/enrollments/secret", enrollment),
        ("POST", "/enrollments/secret/attestationmechanism", None),
    ]
    for_nobody = [
        ("PUT", "/enrollmentGroups/secret?keys=true", enrollment),
        ("PUT", "/policies/secret?keys=true", {"rights": "RegistryRead"}),
        ("POST", "/policies/secret/regenerate?keys=true", {"key": "secondary"}),
        ("GET", "/policies?keys=true", None),
        ("POST", "/subscriptions/x/resourceGroups/x/providers/Microsoft.Devices/IotHubs/x/listkeys?keys=true", None),
    ]
    key = re.compile(r'"[A-Za-z0-9+/]{43,}={0,2}"')
    for method, path, body in for_owners + for_nobody:
        status, text = owner.request(method, path, body)
        assert status in (200, 201) and not key.search(text), (method, path, text)
    for method, path, _ in for_owners:
        if method != "PUT":
            assert key.search(owner.request(method, f"{path}?keys=true")[1]), (method, path)


def test_key_of_a_connection_string_stays_in_the_page_and_ends_its_session(hub, new_person):
    policy = hub.registry.request("PUT", "/policies/readers", {"rights": "RegistryRead"}).json
    key = policy["primaryKey"]
    person = new_person()
    requests = []
    person.page.on("request", lambda request: requests.append([request.url, request.headers, request.post_data]))
    person.sign_in(f"HostName=localhost;SharedAccessKeyName=readers;SharedAccessKey={key}", "https://localhost/")
    person.sees("Policy readers, viewer")
    assert key.rstrip("=") not in json.dumps([requests, person.context.storage_state(), person.page.content()])

    cookie = read_cookie(person)
    assert [
        send(hub, "GET", "/status", cookie, site)[0]
        for site in ("same-origin", "same-site", "cross-site", "none", None)
    ] == [200, 401, 401, 401, 401]
    assert hub.registry.request("GET", "/devices", authorization=cookie.split("=")[1]).status == 401
    # A token for one device gives no session.
    token = sas.token("localhost/devices/x", key, "readers")
    assert (
        hub.registry.request(
            "POST", "/console/session", headers={"Sec-Fetch-Site": "same-origin"}, authorization=token
        ).status
        == 401
    )

    person.expected_failures = {401}
    hub.registry.request("POST", "/policies/readers/regenerate", {"key": "primary"})
    assert send(hub, "GET", "/status", cookie)[0] == 401
    person.sees("Sign in to localhost", "h1")


def test_local_console_trusts_only_the_browser_that_has_used_its_link(hub, new_person):
    with local_console(hub.data) as link:
        person = new_person()
        person.follow(link)
        address = urlsplit(link).netloc
        [cookie] = person.context.cookies()
        complete = {
            "Host": address,
            "Sec-Fetch-Site": "same-origin",
            "Cookie": f"{cookie['name']}={cookie['value']}",
            "ironhub-token": person.page.evaluate("localStorage.getItem('ironhub-token')"),
        }

        def status(path="/status", **changes):
            connection = http.client.HTTPConnection(address, timeout=LIMIT)
            connection.request(
                "GET", path, headers={**complete, **{name.replace("_", "-"): value for name, value in changes.items()}}
            )
            return connection.getresponse().status

        assert [
            status(),
            status(Host="evil.example:9601"),
            status(Sec_Fetch_Site="same-site"),
            status(Cookie="a=b"),
            status(ironhub_token=""),
            status("/policies/iothubowner"),
        ] == [200, 421, 403, 401, 401, 403]
        person.expected_failures = {401, 403}
        assert person.request("PUT", "/policies/backdoor", {"rights": "RegistryRead", "primaryKey": "A" * 44})[0] == 403
        person.click("Sign out")
        person.sees("Open the console with a new link.", "h1")
        assert status() == 401


def test_browsers_are_not_asked_for_a_certificate_under_the_name_of_the_console(hub):
    def asks_for_certificate(name):
        command = [
            "openssl",
            "s_client",
            "-connect",
            "127.0.0.1:443",
            "-servername",
            name,
            "-verify_hostname",
            name,
            "-CAfile",
            hub.ca,
            "-msg",
        ]
        output = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT, check=True
        ).stdout
        assert "Verification: OK" in output
        return "CertificateRequest" in output

    assert asks_for_certificate("localhost") and not asks_for_certificate("console.localhost")


def test_pages_and_sign_in_can_be_switched_off(hub):
    for is_enabled, status in ((False, 404), (True, 200)):
        hub.registry.request("PATCH", "/settings", {"console.enabled": is_enabled})
        assert send(hub, "GET", "/console/", "")[0] == status
