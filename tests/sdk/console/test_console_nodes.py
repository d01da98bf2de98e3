"""The console on three nodes, while they are drained, die, and lose their majority."""

import subprocess

from browser import chromium, expect, local_console, new_person, sdk_device  # noqa: F401
from chosen_nodes import ChosenNodesHub, on_node
from enrollments import ironhub
from three_nodes import NODES
from waiting import until


class HUB(ChosenNodesHub):
    def __init__(self, data, log, *flags):
        super().__init__(data, log, *flags, env={"IRONHUB_CLUSTER_ISOLATION_SECONDS": "3"})


def test_console_follows_the_nodes_until_the_hub_has_no_leader(hub, new_person):
    device = hub.device("cool-4")
    team = new_person()
    team.expected_failures = {"ERR_", 503}
    team.sign_in(hub.service, f"https://{NODES[0]}/console/device?id=cool-4")
    team.sees("Live", ".stream .status")
    with local_console(hub.nodes[0].data) as link, sdk_device(on_node(device, 1)) as client:
        person = new_person()
        person.expected_failures = {502, 503}
        person.follow(link)
        person.press("g", "c")
        person.sees("You may stop any one node now.", "h1")
        person.click("Compare replicas…")
        person.click("Compare")
        person.sees("All replicas have the same state.")
        person.click("Close")

        # The stream continues wherever the device's partition moves.
        for number in (1, 2, 3):
            person.click(f"Drain node {number}")
            person.sees(f"You may stop only node {number} now.", "h1")
            person.sees(f"Node {number} is drained; undrain or restart it first", "If a node stops now")
            expect(person.page.locator("tbody tr", has_text="Drained").locator(".lead")).to_have_count(0)
            client.send_message(f"after drain {number}")
            team.page.wait_for_timeout(500)
            client.send_message(f"after drain {number}")
            team.sees(f"after drain {number}", "Activity")
            person.click(f"Undrain node {number}")
            person.sees("You may stop any one node now.", "h1")

        lost = hub.device("cool-5")
        subscriber = [
            "mosquitto_sub",
            "-h",
            NODES[2],
            "-p",
            "8883",
            "--cafile",
            hub.ca,
            "-i",
            lost.id,
            "-u",
            lost.user,
            "-P",
            lost.token(),
            "-t",
            "$iothub/twin/res/#",
        ]
        with subprocess.Popen(subscriber, stderr=subprocess.DEVNULL) as process:
            try:
                lost.until_logged("connected", "mqtt")
                until(
                    lambda: (
                        lost.id
                        in ironhub(
                            hub.nodes[0], "query", "SELECT deviceId FROM devices WHERE connectionState = 'Connected'"
                        ).stdout
                    ),
                    "the stored connect",
                )
                hub.nodes[2].kill()
            finally:
                process.kill()
        person.sees("Do not stop another node now.", "h1")
        person.sees("Node 3 is down since")
        person.sees("The hub stops: partition system would have 1 of 3 replicas")
        expect(person.page.get_by_role("button", name="Drain node 2")).to_be_disabled()
        person.check("cluster")
        until(
            lambda: "node_lost" in ironhub(hub.nodes[0], "device", "log", lost.id).stdout,
            "the loss in the log of the device",
        )
        person.open("?figures=1")
        person.sees("Its connections were lost with it", "Recent problems of clients")
        person.sees("Node 3 did not answer", "Recent problems of clients")
        ironhub(hub.nodes[0], "endpoint", "create", "webhook", "hook", "--url", "https://example.test/")
        for command in ("endpoint list", "enrollment log", "device log", "key list", "log-level"):
            assert "node 3 did not answer" in ironhub(hub.nodes[0], *command.split()).stderr, command
        person.press("g", "c")

        hub.nodes[1].kill()
        team.sees("This page shows the state of")
        team.click("What to do", "link")
        team.sees("The hub does not answer.", "h1")
        person.sees("The hub accepts no messages. Two of three nodes are not reachable.", "h1")
        person.page.reload()
        person.sees("Start node 2 or 3.")
        person.check("no-leader")
        assert "2 of 3 nodes are not reachable" in ironhub(hub.nodes[0], "status", status=1).stderr

        hub.start()
        for each in (person, team):
            each.sees("You may stop any one node now.", "h1")
            expect(each.page.locator(".old")).to_have_count(0)
        # Otherwise the page asks the local console after its end.
        person.page.goto("about:blank")
