"""The hub's own affairs: changes, backups, keys, certificate authorities, files and connections."""

from pathlib import Path

from azure.iot.device import X509, IoTHubDeviceClient

from browser import chromium, expect, new_person, owner, sdk_device  # noqa: F401
from certificates import Certificate
from enrollments import ironhub
from waiting import until


def open_by_finder(person, text):
    person.press("/")
    person.page.get_by_role("combobox", name="Find anything").fill(text)
    person.press("Enter")
    expect(person.page.locator("dialog")).to_have_count(0)


def test_changes_are_searched_and_paged(hub, owner):
    ironhub(hub, "consumer-group", "create", "billing")
    for number in range(26):
        assert hub.registry.request("PATCH", "/settings", {"c2d.max_delivery_count": 20 + number}).status == 200
    hub.device("pump-1")
    owner.open("?figures=1")
    owner.click("All changes", "link")
    owner.sees("pump-1", ".records")
    owner.check("changes")
    owner.click("Hub")
    expect(owner.page.locator(".records")).not_to_contain_text("pump-1")
    owner.click("Next")
    owner.sees("policy iothubowner", "tr:has-text('billing')")
    owner.fill("Search the changes", "billing")
    owner.press("Enter")
    owner.page.reload()
    expect(owner.page.locator("tbody tr")).to_have_count(1)


def test_changes_continue_after_an_empty_page_and_wait_for_an_upgrade(hub, owner):
    change = {"time": "2026-12-27T10:00:00Z", "summary": "Drained node 2", "policy": "", "isUncertain": True}
    owner.page.route(f"{owner.origin}/changes?*", lambda it: it.fulfill(json={"changes": [], "continuation": "a"}))
    owner.page.route("**/changes?*continuation=a", lambda it: it.fulfill(json={"changes": [change]}))
    owner.open("changes")
    owner.sees("may have taken effect", "tr:has-text('Drained node 2')")
    owner.expected_failures = {400}
    refusal = {"Message": "the list of changes requires version 0.2"}
    owner.page.route(f"{owner.origin}/changes?*", lambda it: it.fulfill(status=400, json=refusal))
    owner.open("hub")
    owner.sees("This is available when the upgrade", "History")


def test_backups_and_keys_show_their_state(hub, owner, tmp_path):
    open_by_finder(owner, "backups")
    owner.sees("This hub has no backup yet.", "h1")
    ironhub(hub, "backup", "create", str(tmp_path / "hub.backup"))
    ironhub(hub, "key", "renew", "join-token")
    owner.page.reload()
    owner.sees("The newest backup", "h1")
    owner.sees("Stored a backup", "History")
    owner.check("backups")

    open_by_finder(owner, "certificates")
    owner.sees("The renewal of join-token is not finished.", "h1")
    owner.sees("ironhub key end join-token", "Keys of the hub")
    owner.sees("Node 1Valid", "Server certificates")
    owner.check("hub-keys")
    with owner.page.expect_download() as download:
        owner.click("Download ca.pem")
    assert download.value.path().read_text() == Path(hub.ca).read_text()


def test_authority_admits_devices_until_it_is_deleted(hub, owner, tmp_path):
    authority = Certificate(tmp_path, "Factory Lyon", ca=True, days=20)
    ironhub(hub, "device", "create", "meter-1", "--auth", "ca")
    owner.open("hub?tab=authorities")
    owner.click("Add authority…")
    owner.fill("Name", "factory")
    owner.fill("Certificate", authority.pem + authority.key_pem)
    owner.click("Add")
    owner.sees("Remove the private key.", "dialog")
    owner.fill("Certificate", authority.pem)
    owner.submit("Add")
    owner.sees("Expires in 20 days", ".records")
    owner.check("authorities")
    client = IoTHubDeviceClient.create_from_x509_certificate(
        X509(*Certificate(tmp_path, "meter-1", issuer=authority).files),
        "localhost",
        "meter-1",
        server_verification_cert=Path(hub.ca).read_text(),
        connection_retry=False,
    )
    try:
        client.connect()
        owner.click("Delete factory")
        owner.sees("cuts off the devices with its certificates: up to 1 device.", "dialog")
        owner.fill("Type factory to confirm", "factory")
        owner.submit("Delete")
        until(lambda: not client.connected, "the end of the connection")
    finally:
        client.shutdown()
    owner.sees("No authority is registered.", "h1")


def test_files_are_listed_by_folder(hub, owner, tmp_path):
    image = tmp_path / "image"
    image.write_bytes(bytes(2000))
    ironhub(hub, "storage", "container", "create", "firmware")
    for number in range(26):
        ironhub(hub, "storage", "blob", "upload", "firmware", str(image), "--name", f"pumps & fans/4.{number:02}.bin")
    open_by_finder(owner, "files")
    owner.click("firmware", "link")
    owner.click("pumps & fans/", "link")
    owner.click("Next")
    expect(owner.page.locator("tbody code")).to_have_text(["4.25.bin"])
    owner.fill("Start of a name", "4.2")
    owner.press("Enter")
    owner.sees("has 6 items with such a name.", "h1")
    owner.sees("2 kB", ".records")
    owner.check("files")
    owner.click("firmware", "link")
    owner.sees("firmware/ has 1 item.", "h1")


def test_connections_are_found_by_address_and_closed(hub, owner):
    def read():
        return hub.registry.request("GET", "/devices/pump-2/connections").json["connections"]

    with sdk_device(hub.device("pump-2")):
        [connection] = read()
        owner.click("Connections", "link")
        owner.sees(f"{connection['address']} port {connection['port']}MQTT{connection['node']}", ".records")
        owner.check("connections")
        for ip, found in (("192.0.2.7", "No"), (connection["address"], "1")):
            owner.fill("IP address", ip)
            owner.press("Enter")
            owner.sees(f"{found} connection from {ip} is open.", "h1")
        owner.click("Disconnect pump-2")
        owner.submit("Disconnect")
        until(lambda: connection not in read(), "the end of the connection")
