"""The console while a fourth node gets its share, and leaves again."""

from browser import chromium, expect, local_console, new_person  # noqa: F401
from hub import EmptyNodeHub

HUB = EmptyNodeHub


def test_console_shows_moves_and_removes_a_node(hub, new_person):
    with local_console(hub.nodes[0].data) as link:
        person = new_person()
        person.follow(link)
        person.press("g", "c")
        person.sees("3 replicas to move")
        person.sees("Moves are paused")
        person.check("moves")
        person.click("Remove node 2")
        person.click("Remove")
        person.sees("of its replicas have yet to move")
        person.click("Keep node 2")
        person.click("Spread connections…")
        person.click("Spread")
        person.sees("No node has surplus connections.")
        person.click("Resume moves")
        expect(person.page.get_by_role("heading", name="Moves")).to_have_count(0)
    assert [node["replicas"] for node in hub.leading().status()["nodes"]] == [3] * 4
