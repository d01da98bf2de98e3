"""Injects one fault of each kind under load. The last test checks all requests."""

import pytest

from check import check_all
from faults import FAULTS


@pytest.mark.parametrize("kind", FAULTS)
def test_hub_recovers(campaign, kind):
    campaign.inject(FAULTS[kind], quiet=1)


def test_no_promise_was_broken(campaign):
    campaign.stop_clients()
    problems, details = check_all(campaign.cluster)
    assert not problems, "\n".join(problems)
    assert details["telemetry"]["acknowledged"] > 500
    assert details["files"]["upload"] and details["checkpoints"]["resume"] and details["leases"]["acquire"]
