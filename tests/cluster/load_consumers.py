"""Event processors that share the partitions and store checkpoints in the hub, through Azure's SDK for Python."""

import random
import threading

from azure.eventhub import EventHubConsumerClient, TransportType
from azure.eventhub.extensions.checkpointstoreblob import BlobCheckpointStore

from blobs import CONTAINER, client_options
from history import OK, RESTORE_JUMP_MIN
from load_storage import StorageLoad

# A checkpoint for each event would cost more than the event.
EVENTS_PER_CHECKPOINT = 25
# The SDK continues after most faults without its checkpoints, so the processors also restart.
LIFE_SECONDS = (30, 90)
# The SDK serves its partitions in turns, waits this long at each idle one, and needs ten turns to open another. With its default of
# 0.2 s, that takes 27 s beside 15 idle partitions, so that a processor can end before it has opened those of a doubling.
SOCKET_TIMEOUT_SECONDS = 0.02


class Store(BlobCheckpointStore):
    """Remembers when it last began to read the checkpoints."""

    history = None
    listed = 0

    def list_checkpoints(self, *arguments, **options):
        self.listed = self.history.now()
        return super().list_checkpoints(*arguments, **options)


class Client(EventHubConsumerClient):
    """Has no keep-alive threads. They read from the socket beside the receiving thread, so that the SDK (5.15.1) can change the order
    of events, and store a checkpoint beyond an event that it never hands over."""

    def _create_consumer(self, *arguments, **options):
        consumer = super()._create_consumer(*arguments, **options)
        assert consumer._keep_alive, "the SDK has changed; check whether this class is still needed"
        consumer._keep_alive = None
        return consumer


class Processor:
    """Records each event that it processes, each checkpoint, and where it continues after it has claimed a partition."""

    def __init__(self, load, store):
        self.load = load
        self.store = store
        self.listed = {}
        # The last sequence number of each partition that this processor reads.
        self.last = {}

    def on_claim(self, context):
        self.listed[context.partition_id] = self.store.listed

    def on_close(self, context, _reason):
        self.last.pop(context.partition_id, None)

    def on_event(self, context, event):
        if event is None:
            return
        partition, number = context.partition_id, event.sequence_number
        if partition not in self.last:
            request = self.load.history.begin("resume", partition, time=self.listed.get(partition, 0))
            self.load.history.end(request, OK, number - 1 if number else None)
        elif 1 < number - self.last[partition] < RESTORE_JUMP_MIN:
            self.load.history.note("jumped", partition, [self.last[partition], number])
        self.last[partition] = number
        self.load.history.note("processed", partition, number)
        if number % EVENTS_PER_CHECKPOINT == 0:
            self.load.record("checkpoint", partition, number, context.update_checkpoint, event)

    def run(self):
        client = Client.from_connection_string(
            self.load.events,
            consumer_group="$Default",
            connection_verify=self.load.ca,
            checkpoint_store=self.store,
            transport_type=TransportType.Amqp,
            socket_timeout=SOCKET_TIMEOUT_SECONDS,
            load_balancing_interval=3,
            partition_ownership_expiration_interval=15,
        )
        threading.Timer(random.uniform(*LIFE_SECONDS), client.close).start()
        client.receive(
            on_event=self.on_event,
            on_partition_initialize=self.on_claim,
            on_partition_close=self.on_close,
            on_error=lambda *_: None,
            starting_position="-1",
        )


def run_processors(load):
    while not load.ended.is_set():
        try:
            store = Store.from_connection_string(load.storage, CONTAINER, **client_options(load, seconds=5))
            store.history = load.history
            Processor(load, store).run()
        except Exception as error:  # noqa: BLE001 - after a lost connection, the processor starts again
            load.history.note("processor-error", "", f"{type(error).__name__}: {error}"[:200])
            load.ended.wait(1)


def main():
    load = StorageLoad()
    load.create_container()
    load.run_threads([lambda: run_processors(load)] * 2, grace=1)


if __name__ == "__main__":
    main()
