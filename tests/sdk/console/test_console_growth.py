"""The changes that cannot be undone."""

import pytest

from browser import chromium, expect, local_console, new_person  # noqa: F401
from test_released import RELEASES, read_versions, unpack
from waiting import until

pytestmark = pytest.mark.one_node("the data of a release belongs to a single node")


@pytest.mark.parametrize("release", RELEASES[:1], ids=lambda release: release.name)
def test_console_finalizes_an_upgrade_and_doubles_the_partitions(new_hub, new_person, tmp_path, release):
    hub = new_hub("--cluster-auto-finalize", "false", data=unpack(release, tmp_path) / "stopped").start()
    with local_console(hub.data) as link:
        person = new_person()
        # Version 0.1 has no troubles, so the hub refuses to count them.
        person.expected_failures = {400}
        person.follow(link)
        person.sees("available when the upgrade of the hub is finalized", "Recent problems of clients")
        person.press("g", "c")
        person.sees("still works as version")
        person.check("upgrade")
        person.expected_failures = set()
        person.click("Finalize upgrade…")
        person.submit("Finalize upgrade")
        expect(person.page.get_by_role("button", name="Finalize upgrade")).to_have_count(0)
        assert len(set(read_versions(hub))) == 1
        person.click("Double partitions…")
        person.sees("4 partitions instead of 2")
        person.check("doubling")
        person.submit("Double partitions")
        until(lambda: len(hub.registry.request("GET", "/cluster").json["partitions"]) == 5, "the new partitions")
        person.page.goto("about:blank")
