"""Logins of Kafka clients, the topics that they see, and the requests that the hub refuses."""

import time

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

import sas
from commands import ironhub
from kafka_settings import PORT, USER, confluent, topic
from raw_kafka import API_VERSIONS, FIND_COORDINATOR, LATEST, MB, METADATA, PRODUCE, SASL_HANDSHAKE, Kafka, pack
from routing import connection_string, event_log, put
from test_revocation import REMOVALS, create_policy
from waiting import LIMIT

HUB_PARTITIONS = 1


@pytest.fixture(scope="module", autouse=True)
def second_log(hub):
    put(hub, event_log("alarms"))


def with_token(hub, resource="localhost", **options):
    token = sas.token(resource, hub.registry.key, hub.registry.policy, **options)
    return f"Endpoint=sb://localhost/;SharedAccessSignature={token}"


def test_credentials_decide_which_topics_a_client_sees(hub):
    both = {topic(hub), "alarms"}
    for user, password, visible in [
        (USER, hub.service, both),
        (hub.registry.policy, hub.registry.key, both),
        (USER, hub.events, {topic(hub)}),
        (USER, connection_string(hub, "alarms"), {"alarms"}),
        (USER, with_token(hub), both),
        (USER, with_token(hub, "sb://localhost/alarms", raw_key=True), {"alarms"}),
        (USER, with_token(hub, "localhost/messages/events"), {topic(hub)}),
    ]:
        client = Kafka.connect(hub, password, user)
        assert set(client.list_topics()) == visible, password
        for name in both:
            client.topic = name
            error = 0 if name in visible else KafkaError.TOPIC_AUTHORIZATION_FAILED
            assert (client.list_topics(name), client.fetch(0).error) == ({name: error}, error), password
        assert client.list_topics("Alarms") == {"Alarms": KafkaError.UNKNOWN_TOPIC_OR_PART}


def test_token_for_one_log_cannot_change_the_groups_of_another(hub):
    assert Kafka.connect(hub).commit("billing", 0) == 0
    client = Kafka.connect(hub, with_token(hub, "localhost/alarms"))
    assert client.commit("pager", 0) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    client.topic = "alarms"
    assert client.commit("pager", 0) == 0
    assert client.commit("billing", 0) == KafkaError.GROUP_AUTHORIZATION_FAILED

    # Nor can it take the name of a group that the consumers of another log need.
    other = Kafka.connect(hub, with_token(hub, "localhost/messages/events"))
    assert other.commit("pager", 0, "events") == client.commit("pager", 0, "alarms") == 0
    assert (other.get_commit("pager"), client.get_commit("pager")) == ((0, "events"), (0, "alarms"))


async def test_wrong_credentials_are_refused_with_a_reason(hub, device):
    policy = await create_policy(hub, "registry-only", "RegistryRead")
    for user, password, reason in [
        (USER, hub.service.replace(hub.registry.key, device.primary), "wrong key"),
        ("nobody", hub.registry.key, "unknown policy"),
        ("registry-only", policy["primaryKey"], "ServiceConnect"),
        # A shell has expanded the user name.
        ("", hub.events, USER),
        (USER, "", USER),
        (USER, device.connection_string, "shared access policy"),
        (USER, f"SharedAccessSignature={device.token()}", "policy"),
        (USER, connection_string(hub, "nothing"), "EntityPath"),
        (USER, with_token(hub, "localhost/devices"), "scope"),
        (USER, with_token(hub, "localhost/alarms") + f";EntityPath={topic(hub)}", "scope"),
        (USER, with_token(hub, expiry=1_000_000_000), "expired"),
    ]:
        client = Kafka(hub)
        error, text = client.log_in(user, password)
        assert error == KafkaError.SASL_AUTHENTICATION_FAILED and reason in text, password
        assert hub.registry.key not in text
        client.until_closed()


def test_other_mechanisms_and_requests_without_a_login_are_refused(hub):
    client = Kafka(hub)
    assert client.call(SASL_HANDSHAKE, "OAUTHBEARER") == (KafkaError.UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])
    client.until_closed()
    client = Kafka(hub)
    client.send(METADATA, [])
    client.until_closed()


def test_handshake_0_is_followed_by_frames_without_headers(hub):
    right, wrong = Kafka(hub), Kafka(hub)
    for client, password in [(right, hub.events), (wrong, "wrong")]:
        assert client.call(SASL_HANDSHAKE._replace(version=0), "PLAIN") == (0, ["PLAIN"])
        client.socket.sendall(pack("y", f"\0{USER}\0{password}".encode()))
    assert right.input.read(4) == bytes(4)
    assert right.list_topics() == {topic(hub): 0}
    wrong.until_closed()


