"""Tests that the hub closes an MQTT connection, also over WebSocket, when its token expires. The grace period is 0
here."""

import itertools
import time

from agent import Agent
from programs import BY_NAME
from test_matrix_sessions import wait_for_disconnect


def test_connection_is_closed_when_its_token_expires(new_hub):
    hub = new_hub("--mqtt-sas-grace-seconds", "0").start()
    agent = Agent(hub)
    try:
        # The start of Node must not use up the life of the first token.
        BY_NAME["node-mqtt"].open(hub.device("first"), agent).close()
        numbers = itertools.count()
        for name in ("node-mqtt", "node-mqtt-ws", "paho-mqtt", "paho-mqtt-ws"):
            device = hub.device(f"expiring-{next(numbers)}")
            # Enough time to connect on a busy machine.
            expiry = int(time.time()) + 6
            token = device.token(expiry=expiry)
            if name.startswith("paho"):
                device.token = lambda token=token: token
                program = BY_NAME[name].open(device, agent)
            else:
                connection_string = f"HostName=localhost;DeviceId={device.id};SharedAccessSignature={token}"
                program = BY_NAME[name].open(device, agent, connection_string=connection_string)
            wait_for_disconnect(program, BY_NAME[name])
            assert time.time() >= expiry - 1
    finally:
        agent.close()
