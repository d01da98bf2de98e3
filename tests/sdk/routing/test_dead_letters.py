"""A message that a webhook rejects becomes a dead letter at once, and a fault of its server makes none."""

import pytest

import eventhub
from commands import ironhub, ironhub_json
from monitoring import problems
from routing import body, event_log, health, put, route, send, webhook_routing
from waiting import until


@pytest.fixture(autouse=True)
def no_routes(hub):
    put(hub, {})


def rejecting(status, takes_empty=True):
    def answer(_, events):
        return status if any(body(event) == "bad" for event in events) or not (events or takes_empty) else 200

    return answer


def until_dead_letters(hub, count):
    until(lambda: health(hub, "hook")["waitingDeadLetters"] == count, lambda: f"{count} in {health(hub, 'hook')}")


@pytest.mark.parametrize(("status", "takes_empty"), [(422, True), (400, False)])
async def test_rejected_messages_hold_up_no_others_and_stay_a_problem(hub, device, webhook, status, takes_empty):
    server = webhook(rejecting(status, takes_empty))
    # With this delay, a single pause would outlast the test.
    put(hub, webhook_routing(server, isPaused=True, retryDelayInSeconds=600))
    await send(device, "1", "bad", "bad", "2", "3", "bad", "4")
    ironhub(hub, "endpoint", "resume", "hook")
    until_dead_letters(hub, 3)
    server.wait_for(4)
    assert [body(event) for event in server.accepted] == list("1234")
    assert health(hub, "hook")["healthStatus"] == "healthy"
    assert [problem["subject"] for problem in problems(hub, "DeadLetters")] == ["hook"]
    letters = ironhub_json(hub, "endpoint", "dead-letters", "hook")
    assert [it["body"] for it in letters] == ["bad"] * 3
    trace = ironhub_json(hub, "message", "trace", device.id, letters[0]["key"])
    assert [(it["name"], it["state"]) for it in trace["destinations"]] == [("hook", "deadLettered")]

    ironhub(hub, "endpoint", "discard", "hook")
    assert not problems(hub, "DeadLetters") and ironhub_json(hub, "endpoint", "dead-letters", "hook") == []


@pytest.mark.parametrize("status", [400, 404, 500])
def test_a_server_that_refuses_everything_causes_no_dead_letter(hub, device, webhook, status):
    server = webhook(lambda *_: status)
    put(hub, webhook_routing(server, isPaused=True, retryDelayInSeconds=600))
    eventhub.send(device, 5)
    ironhub(hub, "endpoint", "resume", "hook")
    for attempts in range(1, 5):
        until(lambda count=attempts: health(hub, "hook")["failedAttempts"] == count, "the next failure")
        if attempts == 4:
            server.answers = lambda *_: 200
        ironhub(hub, "endpoint", "retry", "hook")
    assert [body(event) for event in server.wait_for(5)] == list("01234")
    assert health(hub, "hook")["waitingDeadLetters"] == 0


def test_an_endpoint_with_the_name_of_a_deleted_one_starts_without_failures(hub, device, webhook):
    document = webhook_routing(webhook(lambda *_: 500), retryDelayInSeconds=600)
    for _ in range(5):
        put(hub, document)
        assert health(hub, "hook")["failedAttempts"] == 0
        eventhub.send(device, 1)
        until(lambda: health(hub, "hook")["failedAttempts"] == 1, "the failure")
        put(hub, {})


async def test_dead_letters_stay_with_a_webhook_that_gets_other_logs(hub, device, webhook):
    server = webhook(rejecting(400))
    document = webhook_routing(server)
    put(hub, {**document, "endpoints": {**document["endpoints"], "eventHubs": [{"name": "a"}, {"name": "b"}]}})
    for count, log in enumerate("ab", 1):
        await send(device, "bad")
        until_dead_letters(hub, count)
        ironhub(hub, "endpoint", "update", "hook", "--dead-letters", log)
    assert len(ironhub_json(hub, "endpoint", "dead-letters", "hook")) == 2
    server.answers = lambda *_: 200
    ironhub(hub, "endpoint", "redeliver", "hook")
    server.wait_for(2)
    until_dead_letters(hub, 0)


async def test_a_device_cannot_imitate_a_dead_letter(hub, device, webhook):
    document = webhook_routing(webhook(), deadLetterEndpointName="mixed")
    document["endpoints"] |= event_log("mixed")["endpoints"]
    put(hub, {**document, "routes": [route("r", "DeviceMessages", "mixed")]})
    marks = "&".join(f"iothub-deadletter-{name}=hook" for name in ("endpoint", "reason", "attempts", "enqueuedtime"))
    await send(device, "forged", properties=marks)
    assert hub.registry.request("POST", "/routing/endpoints/hook/redeliver").json["count"] == 0


def test_a_storage_endpoint_has_an_empty_list_of_dead_letters(hub):
    ironhub(hub, "endpoint", "create", "storage", "store", "--container", "archive")
    assert ironhub_json(hub, "endpoint", "dead-letters", "store") == []
