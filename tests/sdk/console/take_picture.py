"""Takes the picture of the README in about six minutes: tests/sdk/run console/take_picture.py"""

import os
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from browser import chromium, new_person  # noqa: F401
from commands import ironhub

PICTURE = Path(__file__).parents[3] / "docs/features/console.png"
# The number of coolers at each site, and the interval of their messages.
SITES = {"lyon": (812, "20s"), "oslo": (634, "30s"), "porto": (497, "45s"), "graz": (371, "15s")}
# The shortest span of the charts.
CHART_SECONDS = 300
WRONG_KEY = "A" * 43 + "="


def test_take_picture(hub, new_person, webhook):
    for command in [
        "consumer-group create billing",
        f"endpoint create webhook service-desk --url {webhook().url}",
        "route create telemetry --endpoint events",
        "route create warm --condition $body.temperature>98 --endpoint service-desk",
        "hub set events.retention_hours=72",
    ]:
        ironhub(hub, *command.split())
    with ExitStack() as clients:

        def start(command):
            arguments = [os.environ["IRONHUB_BIN"], *command.split(), "--data-dir", hub.data]
            clients.callback(subprocess.Popen(arguments, stdout=subprocess.DEVNULL).kill)

        for group in ("$Default", "billing"):
            start(f"events --consumer-group {group}")
        for site, (count, interval) in SITES.items():
            start(
                f"device simulate --create --quiet --prefix cooler-{site}- --count {count} --interval {interval}"
                ' --body {"temperature":{random}}'
            )
            time.sleep(CHART_SECONDS / 20)
        start('rollout create firmware-4.3 --where * --desired {"firmware":"4.3.0"} --stages 1,10,100 --stage-delay 2m')
        for number in range(1, 8):
            text = f"HostName=localhost;DeviceId={hub.device(f'cooler-ghent-{number}').id};SharedAccessKey={WRONG_KEY}"
            ironhub(hub, "device", "simulate", "--connection-string", text, "--messages", "1", expect=1)
        time.sleep(CHART_SECONDS * 0.7)
        person = new_person()
        person.sign_in(hub.service)
        person.sees("firmware-4.3", "Changes")
        person.check("fleet")
        person.page.screenshot(path=PICTURE)
