"""An event processor of the Python SDK, with its checkpoints in the hub's storage."""

import threading

from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore
from azure.storage.blob import ContainerClient

import eventhub
from waiting import LIMIT, until

GROUP = "$Default"


class Processor:
    """A Python consumer that balances partitions with others and checkpoints every event."""

    def __init__(self, hub, container, group):
        store = BlobCheckpointStore.from_connection_string(hub.storage, container, connection_verify=hub.ca)
        self.client = eventhub.client(
            hub,
            group=group,
            checkpoint_store=store,
            load_balancing_interval=1,
            partition_ownership_expiration_interval=6,
        )
        self.bodies = []
        self.first_numbers = {}
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self):
        # This error is expected when the other consumer takes a partition.
        self.client.receive(on_event=self.on_event, on_error=lambda *_: None, starting_position="-1", max_wait_time=1)

    def on_event(self, context, event):
        if event is not None:
            self.first_numbers.setdefault(context.partition_id, event.sequence_number)
            self.bodies.append(b"".join(event.body).decode(errors="replace"))
            context.update_checkpoint(event)

    def close(self):
        self.client.close()
        self.thread.join(LIMIT)


def new_container(hub, name):
    with ContainerClient.from_connection_string(hub.storage, name, connection_verify=hub.ca) as client:
        client.create_container()
    return name


def state(hub, container, group=GROUP):
    """Returns the contents of a checkpoint store: the partitions of each owner, and the sequence number of each
    checkpoint."""
    namespace, entity = "127.0.0.1", eventhub.entity(hub)
    with BlobCheckpointStore.from_connection_string(hub.storage, container, connection_verify=hub.ca) as store:
        owners = {}
        for one in store.list_ownership(namespace, entity, group):
            owners.setdefault(one["owner_id"], []).append(one["partition_id"])
        checkpoints = store.list_checkpoints(namespace, entity, group)
        return owners, {one["partition_id"]: one["sequence_number"] for one in checkpoints}


def caught_up(hub, container, group=GROUP):
    """Waits until every partition's checkpoint is its last event."""
    last = {partition: number for partition, number in eventhub.last_numbers(hub).items() if number >= 0}
    until(
        lambda: state(hub, container, group)[1] == last,
        lambda: f"checkpoints at {last}; they are {state(hub, container, group)[1]}",
    )
