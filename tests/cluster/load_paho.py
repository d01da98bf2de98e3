"""Devices that use paho-mqtt, over TCP and WebSocket. Half of them send telemetry, and the others receive cloud-to-device
messages."""

import time

import paho.mqtt.client as paho

from history import OK
from load import Load

INTERVAL = 2.0


class PahoDevice:
    """A client that reconnects by itself and repeats messages without an acknowledgement."""

    def __init__(self, load, name, device, delay):
        self.load = load
        self.device = device
        self.sends = "_send_" in name
        self.waiting = {}
        self.number = load.first_number()
        self.due = time.monotonic() + delay
        websocket = name.startswith("paho-ws")
        self.client = paho.Client(
            device.id, clean_session=False, protocol=paho.MQTTv311, transport="websockets" if websocket else "tcp"
        )
        if websocket:
            self.client.ws_set_options(path="/$iothub/websocket")
        self.client.tls_set(device.hub.ca)
        self.client.reconnect_delay_set(1, 2)
        self.client.on_connect = self.on_connect
        self.client.on_publish = self.on_publish
        self.client.on_message = self.on_message
        self.client.username_pw_set(device.user, device.token())
        self.client.connect_async("localhost", 443 if websocket else 8883, 30)
        self.client.loop_start()

    def on_connect(self, client, _data, _flags, code):
        if code == 0 and not self.sends:
            client.subscribe(f"devices/{self.device.id}/messages/devicebound/#", 1)

    def on_message(self, _client, _data, received):
        self.load.history.note("received", self.device.id, received.payload.decode())

    def on_publish(self, _client, _data, packet_id):
        self.load.history.end(self.waiting.pop(packet_id), OK)

    def step(self):
        """Sends the next message when it is due and the previous one is acknowledged."""
        if self.sends and not self.waiting and self.client.is_connected() and time.monotonic() >= self.due:
            self.due = time.monotonic() + INTERVAL
            request = self.load.history.begin("telemetry", self.device.id, self.number)
            # The acknowledgement may arrive before `publish` returns.
            packet_id = self.client._last_mid % 0xFFFF + 1
            self.waiting[packet_id] = request
            sent = self.client.publish(self.device.topic, str(self.number), 1)
            assert sent.mid == packet_id
            self.number += 1


def main():
    load = Load()
    devices = [
        PahoDevice(load, name, device, INTERVAL * place / len(load.devices))
        for place, (name, device) in enumerate(load.devices.items())
    ]
    while not load.ended.wait(0.05):
        for device in devices:
            device.step()
    end = time.monotonic() + 15
    while any(device.waiting for device in devices) and time.monotonic() < end:
        time.sleep(0.1)
    for device in devices:
        device.client.disconnect()


if __name__ == "__main__":
    main()
