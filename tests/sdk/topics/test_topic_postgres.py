"""Messages of free topics in a PostgreSQL table, from a hub with many partitions."""

from commands import ironhub
from free_topics import call
from postgres import Postgres
from raw_mqtt5 import PUBACK
from routing import health, put, route
from waiting import until

HUB_PARTITIONS = 16
CLIENTS, ROUNDS = 16, 20


def test_simultaneous_messages_of_one_account_in_several_partitions_all_get_a_row(hub, site):
    with Postgres(fsync="off") as database:
        place = ["--url", database.url("?sslmode=disable"), "--table", "power", "--create-table"]
        ironhub(hub, "endpoint", "create", "postgres", "rows", *place)
        put(hub, {**call(hub, "GET", "/routing"), "routes": [route("r", "MqttBrokerMessages", "rows")]})
        clients = [site.connect(f"meter{number}") for number in range(CLIENTS)]
        for number in range(ROUNDS):
            sent = [(client, client.send_publish("power", number)) for client in clients]
            assert not any(client.take_ack(PUBACK, packet_id) for client, packet_id in sent)
        until(lambda: health(hub, "rows")["delivered"] == CLIENTS * ROUNDS, lambda: f"all in {health(hub, 'rows')}")
        # Equal ids would lose a row whenever the times are equal, too.
        counts = database.rows("SELECT count(*) AS rows, count(DISTINCT id) AS ids FROM power")
    assert counts == [{"rows": CLIENTS * ROUNDS, "ids": CLIENTS * ROUNDS}]
