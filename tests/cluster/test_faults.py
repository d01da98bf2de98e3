"""Injects one fault of each kind under load. The last test checks all requests."""

import pytest

from faults import FAULTS, list_kinds


@pytest.mark.parametrize("kind", list_kinds(3))
def test_hub_recovers(campaign, kind):
    # One node is cut off until it closes its clients.
    campaign.inject(FAULTS[kind], is_long=kind == "partition")


def test_no_promise_was_broken(campaign):
    campaign.stop_clients()
    problems, details = campaign.check()
    assert not problems, "\n".join(problems)
    assert details["telemetry"]["acknowledged"] > 500
    assert details["files"]["upload"] and details["checkpoints"]["resume"] and details["leases"]["acquire"]
    assert (
        details["connections"]["closed_by_lost_nodes"]
        and details["presence"]["events"]
        and details["presence"]["queries"]
    )
    assert details["reported"]["acknowledged"] and details["desired"]["notifications"] and details["methods"]["arrived"]
    assert details["kafka"]["fetched"] > 500 and details["endpoint"]["posted"] > 500
