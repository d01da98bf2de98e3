"""The epochs of event receivers and the limit of five count across all nodes, also after the leader has moved."""

import itertools

import pytest

import eventhub
from chosen_nodes import ChosenNodesHub, Move
from eventhub import Receiver
from waiting import until

HUB = ChosenNodesHub
HUB_PARTITIONS = 1
names = itertools.count(1)
event_counts = itertools.count(1)


@pytest.fixture(params=Move.KINDS)
def move(hub, request):
    yield Move(hub, 1, request.param)
    hub.start()


def stop(receiver):
    """Keeps the SDK from trying again after an error, without waiting for its thread."""
    receiver.client.close()


class Group:
    """A new consumer group, and its receivers."""

    def __init__(self, hub):
        self.hub = hub
        self.name = f"group-{next(names)}"
        self.receivers = []
        self.device = hub.at(3).device(self.name)
        assert hub.registry.request("PUT", f"/consumerGroups/{self.name}").status == 200

    def receive(self, number, epoch=None):
        self.receivers.append(Receiver(self.hub.at(number), "0", {"group": self.name}, owner_level=epoch))
        return self.receivers[-1]

    def assert_receiving(self, *receivers):
        """Sends an event. These receivers must have each event of the partition once, and no error."""
        eventhub.send(self.device, 1)
        count = next(event_counts)
        for receiver in receivers:
            assert [event["sequence"] for event in receiver.wait_for(count)] == list(range(count))

    def assert_refused(self, number, reason, epoch=None):
        receiver = self.receive(number, epoch)
        assert reason in str(receiver.wait_for_error())
        assert not receiver.events
        stop(receiver)


@pytest.fixture
def group(hub, move):
    created = Group(hub)
    yield created
    eventhub.close_all(created.receivers)


def test_highest_epoch_wins(move, group):
    first = group.receive(move.numbers[0], epoch=1)
    group.assert_receiving(first)
    second = group.receive(3, epoch=2)
    assert "higher epoch of '2'" in str(first.wait_for_error())
    stop(first)
    group.assert_receiving(second)
    move()
    group.assert_refused(2, "higher epoch '2' already exists", epoch=1)
    group.assert_receiving(second)
    third = group.receive(2, epoch=3)
    assert "higher epoch of '3'" in str(second.wait_for_error())
    group.assert_receiving(third)


def test_sixth_receiver_is_refused_until_another_one_leaves(move, group):
    receivers = [group.receive(number) for number in itertools.islice(itertools.cycle(move.numbers), 5)]
    group.assert_receiving(*receivers)
    group.assert_refused(3, "maximum number of allowed receivers")
    move()
    group.assert_refused(2, "maximum number of allowed receivers")
    group.assert_receiving(*receivers)
    receivers.pop(0).close()
    # The leader learns a moment later that the receiver has left.
    newest = until(lambda: eventhub.try_to_receive(group.receive(3)), "a free place")
    group.assert_receiving(*receivers, newest)
