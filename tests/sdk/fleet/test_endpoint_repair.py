"""A failing webhook is examined and repaired without the loss of a message."""

import pytest

import eventhub
from commands import ironhub, ironhub_json
from monitoring import get, problems
from routing import body, health, put, webhook_routing
from test_outbound import Server
from waiting import until


@pytest.fixture(autouse=True)
def without_endpoints(hub):
    put(hub, {})


def until_failing(hub):
    until(lambda: health(hub, "hook")["nextAttemptTime"], "a failed attempt")
    return ironhub_json(hub, "endpoint", "status", "hook")


def test_the_backlog_follows_a_new_url_with_the_old_secret(hub, device, webhook):
    broken, good = Server({"POST": (503, {}, b"no database for Bearer token-of-a-test")}), webhook()
    put(hub, webhook_routing(good, url=broken.address, headers={"Authorization": "Bearer token-of-a-test"}))
    eventhub.send(device, 5)
    state = until_failing(hub)
    assert state["lastResponse"]["body"].startswith("no database") and "token-of" not in str(state)
    assert "no database" not in str(get(hub, "/status")), "viewers can read the status"
    assert (state["backlog"], state["giveUpTime"]) == (5, None)
    assert "503" in ironhub(hub, "endpoint", "test", "hook", expect=1)

    for action in ["test", "update"]:
        assert "header Authorization" in ironhub(hub, "endpoint", action, "hook", "--url", good.url, expect=1)
        assert not good.accepted
        ironhub(hub, "endpoint", action, "hook", "--url", good.url, "--no-header", "Authorization")
    assert [body(event) for event in good.wait_for(5)] == list("01234")
    assert not any("authorization" in map(str.lower, headers) for _, headers, _ in good.requests)
    broken.close()


def test_an_edited_webhook_is_healthy_only_after_a_delivery(hub, device, webhook):
    put(hub, webhook_routing(webhook(lambda *_: 503), maxDeliveryCount=1))
    eventhub.send(device, 1)
    until(lambda: health(hub, "hook")["deadLettered"], "the failed attempt")
    ironhub(hub, "endpoint", "update", "hook", "--url", webhook().url)
    until(lambda: health(hub, "hook")["healthStatus"] == "unknown", "the end of the failure")
    assert health(hub, "hook")["lastResponse"] is None, "that was the response of another server"
    eventhub.send(device, 1)
    until(lambda: health(hub, "hook")["healthStatus"] == "healthy", "a delivery")


def test_a_paused_endpoint_keeps_its_messages_and_repeats_none(hub, device, webhook):
    hook = webhook()
    put(hub, webhook_routing(hook))
    eventhub.send(device, 2)
    until(lambda: health(hub, "hook")["backlog"] == 0, "the first deliveries")
    ironhub(hub, "endpoint", "pause", "hook")
    eventhub.send(device, 3)
    ironhub(hub, "endpoint", "update", "hook", "--timeout", "9s")
    [problem] = until(lambda: problems(hub, "EndpointPaused"), "the problem")
    assert "Messages that wait: 3." in problem["advice"] and len(hook.accepted) == 2
    ironhub(hub, "endpoint", "resume", "hook")
    hook.wait_for(5)
    assert [body(event) for event in hook.accepted] == list("01012")


def test_a_retry_ends_a_long_pause(hub, device, webhook):
    hook = webhook(lambda number, _: 200 if number else 503)
    put(hub, webhook_routing(hook, retryDelayInSeconds=600))
    eventhub.send(device, 1)
    until_failing(hub)
    ironhub(hub, "endpoint", "retry", "hook")
    hook.wait_for(1)


def test_dead_letters_are_sent_again_once(hub, device, webhook):
    hook = webhook(lambda *_: 500)
    put(hub, webhook_routing(hook))
    ironhub(hub, "endpoint", "create", "event-log", "dead")
    ironhub(hub, "endpoint", "update", "hook", "--dead-letters", "dead", "--attempts", "1")
    eventhub.send(device, 4)
    until(lambda: health(hub, "hook")["waitingDeadLetters"] == 4, "the dead letters")
    letters = ironhub_json(hub, "endpoint", "dead-letters", "hook")
    assert [(one["body"], one["deadLetterReason"]) for one in letters] == [(n, "HTTP status 500") for n in "3210"]

    hook.answers = lambda *_: 200
    ironhub(hub, "endpoint", "redeliver", "hook")
    assert [body(event) for event in hook.wait_for(4)] == list("0123")
    assert "deadletter" not in str(hook.accepted) and device.id in str(hook.accepted[0])
    assert hub.registry.request("POST", "/routing/endpoints/hook/redeliver").json == {"count": 0, "before": None}


def test_a_storage_endpoint_is_tested_with_a_blob(hub):
    ironhub(hub, "endpoint", "create", "storage", "store", "--container", "archive")
    ironhub(hub, "endpoint", "test", "store")
    assert [entry["name"] for entry in get(hub, "/storage/containers/archive")["entries"]] == ["_ironhub-test"]
