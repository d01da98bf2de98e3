"""A member of a group, with the client that the argument names. ../member_programs.py describes its input and output."""

import asyncio
import logging
import os
import signal
import ssl
import struct
import sys
import threading

SERVER, PASSWORD, TOPIC, GROUP = (os.environ[f"KAFKA_{name}"] for name in ("SERVER", "PASSWORD", "TOPIC", "GROUP"))
CA = os.environ["SSL_CERT_FILE"]
# kafka-python and aiokafka use the same names.
SETTINGS = {
    "bootstrap_servers": SERVER,
    "security_protocol": "SASL_SSL",
    "ssl_context": ssl.create_default_context(cafile=CA),
    "sasl_mechanism": "PLAIN",
    "sasl_plain_username": "$ConnectionString",
    "sasl_plain_password": PASSWORD,
    "group_id": GROUP,
    "auto_offset_reset": "earliest",
    "session_timeout_ms": 10_000,
}
stopping = threading.Event()


def report(*words):
    os.write(1, f"{os.getpid()} {' '.join(map(str, words))}\n".encode())


def report_assignment(generation, partitions):
    for one in partitions:
        report("assigned", one.partition)
        report("owns", one.partition, generation)


def report_records(batches):
    for records in batches.values():
        for record in records:
            report("read", record.partition, record.offset, record.value.decode())


def run_confluent_kafka(settings):
    from confluent_kafka import Consumer

    def on_assign(consumer, partitions):
        # librdkafka shows the generation only in this serialized form.
        version, generation = struct.unpack_from("=7si", consumer.consumer_group_metadata())
        assert version == b"CGMDv2:", version
        report_assignment(generation, partitions)

    def on_commit(error, partitions):
        for one in partitions:
            if not error and not one.error and one.offset >= 0:
                report("committed", one.partition, one.offset)

    consumer = Consumer(
        {
            "bootstrap.servers": SERVER,
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": CA,
            "sasl.mechanism": "PLAIN",
            "sasl.username": "$ConnectionString",
            "sasl.password": PASSWORD,
            "group.id": GROUP,
            "auto.offset.reset": "earliest",
            "session.timeout.ms": 10_000,
            "on_commit": on_commit,
            **settings,
        }
    )
    consumer.subscribe([TOPIC], on_assign=on_assign)
    while not stopping.is_set():
        message = consumer.poll(0.5)
        if message is None:
            continue
        if message.error():
            logging.error(message.error())
        else:
            report("read", message.partition(), message.offset(), message.value().decode())
    consumer.close()


def run_kafka_python():
    from kafka import ConsumerRebalanceListener, KafkaConsumer

    class Listener(ConsumerRebalanceListener):
        def on_partitions_assigned(self, assigned):
            report_assignment(consumer.group_metadata().generation_id, assigned)

        def on_partitions_revoked(self, revoked):
            pass

    def on_commit(offsets, result):
        if not isinstance(result, Exception):
            for key, committed in offsets.items():
                report("committed", key.partition, committed.offset)

    consumer = KafkaConsumer(**SETTINGS, default_offset_commit_callback=on_commit)
    consumer.subscribe([TOPIC], listener=Listener())
    while not stopping.is_set():
        report_records(consumer.poll(500))
    consumer.close()


async def run_aiokafka():
    from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener

    class Listener(ConsumerRebalanceListener):
        def on_partitions_assigned(self, assigned):
            # No public method returns the generation.
            report_assignment(consumer._coordinator.generation, assigned)

        def on_partitions_revoked(self, revoked):
            pass

    consumer = AIOKafkaConsumer(**SETTINGS)
    consumer.subscribe([TOPIC], listener=Listener())
    async with consumer:
        while not stopping.is_set():
            report_records(await consumer.getmany(timeout_ms=500))


logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
match sys.argv[1]:
    case "confluent-kafka":
        run_confluent_kafka({})
    case "confluent-kafka-batching":
        run_confluent_kafka({"fetch.min.bytes": 65_536})
    case "kafka-python":
        run_kafka_python()
    case "aiokafka":
        asyncio.run(run_aiokafka())
