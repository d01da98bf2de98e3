"""`ironhub account` and `ironhub topic` (docs/reference/cli.md)."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from commands import first_column, ironhub, ironhub_json
from free_topics import PASSWORD, TopicClient, call, create_account
from test_cli_questions import expect_question
from waiting import until

NOT_AUTHORIZED = 0x87
# Each password is "secret-" and the name. mosquitto_passwd 2.0.11 has written the first two lines, and the reference
# program of Argon2 the third hash.
HASHES = (
    "six:$6$CKW0zip8s1LtpjUX$/78xBV8R9I4FQ27kHjvuY/N6IEBbuNrcTWQgwZAfzPBYx1LRH+IgobDuc9eTjzIJ0byoq9TcoEnysU4iyeTTtQ==\n"
    "seven:$7$101$kMSYlIcDyQayNKuB$"
    "tkmgHUJncvueHHu6BM4UXI3jhYwleQrAi9qpmIkHRUdPM50u2pb0bU+2yTkOAxJuP73Wjgq/sS896tLBsA0qHQ==\n"
    "argon:$argon2id$v=19$m=47104,t=1,p=1$MDEyMzQ1Njc4OWFiY2RlZg$"
    "D9T68dV3KpSVn4kIyUsWhcEOMZ8xHfAK2SW3WABWZ+xdfpXYrJcSEqWDsintj9J3z4RJWdjhd54HRh4u/gClng\n"
)
ACL = """\
topic read public/#
user ann
topic site/#
topic read $SYS/#
user bob
topic read site/open/#
topic site/#
topic deny site/safe
pattern write state/%u/%c
pattern inbox-%u
pattern outbox-%c
"""


def run(hub, line, **options):
    return ironhub(hub, *line.split(), **options)


def is_allowed(hub, question):
    return ironhub_json(hub, "topic", "check", *question.split())["allowed"]


def expect_wrong_password(hub, name, password):
    with pytest.raises(AssertionError, match="Bad user name or password"):
        TopicClient(hub, name, password=password)


def read_access(hub):
    return call(hub, "GET", "/accounts"), call(hub, "GET", "/topics/rules")


@pytest.fixture
def import_line(tmp_path):
    """Writes the files of mosquitto, and returns the command that imports them."""

    def write(group, passwords, acl=None):
        (tmp_path / "passwd").write_text(passwords)
        (tmp_path / "acl").write_text(acl or "")
        line = f"account import --group {group} --password-file {tmp_path}/passwd"
        return line if acl is None else f"{line} --acl-file {tmp_path}/acl"

    return write


def test_one_command_creates_an_account_that_works(hub):
    rules = "--allow home/# --allow-publish out --allow-subscribe in"
    said = run(hub, f"account create home --password-stdin {rules}", text=f"{PASSWORD}\r\n")
    host = re.search("HostName=([^;]+)", hub.service)[1]
    for part in (f"mqtts://{host}:8883", "ca.pem", "--mqtt-listen 0.0.0.0:1883", "read the passwords"):
        assert part in said
    with TopicClient(hub, "home") as client:
        assert [client.subscribe(name) for name in ("home/#", "in", "out", "#")] == [1, 1, *[NOT_AUTHORIZED] * 2]
        client.publish("home/light", "on")
        assert client.next().payload == b"on"
    assert run(hub, "topic check account:home publish out").startswith("allowed")
    assert run(hub, "topic check account:home publish in").startswith("refused: no rule allows")


def test_a_check_names_what_it_cannot_judge(hub):
    create_account(hub, "plugs", "plugs/{clientId}/#")
    for action in ("publish", "subscribe"):
        line = f"topic check account:plugs {action} plugs/one/state"
        assert "give a client id" in run(hub, line)
        assert "give a client id" not in run(hub, f"{line} --client-id two")
        assert run(hub, f"{line} --client-id one").startswith("allowed")
    own = "publish devices/lamp/messages/events/"
    assert "needs no rule for its own topics" in run(hub, f"topic check device:lamp {own}")
    assert "belong to the hub" in run(hub, f"topic check account:plugs {own}")


def test_a_refused_command_changes_nothing(hub, import_line):
    create_account(hub, "taken", "a/#")
    before = read_access(hub)
    for line, text, code, reason in [
        ("account create new --password-stdin --allow a/#/b", "x", 2, "must be the last"),
        ("account create new --password-stdin --allow devices/#", "x", 2, "belong to the hub"),
        ("account create new --password-stdin --allow {deviceId}", "x", 2, "{userName}"),
        ("account create new --password-stdin --allow a", "\n", 2, "must be a password"),
        ("account create taken --password-stdin --allow #", "x", 1, "HTTP 409"),
        ("account update taken", "", 2, "--password-stdin"),
        ("topic allow taken #", "", 2, "account:NAME"),
        ("topic revoke taken", "", 2, "account:NAME"),
        ("topic check shared publish a", "", 2, "WHO must be account:NAME or device:ID"),
        ("topic revoke account:taken a/secret", "", 1, "a/# still allows"),
        ("topic allow account:taken home/%u/#", "", 2, "{userName} instead of %u"),
        ("topic session delete account:taken", "", 2, "client id"),
        (import_line("typo", "new:x", "user new\nusr admin\ntopic #"), "", 2, "acl_file, line 2"),
    ]:
        assert reason in run(hub, line, text=text, expect=code), line
    assert read_access(hub) == before


def test_an_account_is_updated_and_deleted(hub):
    create_account(hub, "meter", "meter/#")
    run(hub, "account update meter --group a --group b --wide-filters")
    with TopicClient(hub, "meter") as client:
        expect_question(hub, "account update meter --no-groups", "can end subscriptions")
        expect_question(hub, "account delete meter", "its rules, and 1 session ")
        run(hub, "account update meter --password-stdin", text="new")
        client.until_closed()
    expect_wrong_password(hub, "meter", PASSWORD)
    until(lambda: "wrong_password" in run(hub, "account log meter"), "the refusal in the log")
    TopicClient(hub, "meter", password="new").close()
    assert "meter\ta,b\tyes\n" in run(hub, "account list")
    run(hub, "account update meter --no-groups --wide-filters=false")
    shown = ironhub_json(hub, "account", "show", "meter")
    assert (shown["groups"], shown["wideFilters"], len(shown["rules"])) == ([], False, 1)
    for _ in range(2):
        run(hub, "account delete meter")
    assert "meter" not in run(hub, "account list") + run(hub, "topic rules")


def test_concurrent_changes_of_the_rules_are_all_kept(hub):
    topics = [f"line{number}/{{deviceId}}" for number in range(6)]
    with ThreadPoolExecutor(12) as pool:
        list(pool.map(lambda topic: run(hub, f"topic allow device:press {topic} --publish"), topics * 2))
    expect_question(hub, f"topic revoke device:press {topics[0]}", f"revokes {topics[0]} from device:press")
    (rule,) = ironhub_json(hub, "topic", "revoke", "device:press", topics[0])
    assert (rule["allow"], sorted(rule["topics"])) == (["publish"], topics[1:])
    assert is_allowed(hub, "device:press publish line1/press")
    run(hub, "topic revoke device:press")
    assert "device:press" not in first_column(hub, "topic", "rules")


def test_a_session_is_shown_and_deleted(hub):
    create_account(hub, "panel", "panel/#")
    with TopicClient(hub, "panel", "hall/1+", version=3, clean=False) as client:
        client.subscribe("panel/+")
        assert run(hub, "topic session list account:panel") == "account:panel\thall/1+\tconnected\t1\t0\t0\n"
        assert "panel/+ (QoS 1)" in run(hub, "topic session show account:panel hall/1+")
        expect_question(hub, "topic session delete account:panel hall/1+", "1 subscription and 0 queued messages")
        run(hub, "topic session delete account:panel hall/1+")
        client.until_closed()
    assert ironhub_json(hub, "topic", "session", "list", "account:panel") == []
    run(hub, "topic session delete account:panel hall/1+")


def test_retained_messages_of_several_pages_are_listed_and_deleted(hub):
    topics = [f"shelf/a/{number:03}" for number in range(101)]
    with TopicClient(hub, create_account(hub, "shelf", "shelf/#")) as client:
        for topic in topics:
            client.client.publish(topic, "x", 1, retain=True)
        client.publish("shelf/b", b"\xff", retain=True)
    assert first_column(hub, "topic", "retained", "list", "shelf/a/+") == topics
    expect_question(hub, "topic retained delete shelf/a/#", "This deletes 101 retained messages.")
    run(hub, "topic retained delete shelf/a/#")
    assert run(hub, "topic retained list") == "shelf/b\taccount:shelf\t1\t1\tbase64:/w==\n"
    assert "Retained messages 1 " in run(hub, "topic status")


def test_watch_shows_messages_without_control_characters(hub):
    with TopicClient(hub, create_account(hub, "door", "door/#")) as client, ThreadPoolExecutor() as pool:
        text, lines = (pool.submit(run, hub, f"topic watch door/+ --count 1 {flag}") for flag in ("", "--json"))
        until(lambda: client.publish("door/1", "open\n") or (text.done() and lines.done()), "both watches to end")
    assert text.result() == "door/1\topen\\n\n"
    assert json.loads(lines.result())["payload"] == "open\n"


def test_a_route_can_have_free_topics_as_its_source(hub):
    run(hub, "route create free --source MqttBrokerMessages --endpoint events")
    assert "free\tenabled\tMqttBrokerMessages" in run(hub, "route list")
    run(hub, "route delete free")


def test_imported_hashes_accept_only_their_passwords(hub, import_line):
    line, before = import_line("hashes", HASHES), read_access(hub)
    assert ironhub_json(hub, *line.split(), "--dry-run")["created"] == ["argon", "seven", "six"]
    assert read_access(hub) == before
    assert run(hub, line) == "group:hashes\tpublish,subscribe\t#\n"
    for name in ("six", "seven", "argon"):
        expect_wrong_password(hub, name, "secret")
        TopicClient(hub, name, password=f"secret-{name}").close()

    # A second import changes nothing, and closes no connection.
    before = read_access(hub)
    with TopicClient(hub, "six", password="secret-six") as client:
        client.subscribe("any/topic")
        expect_question(hub, line, "3 existing accounts")
        run(hub, line)
        client.publish("any/topic")
        assert client.next().topic == "any/topic"
    assert read_access(hub) == before


def test_an_import_grants_no_more_than_mosquitto_and_reports_the_rest(hub, import_line):
    create_account(hub, "local", "local/#")
    passwords = f"ann:{PASSWORD}\nbob:{PASSWORD}\n"
    said = run(hub, import_line("site", passwords + "local:other", ACL), expect=1)
    assert re.findall(r"acl_file, line (\d+)", said) == ["1", "4", "7", "11"]
    assert "password_file, line 3: the account local exists" in said
    expect_wrong_password(hub, "local", "other")
    for question, expected in [
        ("bob publish state/bob/c1", True),
        ("bob publish state/bob/c2", False),
        ("bob publish inbox-bob", True),
        ("bob publish inbox-ann", False),
        ("bob publish site/safe", False),
        ("local publish state/local/c1", False),
        ("local publish local/1", True),
    ]:
        assert is_allowed(hub, f"account:{question} --client-id c1") == expected, question
    with TopicClient(hub, "ann") as ann, TopicClient(hub, "bob") as bob:
        assert bob.subscribe("#") == 1
        ann.publish("site/safe")
        ann.publish("site/open/door")
        assert bob.next().topic == "site/open/door"
    assert (
        "do not apply to shared"
        in ironhub_json(hub, "topic", "check", "account:bob", "subscribe", "$share/g/#")["reason"]
    )

    run(hub, "topic allow account:ann by-hand/#")
    said = run(hub, import_line("site", passwords, ACL) + " --dry-run", expect=1)
    assert re.findall(r"removes the rule for (.*)", said) == ["account:ann with by-hand/#"]
    assert "password file: bob." in run(hub, import_line("site", "ann:x"), expect=1)
    run(hub, import_line("site", passwords, "user ann\ntopic site/#"))
    assert ironhub_json(hub, "account", "show", "bob")["rules"] == []
