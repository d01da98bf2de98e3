"""The console on three nodes, while they are drained, die, and lose their majority."""

from browser import chromium, expect, local_console, new_person, sdk_device  # noqa: F401
from chosen_nodes import ChosenNodesHub, on_node
from three_nodes import NODES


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
            expect(person.page.locator("tbody tr", has_text="Drained").locator(".lead")).to_have_count(0)
            client.send_message(f"after drain {number}")
            team.page.wait_for_timeout(500)
            client.send_message(f"after drain {number}")
            team.sees(f"after drain {number}", "Activity")
            person.click(f"Undrain node {number}")
            person.sees("You may stop any one node now.", "h1")

        hub.nodes[2].kill()
        person.sees("Do not stop another node now.", "h1")
        person.sees("Node 3 is down since")
        person.sees("The hub stops: partition 0 would have 1 of 3 replicas")
        expect(person.page.get_by_role("button", name="Drain node 2")).to_be_disabled()
        person.check("cluster")

        hub.nodes[1].kill()
        team.sees("This page shows the state of")
        team.click("What to do", "link")
        team.sees("The hub does not answer.", "h1")
        person.sees("The hub accepts no messages. Two of three nodes are not reachable.", "h1")
        person.page.reload()
        person.sees("Start node 2 or 3.")
        person.check("no-leader")

        hub.start()
        for each in (person, team):
            each.sees("You may stop any one node now.", "h1")
            expect(each.page.locator(".old")).to_have_count(0)
