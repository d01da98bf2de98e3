"""Takes the picture of the README in about five minutes: tests/sdk/run console/take_picture.py"""

import os
import random
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from browser import chromium, new_person  # noqa: F401
from commands import ironhub
from webhook import SECRET

PICTURE = Path(__file__).parents[3] / "docs/features/console.png"
# The number of coolers at each site, and the interval of their messages.
SITES = {"lyon": (482, "10s"), "oslo": (434, "11s"), "porto": (497, "9s"), "graz": (371, "13s")}
# The shortest span of the charts.
CHART_SECONDS = 300
WRONG_KEY = "A" * 43 + "="


def test_take_picture(hub, new_person, webhook):
    ironhub(hub, "endpoint", "create", "webhook", "service-desk", "--url", webhook().url, "--secret", SECRET)
    for command in [
        "consumer-group create billing",
        "endpoint create storage archive --container archive --batch-interval 60s",
        "route create telemetry --endpoint events --endpoint archive",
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
        end = time.monotonic() + CHART_SECONDS * 0.7
        while time.monotonic() < end:
            hub.registry.request(
                "POST", f"/twins/cooler-lyon-{random.randint(1, 400)}/methods", {"methodName": "defrost"}
            )
            time.sleep(random.expovariate(5))
        person = new_person()
        person.sign_in(hub.service)
        person.sees("firmware-4.3", "Changes")
        person.check("fleet")
        person.page.set_viewport_size({"width": 1440, "height": 930})
        person.page.screenshot(path=PICTURE)
