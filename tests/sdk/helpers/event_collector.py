"""Collects all events of a hub while the tests of one file run."""

from eventhub import Receiver, client, close_all
from waiting import until


class EventCollector:
    """Receives from the beginning of every partition."""

    def __init__(self, hub):
        with client(hub) as reader:
            self.receivers = [Receiver(hub, partition) for partition in reader.get_partition_ids()]

    def wait_for(self, device_id, count):
        """Waits until a device has `count` events; returns them in log order."""

        def found():
            for receiver in self.receivers:
                assert not receiver.errors, receiver.errors
            everything = [event for receiver in self.receivers for event in list(receiver.events)]
            return [event for event in everything if event["device"] == device_id]

        until(lambda: len(found()) >= count, lambda: f"{count} events of {device_id}; there are {len(found())}")
        events = found()
        assert len({event["partition"] for event in events}) <= 1, f"{device_id} has events in several partitions"
        return events

    def close(self):
        close_all(self.receivers)
