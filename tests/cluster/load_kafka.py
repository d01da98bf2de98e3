"""Kafka consumers that share the partitions in a group, through librdkafka. They record each event that they get."""

import random
import threading
import time
import zlib

from confluent_kafka import Consumer, KafkaException

import kafka_settings
from load import Load

# A consumer that starts again must continue at the offsets of its group.
LIFE_SECONDS = (30, 90)


def consume(load: Load) -> None:
    settings = {"group.id": "campaign", "auto.offset.reset": "earliest", "session.timeout.ms": 10_000, "log_level": 2}
    consumer = Consumer({**kafka_settings.confluent(load), **settings})
    consumer.subscribe([kafka_settings.topic(load)])
    end = time.monotonic() + random.uniform(*LIFE_SECONDS)
    while time.monotonic() < end and not load.ended.is_set():
        for record in consumer.consume(500, timeout=0.5):
            if not record.error():
                load.history.note("fetched", str(record.partition()), [record.offset(), zlib.crc32(record.value())])
    consumer.close()


def keep_consuming(load: Load) -> None:
    while not load.ended.is_set():
        try:
            consume(load)
        except KafkaException as error:
            load.history.note("kafka-error", "", str(error)[:200])
            load.ended.wait(1)


if __name__ == "__main__":
    kafka_load = Load()
    consumers = [threading.Thread(target=keep_consuming, args=[kafka_load]) for _ in range(2)]
    for thread in consumers:
        thread.start()
    for thread in consumers:
        thread.join()