def test_newer_client_gets_the_versions_in_layout_0(hub):
    client = Kafka(hub)
    error, versions = client.call(API_VERSIONS._replace(version=99))
    assert error == KafkaError.UNSUPPORTED_VERSION
    assert {(API_VERSIONS.key, 0, 3), (PRODUCE.key, 3, 8)} <= set(versions)
    assert client.call(API_VERSIONS) == (0, versions)


@pytest.mark.parametrize("how", REMOVALS)
async def test_revocation_ends_connections_within_two_seconds(hub, how):
    key = (await create_policy(hub, "revoked"))["primaryKey"]
    idle, waiting = (Kafka.connect(hub, key, "revoked") for _ in range(2))
    bystander = Kafka.connect(hub)
    waiting.send_fetch({0: 0}, wait_ms=30_000)
    await REMOVALS[how](hub, "revoked")
    waiting.until_closed(2)
    idle.until_closed(2)
    assert Kafka(hub).log_in("revoked", key)[0] == KafkaError.SASL_AUTHENTICATION_FAILED
    assert bystander.fetch(0).error == 0


def test_connection_ends_with_its_token(hub):
    expiry = int(time.time()) + 3
    Kafka.connect(hub, with_token(hub, expiry=expiry)).until_closed()
    assert time.time() >= expiry


def test_only_broker_has_the_name_that_the_client_used(hub):
    def check(server_name, host, port):
        client = Kafka.connect(hub, server_name=server_name)
        assert client.call(METADATA, [])[0] == [(0, host, port)]
        assert client.call(FIND_COORDINATOR, "any") == (0, 0, host, port)

    check("kafka.example", "kafka.example", PORT)
    # TLS has no server name for an IP address.
    check("127.0.0.1", hub.hostname, PORT)
    ironhub(hub, "hub", "set", "kafka.advertise_port=30093")
    try:
        check("kafka.example", "kafka.example", 30093)
    finally:
        ironhub(hub, "hub", "set", f"kafka.advertise_port={PORT}")


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_producer_fails_without_retries(hub, is_idempotent):
    errors = []
    producer = Producer({**confluent(hub), "enable.idempotence": is_idempotent})
    producer.produce(topic(hub), bytes(900_000), on_delivery=lambda error, _: errors.append(error.code()))
    producer.flush(LIMIT)
    assert errors == [KafkaError.TOPIC_AUTHORIZATION_FAILED]
    assert Kafka.connect(hub).find_offset(LATEST) == (0, -1)


def test_producer_without_acknowledgements_is_disconnected(hub):
    client = Kafka.connect(hub)
    client.send(PRODUCE, None, 0, 1000, [(client.topic, [(0, b"")])])
    client.until_closed()


def test_transactions_and_compaction_are_refused(hub):
    with pytest.raises(KafkaException, match="TRANSACTIONAL_ID_AUTHORIZATION_FAILED"):
        Producer({**confluent(hub), "transactional.id": "orders"}).init_transactions(LIMIT)
    admin = AdminClient(confluent(hub))
    compact = ConfigEntry("cleanup.policy", "compact", incremental_operation=AlterConfigOpType.SET)
    log = ConfigResource("topic", topic(hub), incremental_configs=[compact])
    with pytest.raises(KafkaException, match="POLICY_VIOLATION.*compaction"):
        admin.incremental_alter_configs([log])[log].result(LIMIT)
    with pytest.raises(KafkaException, match="POLICY_VIOLATION.*compaction"):
        admin.create_topics([NewTopic("state", 1, config={"cleanup.policy": "compact"})])["state"].result(LIMIT)
    assert admin.describe_configs([log])[log].result(LIMIT)["cleanup.policy"].value == "delete"


def test_invalid_frames_end_only_their_connection(hub):
    bystander = Kafka.connect(hub)
    metadata = pack("hhin", (METADATA.key, 0, 1, None))
    frames = [
        pack("i", 2 * MB),
        pack("i", -1),
        pack("y", b""),
        pack("y", b"\xff" * 100),
        pack("y", pack("hhin", (METADATA.key, 99, 1, None))),
        pack("y", metadata + pack("i", 2**31 - 1)),
        pack("y", metadata + pack("ih", (1, 500))),
        b"GET / HTTP/1.1\r\n\r\n",
    ]
    for connect, too_large in [
        (Kafka, pack("i", 100_000)),
        (Kafka.connect, pack("y", metadata + pack(["s"], [""] * 70_000))),
    ]:
        for frame in [*frames, too_large]:
            client = connect(hub)
            client.socket.sendall(frame)
            # Earlier than the deadline of the login.
            client.until_closed(5)
    assert bystander.fetch(0).error == 0
    assert not any("panicked" in node.log.read_text() for node in hub.nodes)
