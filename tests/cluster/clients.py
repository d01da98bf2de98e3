"""Starts the programs that produce the load, with their devices."""

import contextlib
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import endpoint
from history import last_time
from launch import HERE, SDK
from routing import route
from topic_client import ACCOUNT, PASSWORD

# The devices of each program by name. Those with `_send_` in their name send telemetry. With a scale of 1 there are 1,308
# devices. The fleet connects directly to the nodes, and all others through the load balancer.
FLEET, TOPICS = "load_fleet.py", "load_topics.py"
DEVICES = {
    FLEET: {"fleet_idle_": 952, "fleet_busy_": 36, "fleet_roaming_": 12},
    "load_plain.py": {"mqtt_send_": 40, "amqp_send_": 25, "amqp-ws_send_": 15, "http_send_": 30},
    "load_paho.py": {"paho_send_": 20, "paho-ws_send_": 20, "paho_listen_": 60, "paho-ws_listen_": 40},
    "load_node.mjs": {
        "node_mqtt_send_": 10,
        "node_mqtt-ws_send_": 8,
        "node_amqp_send_": 10,
        "node_amqp-ws_send_": 8,
        "node_http_send_": 6,
    },
    "load_python.py": {"python_mqtt_send_": 2, "python_ws_send_": 2},
    "load_services.py": {"twin_": 6},
    "load_consumers.py": {},
    "load_files.py": {"uploader_": 2},
    "load_leases.py": {},
}
DISCONNECTS = route(
    "disconnects",
    "DeviceConnectionStateEvents",
    "events",
    condition="opType = 'deviceDisconnected' AND STARTS_WITH(deviceId, 'fleet_')",
)
TOPIC_ACCESS = {
    f"/accounts/{ACCOUNT}": {"password": PASSWORD},
    "/topics/rules": {"rules": [{"who": "accounts", "allow": ["publish", "subscribe"], "topics": ["campaign/#"]}]},
}


class Clients:
    """The load of one run. `scale` changes the number of devices. With `largest_file`, one more client uploads files of up
    to this many bytes."""

    def __init__(self, cluster, run, scale=1.0, largest_file=0):
        self.cluster = cluster
        self.directory = cluster.directory
        self.histories = self.directory / "history"
        self.histories.mkdir(exist_ok=True)
        self.run = run
        self.largest_file = largest_file
        self.names = {
            program: [
                f"{kind}{number}" for kind, count in kinds.items() for number in range(max(1, round(count * scale)))
            ]
            for program, kinds in DEVICES.items()
        }
        # The service of the Python SDK sends commands to the listening devices.
        self.names["load_python.py"] += [name for name in self.names["load_paho.py"] if "_listen_" in name]
        self.processes = {}
        self.endpoint = None
        # Times continue after those of previous runs, also if the machine has restarted since.
        self.base = max(0, last_time(self.histories) - time.monotonic_ns() + 1)

    def now(self):
        """The time in the history."""
        return time.monotonic_ns() + self.base

    def register(self):
        """Creates the devices that do not exist yet, the webhook, and the route that stores when the hub regards one as disconnected."""
        registry = self.cluster.registry.reuse_connections()
        answer = registry.request("PUT", "/routing/routes/disconnects", DISCONNECTS)
        assert answer.status < 300, answer
        file = self.directory / "devices.json"
        for path, body in {} if file.exists() else endpoint.CHANGES.items():
            answer = registry.request("PUT", path, body)
            assert answer.status < 300, answer
        records = json.loads(file.read_text()) if file.exists() else {}
        new = sorted({name for names in self.names.values() for name in names} - records.keys())
        with ThreadPoolExecutor(16) as pool:
            records.update(zip(new, pool.map(registry.create, new), strict=True))
        file.write_text(json.dumps(records))

    def start(self):
        self.endpoint = endpoint.Endpoint(self.histories)
        self.register()
        for program, names in self.names.items():
            self.start_program(program, names)
        # Each fault ends with a roll call of the fleet. On a busy machine, its one thread would otherwise double the campaign's time.
        with contextlib.suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, self.processes[FLEET].pid, -12)

    def start_topics(self):
        """Starts the clients that version 0.1 cannot serve: those of free topics, and of Kafka."""
        # Later runs must find the account and the rules of the first.
        if not any(self.histories.glob("*-load_topics.jsonl")):
            for path, body in TOPIC_ACCESS.items():
                answer = self.cluster.registry.request("PUT", path, body)
                assert answer.status < 300, answer
        self.start_program(TOPICS, [])
        self.start_program("load_kafka.py", [])

    def start_program(self, program, names):
        command = [f"{os.environ['IRONHUB_SDK']}/node/node"] if program.endswith(".mjs") else [sys.executable]
        settings = {
            "directory": str(self.directory),
            "devices": names,
            "run": self.run,
            "base": self.base,
            "addresses": [machine.address for machine in self.cluster.all[: self.cluster.count]],
            "largest_file": self.largest_file,
            "history": str(self.histories / f"{self.run:03}-{Path(program).stem}.jsonl"),
        }
        with open(self.directory / f"{program}.log", "ab") as log:
            self.processes[program] = subprocess.Popen(
                [*command, str(HERE / program), json.dumps(settings)],
                stdin=subprocess.PIPE,
                stderr=log,
                stdout=subprocess.PIPE if program in (FLEET, TOPICS) else log,
                bufsize=0,
                env={**os.environ, "IRONHUB_TEST_LIMIT": "15", "NODE_EXTRA_CA_CERTS": self.cluster.ca},
                cwd=SDK,
            )

    def until_served(self, after):
        """Waits until each device of the fleet is connected, has read its twin, and has received all that was sent to it, and
        until new messages on free topics have arrived."""
        self.check()
        called = {program: process for program, process in self.processes.items() if process.stdout}
        for process in called.values():
            process.stdin.write(b"\n")
        answers = {program: process.stdout.readline() for program, process in called.items()}
        for program, answer in answers.items():
            assert answer, f"{program} ended; see {self.directory / program}.log"
            missing = json.loads(answer)
            assert not missing, (
                f"the hub does not serve {len(missing)} clients after: {after}\n{', '.join(missing[:20])}"
            )

    def check(self):
        """Fails if a program of the load has ended."""
        for program, process in self.processes.items():
            assert process.poll() is None, (
                f"{program} ended with {process.returncode}; see {self.directory / program}.log"
            )

    def stop(self):
        """Lets all programs finish their requests."""
        for process in self.processes.values():
            process.stdin.close()
        for process in self.processes.values():
            try:
                process.wait(60)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self.processes = {}
        if self.endpoint:
            self.endpoint.close()
            self.endpoint = None
