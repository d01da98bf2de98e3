"""Messages that a webhook has not accepted become dead letters before the retention deletes them."""

import eventhub
from commands import ironhub
from hub import OneNodeHub
from routing import body, health, put, webhook_routing
from shifted_clock import shift_clock
from waiting import until


def test_one_failed_attempt_moves_all_overdue_messages_and_no_newer_one(tmp_path, webhook):
    hook = webhook(lambda number, _: 200 if number else 503)
    hub = OneNodeHub(tmp_path / "data", tmp_path / "hub.log")
    hub.env = shift_clock(tmp_path, -23 * 3600)
    try:
        put(hub.start(), webhook_routing(hook, isPaused=True))
        ironhub(hub, "endpoint", "create", "event-log", "dead")
        ironhub(hub, "endpoint", "update", "hook", "--dead-letters", "dead")
        device = hub.device("sensor")
        # More than two requests can hold.
        eventhub.send(device, 250)
        hub.stop()
        hub.env = {}
        hub.start()
        eventhub.send(device, 2)
        ironhub(hub, "endpoint", "resume", "hook")
        assert [body(event) for event in hook.wait_for(2)] == ["0", "1"]
        until(lambda: health(hub, "hook")["waitingDeadLetters"] == 250, "the dead letters")
    finally:
        hub.stop()
