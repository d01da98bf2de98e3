"""The connections of devices that register have limits of their own."""

import asyncio

import pytest

from enrollments import Applicant, Enrollment, new_id, new_key
from hub import OneNodeHub


async def test_only_a_limited_number_of_connections_of_enabled_enrollments_stay(tmp_path):
    hub = OneNodeHub(
        tmp_path / "data", tmp_path / "hub.log", "--limits-connections", "64", "--limits-handshake-seconds", "4"
    )
    try:
        group, disabled = (
            Enrollment(hub.start(), group=True),
            Enrollment(hub, group=True, provisioningStatus="disabled"),
        )
        flood = [await group.device().connect() for _ in range(12)]
        by_hand = await Enrollment(hub).device().connect()
        silent = await Enrollment(hub).device().connect(keep_alive=3)
        revoked = await disabled.device().connect()
        assert (await revoked.poll({"operationId": "1"}))[1]["status"] == "disabled"
        stranger = Applicant(hub, new_id(), new_key())
        await asyncio.gather(
            *(client.until_closed() for client in (await stranger.connect(), revoked, silent, *flood[8:]))
        )
        assert [entry["result"] for entry in stranger.log()] == ["not_enrolled"]
        for client in (by_hand, *flood[:8]):
            await client.ping()
        assert (await by_hand.ask_to_register())[1]["status"] == "assigning"
        for client in (by_hand, *flood[:8]):
            await client.disconnect()
    finally:
        hub.stop()


async def test_stranger_cannot_subscribe_to_thousands_of_filters(hub):
    client = await Applicant(hub, new_id(), new_key()).connect()
    with pytest.raises(ConnectionError):
        await client.subscribe(*["#"] * 20_000)
