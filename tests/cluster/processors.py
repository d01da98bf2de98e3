"""Event processors of the SDKs for Python, Node and Java, each with a consumer group of its own. This file is the one in Python."""

import os
import re
import subprocess
import sys

from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore

import node_client
from load_consumers import Client
from processor import new_container

LANGUAGES = ("python", "node", "java")


class Processor:
    def __init__(self, cluster, language):
        self.cluster, self.language = cluster, language
        self.output = cluster.directory / f"processor-{language}.events"
        cluster.command("consumer-group", "create", language)
        new_container(cluster, language)
        self.start()

    def start(self):
        hub, java = self.cluster, os.environ["IRONHUB_SDK_JAVA"]
        program = {
            "python": [sys.executable, __file__],
            "node": node_client.command("processor.mjs"),
            "java": [
                "java",
                "-Xmx256m",
                "-XX:TieredStopAtLevel=1",
                "-cp",
                f"{java}/classes:{java}/jars/*",
                "Processor",
            ],
        }[self.language]
        with self.output.open("a") as output, self.output.with_suffix(".log").open("a") as log:
            arguments = [hub.events, self.language, hub.storage, self.language, hub.ca]
            self.process = subprocess.Popen(
                [*program, *arguments], stdout=output, stderr=log, env=node_client.environment(hub)
            )

    def stop(self):
        self.process.kill()
        self.process.wait()

    def count_missing(self, last_numbers):
        assert self.process.poll() is None, f"the processor in {self.language} has ended"
        read = set(re.findall(r"^(\d+) (\d+)$", self.output.read_text(), re.MULTILINE))
        return sum((name, str(number)) not in read for name, last in last_numbers.items() for number in range(last + 1))


def main(events, group, storage, container, ca):
    # The client waits 0.2 s for each idle partition in turn, so it cannot keep up with single events.
    def on_batch(context, batch):
        for event in batch:
            os.write(1, f"{context.partition_id} {event.sequence_number}\n".encode())
        if batch:
            context.update_checkpoint()

    Client.from_connection_string(
        events,
        consumer_group=group,
        connection_verify=ca,
        checkpoint_store=BlobCheckpointStore.from_connection_string(storage, container, connection_verify=ca),
        load_balancing_interval=3,
        partition_ownership_expiration_interval=15,
    ).receive_batch(on_batch, max_batch_size=1000, prefetch=3000, starting_position="-1")


if __name__ == "__main__":
    main(*sys.argv[1:])
