"""Starts the consumer programs in this folder.

Each has the settings for Azure Event Hubs, starts at the earliest offset, has a session timeout of 10 s, and commits as its
client does by default. It leaves its group on SIGTERM. It writes its log to standard error, and these lines to standard output:

    PID assigned PARTITION            it continues at the committed offset
    PID owns PARTITION GENERATION
    PID read PARTITION OFFSET BODY
    PID committed PARTITION OFFSET    the hub has confirmed a commit; not all programs report this
"""

import os
import subprocess
import sys
from pathlib import Path

import kafka_settings

HERE = Path(__file__).parent
# The directory that ./setup prints. confluent-kafka and kafka-python run without it.
TOOLS = os.environ.get("IRONHUB_KAFKA_CLIENTS")
CLIENTS = ["confluent-kafka", "kafka-python"]
if TOOLS:
    CLIENTS += ["aiokafka", "kafkajs", "franz-go", "sarama", "java-3.9", "java-newest"]


def start_member(hub, client, group, **streams):
    env = {
        **os.environ,
        "KAFKA_SERVER": f"{hub.hostname}:{kafka_settings.PORT}",
        "KAFKA_PASSWORD": hub.events,
        "KAFKA_TOPIC": kafka_settings.topic(hub),
        "KAFKA_GROUP": group,
        "SSL_CERT_FILE": hub.ca,
    }
    match client:
        case "java-3.9" | "java-newest":
            # Without its optimizing compiler, a JVM starts with less CPU time.
            command = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{TOOLS}/classes:{TOOLS}/{client}/*", "Member"]
        case "franz-go" | "sarama" | "amqp":
            command = [f"{TOOLS}/member", client]
        case "kafkajs":
            command = [f"{os.environ['IRONHUB_SDK']}/node/node", HERE / "node/member.cjs"]
            env |= {"NODE_PATH": f"{TOOLS}/node_modules", "NODE_EXTRA_CA_CERTS": hub.ca}
        case _:
            command = [sys.executable, HERE / "python/member.py", client]
            if client == "aiokafka":
                env["PYTHONPATH"] = f"{TOOLS}/python"
    return subprocess.Popen(command, stdin=subprocess.DEVNULL, env=env, **streams)
