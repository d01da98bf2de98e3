"""A session repeats its telemetry for a new leader. An event log then has a message twice, but a table must not."""

import asyncio

from chosen_nodes import ChosenNodesHub
from commands import ironhub
from mqtt import Mqtt
from postgres import Postgres
from raw_kafka import LATEST, Kafka
from stalled_disk import stall_disk
from waiting import LIMIT, until

HUB = ChosenNodesHub
HUB_PARTITIONS = 1


async def test_a_message_that_two_leaders_have_stored_is_one_row(hub):
    with Postgres(fsync="off") as database:
        place = ["--url", database.url("?sslmode=disable"), "--table", "telemetry"]
        ironhub(hub.at(2), "endpoint", "create", "postgres", "db", *place, "--create-table", "--route")
        device = hub.at(2).device("meter")
        hub.transfer(0, 2)
        hub.transfer(1, 1)
        sender = await Mqtt.connect(device)
        await sender.send_acked(device.topic, "[1]")
        reader = Kafka.connect(hub.at(2))
        until(lambda: reader.fetch(0).offsets, "the first event")
        with stall_disk(hub.nodes[0]):
            acknowledged = sender.publish(device.topic, "[2]")
            until(lambda: reader.fetch(1, wait_ms=500).offsets, "the commit by the followers")
            # The leader gives up its partition because of its disk, without an answer.
            await asyncio.wait_for(acknowledged, LIMIT)
        await sender.send_acked(device.topic, "[3]")
        assert reader.find_offset(LATEST)[0] == 4, "the test must cause a repeat"
        until(lambda: database.count("telemetry WHERE body = '[3]'"), "the last row")
        assert database.run("SELECT body FROM telemetry ORDER BY time, id").split() == ["[1]", "[2]", "[3]"]
        await sender.disconnect()
