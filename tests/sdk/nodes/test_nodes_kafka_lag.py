"""A Kafka consumer that is told that its offset is out of range skips events. A replica that lags must not cause this."""

import time

from confluent_kafka import KafkaError

import eventhub
from chosen_nodes import ChosenNodesHub
from mqtt import Mqtt
from raw_kafka import LATEST, Kafka
from stalled_disk import stall_disk
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 1


def read(client, offset):
    """Returns the next offsets. Like all clients, it retries while the partition has no leader."""

    def fetch():
        fetched = client.fetch(offset, wait_ms=500)
        assert fetched.error in (0, KafkaError.NOT_LEADER_FOR_PARTITION)
        return fetched.offsets

    return until(fetch, f"the event {offset}")


def test_consumer_ahead_of_a_replica_gets_its_events(hub):
    device = hub.at(1).device("meter")
    for partition in (0, 1):
        hub.transfer(partition, 1)
    client = Kafka.connect(hub.at(3))
    with stall_disk(hub.nodes[2]):
        eventhub.send(device, 5)
        assert read(client, 3) == [3, 4]
        eventhub.send(device, 1)
        assert read(client, 5) == [5]
        assert client.fetch(7).error == KafkaError.OFFSET_OUT_OF_RANGE


async def test_consumer_ahead_of_the_leader_keeps_its_position(hub):
    """Two followers can commit and apply an event before the leader has written it."""
    device = hub.at(1).device("pump")
    hub.transfer(1, 1)
    sender = await Mqtt.connect(device)
    await sender.send_acked(device.topic, "first")
    before, after = Kafka.connect(hub.at(2)), Kafka.connect(hub.at(3))
    end, _ = before.find_offset(LATEST)
    assert read(before, end - 1) == [end - 1]
    with stall_disk(hub.nodes[0]):
        sender.publish(device.topic, "second", qos=0)
        assert read(before, end) == [end]
        after.send_fetch({0: end + 1})
        # The request must reach the leader now. It can answer only after the write.
        time.sleep(0.2)
    assert after.receive_fetch()[0].error in (0, KafkaError.NOT_LEADER_FOR_PARTITION)
    await sender.disconnect()
