"""The requests of a Tasmota plug with default settings: MqttReconnect and MqttConnected in its xdrv_02_9_mqtt.ino."""

import json

import paho.mqtt.client as paho


def announce(client, _state, _flags, code):
    if code != 0:
        return
    client.publish("tele/plug/LWT", "Online", retain=True)
    client.publish("cmnd/plug/POWER")
    for name in ("plug", "tasmotas", "DVES_0A1B2C_fb"):
        client.subscribe(f"cmnd/{name}/#")
    client.publish("tasmota/discovery/A4CF120A1B2C/config", '{"t":"plug"}', retain=True)


def execute(client, state, message):
    """A command sets a value. Without a payload, it only reports the value."""
    command = message.topic.split("/")[-1]
    if message.payload:
        state[command] = message.payload.decode()
    client.publish("stat/plug/RESULT", json.dumps({command: state[command]}))
    if command == "POWER":
        client.publish("stat/plug/POWER", state[command])


def start_plug(password):
    client = paho.Client("DVES_0A1B2C", userdata={"POWER": "OFF"})
    client.username_pw_set("tasmota", password)
    client.will_set("tele/plug/LWT", "Offline", qos=1, retain=True)
    client.reconnect_delay_set(10, 120)
    client.on_connect, client.on_message = announce, execute
    client.connect("localhost", 1883, keepalive=30)
    client.loop_start()
    return client
