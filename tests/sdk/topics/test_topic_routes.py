"""Routes with the source MqttBrokerMessages."""

import json
from contextlib import closing

from azure.storage.blob import ContainerClient
from kafka import KafkaConsumer, TopicPartition

import eventhub
from commands import ironhub
from free_topics import allow, call
from kafka_settings import kafka_python, topic
from postgres import Postgres
from routing import body, health, put, route, webhook_routing
from waiting import LIMIT, until

HUB_PARTITIONS = 1
SOURCE = "MqttBrokerMessages"


def test_only_routed_messages_reach_event_hubs_and_kafka_readers(hub, site, device, events):
    allow(hub, "devices", "#")
    client = site.connect("meter", will={"topic": "plant/will"})
    client.publish("plant/without-route")
    put(hub, {"routes": [route("r", SOURCE, "events", condition="STARTS_WITH(mqtt-topic, 'plant/')")]})
    client.publish("home/without-match")
    client.publish("plant/a", 1, qos=0, user_properties=[("unit", "W"), ("mqtt-topic", "forged")])
    client.publish("plant/b", 2, qos=2, retain=True)
    client.close()
    found = events.wait_for(f"${site.who}", 3)
    assert [event["app"] for event in found] == [
        {"mqtt-client-id": "meter", "mqtt-topic": "plant/a", "unit": "W"},
        {"mqtt-client-id": "meter", "mqtt-topic": "plant/b", "mqtt-retain": "true"},
        {"mqtt-client-id": "meter", "mqtt-topic": "plant/will"},
    ]
    assert found[0]["system"]["iothub-message-source"] == "mqttBrokerMessages"
    site.connect_device(device, 3).publish("plant/c", 3)
    assert eventhub.body(events.wait_for(device.id, 1)[0]) == b"3"

    site.configure("kafka", headers="text")
    with closing(KafkaConsumer(**kafka_python(hub), consumer_timeout_ms=LIMIT * 1000)) as consumer:
        consumer.assign([TopicPartition(topic(hub), 0)])
        consumer.seek_to_beginning()
        records = [next(consumer) for _ in range(4)]
    assert [record.value for record in records] == [b"1", b"2", b"gone", b"3"]
    assert dict(records[0].headers)["mqtt-topic"] == b"plant/a"


def test_json_of_mqtt_3_reaches_a_webhook_storage_and_postgres(hub, site, webhook):
    server = webhook()
    store = {"name": "store", "containerName": "archive", "encoding": "JSON", "batchFrequencyInSeconds": 1}
    put(hub, {"endpoints": {**webhook_routing(server)["endpoints"], "storageContainers": [store]}})
    with Postgres(fsync="off") as database:
        place = ["--url", database.url("?sslmode=disable"), "--table", "power", "--create-table"]
        ironhub(hub, "endpoint", "create", "postgres", "rows", *place)
        routes = [route("r", SOURCE, "hook", "store", "rows", condition="$body.watts > 10")]
        put(hub, {**call(hub, "GET", "/routing"), "routes": routes})
        site.connect("meter", 3).publish_all([("power", json.dumps({"watts": watts})) for watts in (5, 50)])
        for name in ("hook", "store", "rows"):
            until(lambda: health(hub, name)["delivered"], lambda: f"a delivery in {health(hub, name)}")
        [row] = database.rows("SELECT device_id, properties, body FROM power")
    properties = {"mqtt-topic": "power", "mqtt-client-id": "meter"}
    assert row == {"device_id": f"${site.who}", "properties": properties, "body": {"watts": 50}}
    container = ContainerClient.from_connection_string(hub.storage, "archive", connection_verify=hub.ca)
    [blob], [event] = container.list_blobs(), server.unique()
    for got in event, json.loads(container.download_blob(blob.name).readall()):
        assert (got["Properties"], got["Body"]) == (properties, {"watts": 50})


def test_a_message_that_is_too_large_for_its_route_is_not_acknowledged(hub, site, webhook):
    server = webhook()
    put(hub, {**webhook_routing(server), "routes": [route("r", SOURCE, "hook", condition="mqtt-topic = 'a'")]})
    client = site.connect().subscribe("#")
    client.publish("a", bytes(300_000), expect=0x83)
    site.until_logged("message_refused", "too_large")
    old = site.connect(version=4)
    old.send_publish("a", bytes(300_000), 1)
    old.until_closed()
    assert not old.unread
    client.publish_all([("without-route", bytes(300_000)), ("a", "end")])
    assert len(client.read_until()) == 1 and body(server.wait_for(1)[0]) == "end"
