"""Measures the pages of the console in a large hub: tests/sdk/run console/measure_console.py -s

DEVICES sets their number (default: 1,000,000, which takes about 4 minutes). A page should be usable within a second, or show progress
by then. It fails at three times this limit."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

from browser import chromium, json_message, new_person, sdk_device  # noqa: F401
from commands import ironhub

HUB_PARTITIONS = 32
DEVICES = int(os.environ.get("DEVICES", "1000000"))
LIMIT_SECONDS = 1
ROWS = "tbody tr"
# The address of each page, and an element that shows its result.
PAGES = [
    ("", ".pulse"),
    ("devices", ROWS),
    ("devices?q=cool-00012", ROWS),
    ("devices?q=site:s7", ROWS),
    ("devices?q=is:connected", ROWS),
    ("devices?q=is:offline", ROWS),
    ("devices?q=serial:n1234", ROWS),
    ("devices?q=firmware<4.3", ROWS),
    ("devices?q=*01234", ROWS),
    ("devices?q=is:refused", ".empty"),
    ("devices?q=site:s7&sort=-lastActivityTime", ROWS),
    ("devices?sort=-lastActivityTime", ROWS),
    ("devices?tab=troubles", "main h1"),
    ("devices?tab=senders", "main h1"),
    ("device?id=watched", ".stream li"),
    ("messages", ROWS),
    ("messages?id=m-1", ROWS),
    ("event-logs", ROWS),
    ("routes", ROWS),
    ("connections", ROWS),
    ("changes", ROWS),
    ("hub?tab=keys", ROWS),
    ("jobs", ".empty"),
    ("cluster", ".cells"),
    ("access", ROWS),
    ("settings", ".settings li"),
]
# These follow the start of a rollout to all devices.
ROLLOUT_PAGES = [("rollouts", ROWS), ("rollout?id=firmware", ROWS), ("", ".pulse")]


def create_devices(hub):
    def create(start):
        items = [
            {
                "id": f"cool-{n:07}",
                "importMode": "create",
                "tags": {"site": f"s{n % 1000}", "serial": f"n{n}"},
                "properties": {"reported": {"firmware": f"4.{n % 12}"}},
            }
            for n in range(start, min(start + 100, DEVICES))
        ]
        assert registry.request("POST", "/devices", items).json["isSuccessful"]

    registry = hub.registry
    registry.reuse_connections()
    assert registry.request("PATCH", "/settings", {"query.indexed_tags": "site"}).status == 200
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(create, range(0, DEVICES, 100)))


def test_pages_are_usable_within_a_second_or_show_progress(hub, new_person):
    create_devices(hub)
    person = new_person()
    person.sign_in(hub.service)
    slow = []
    with sdk_device(hub.device("watched")) as client:
        client.send_message(json_message("{}", "m-1"))
        print(f"\n{DEVICES:,} devices; seconds from the request for the page\n{'page':42} progress or result   result")
        for path, result in PAGES + ROLLOUT_PAGES:
            if path == "rollouts":
                ironhub(
                    hub, "rollout", "create", "firmware", "--where=*", '--desired={"firmware":"5"}', "--stages=1,100"
                )
            start = time.monotonic()
            person.open(path)
            person.page.locator(f"main .waiting, {result}").first.wait_for()
            first = time.monotonic() - start
            person.page.locator(result).first.wait_for(timeout=300_000)
            print(f"/{path:41} {first:18.2f} {time.monotonic() - start:8.2f}")
            slow += [path] * (first > 3 * LIMIT_SECONDS)
    assert not slow
