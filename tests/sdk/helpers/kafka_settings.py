"""The settings of Kafka clients, which are those for Azure Event Hubs."""

import sas

PORT = 9093
USER = "$ConnectionString"


def topic(hub):
    """Returns the topic of the built-in event log."""
    return sas.parse(hub.events)["EntityPath"]


def confluent(hub):
    """Returns the settings of confluent-kafka and other programs that use librdkafka."""
    return {
        "bootstrap.servers": f"{hub.hostname}:{PORT}",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": hub.ca,
        "sasl.mechanism": "PLAIN",
        "sasl.username": USER,
        "sasl.password": hub.events,
    }


def kafka_python(hub):
    """Returns the keyword arguments of kafka-python's clients."""
    return {
        "bootstrap_servers": f"{hub.hostname}:{PORT}",
        "security_protocol": "SASL_SSL",
        "ssl_cafile": hub.ca,
        "sasl_mechanism": "PLAIN",
        "sasl_plain_username": USER,
        "sasl_plain_password": hub.events,
    }
