"""Lets several pytest processes share one run: each takes the next file that no other one has taken.

IRONHUB_SDK_SHARED names a directory of the run. It gets an entry for each file that was taken.
"""

import os
import time
from collections import defaultdict
from itertools import zip_longest
from pathlib import Path

import pytest

# These files run longest. They start first, so that all processes end at about the same time.
LONGEST = [
    "test_fault_injection.py",
    "test_java.py",
    "test_backup.py",
    "test_console_devices.py",
    "test_console_hub.py",
    "test_console_fleet.py",
    "test_raw_telemetry.py",
    "test_checkpoints.py",
    "test_kill_jobs.py",
    "test_last_words.py",
    "test_raw_connection.py",
    "test_cli_simulate_restart.py",
    "test_raw_commands.py",
    "test_routing_elsewhere.py",
    "test_raw_service.py",
]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Prints the error of a failed test at once. A run that is stopped for its length never reaches its summary."""
    report = yield
    if report.failed and os.environ.get("IRONHUB_SDK_SHARED"):
        error = [line[1:] for line in report.longreprtext.splitlines() if line.startswith("E ")]
        terminal = item.config.pluginmanager.get_plugin("terminalreporter")
        terminal.write_line("\n".join([f"{report.nodeid} failed in its {report.when}:", *error[:10]]))
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    shared = os.environ.get("IRONHUB_SDK_SHARED")
    if not shared or session.testsfailed:
        # The loop of pytest runs all tests, or reports that files could not be imported.
        return None
    files = defaultdict(list)
    for item in session.items:
        files[item.path.name].append(item)
    for name in sorted(files, key=lambda name: LONGEST.index(name) if name in LONGEST else len(LONGEST)):
        entry = Path(shared, name)
        try:
            entry.touch(exist_ok=False)
        except FileExistsError:
            continue
        start = time.monotonic()
        for item, following in zip_longest(files[name], files[name][1:]):
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        entry.write_text(f"{time.monotonic() - start:5.0f} s {name}\n")
    return True
