"""Nodes start with the environment that the chart renders. They run here without containers, with other addresses and folders."""

import contextlib
import json
import re
import subprocess

import pytest

from chart import only, render
from hub import BINARY, free_port, get, wait


class Pods:
    """Each node has a loopback address of its own, so all use the same ports."""

    def __init__(self, folder, running):
        self.folder, self.running = folder, running
        self.ports = {port: str(free_port()) for port in ("8883", "5671", "443", "9093", "9600", "7400")}
        for name, value in only(render(), "Secret")["stringData"].items():
            (folder / name).write_text(value)

    def localize(self, text, node):
        text = re.sub(r"hub-(\d)\.hub-nodes\.iot\.svc", r"127.0.77.\1", text.replace("$(POD_NAME)", f"hub-{node}"))
        text = re.sub(r"(?<=:)\d+\b", lambda port: self.ports[port[0]], text.replace("0.0.0.0", f"127.0.77.{node}"))
        return text.replace("/etc/ironhub/credentials", str(self.folder))

    def start(self, node, objects):
        container = only(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]
        fields = {"metadata.name": f"hub-{node}", "metadata.labels['apps.kubernetes.io/pod-index']": str(node)}
        # The image sets the first one. Plain MQTT would listen on the same port of 127.0.0.1 in all nodes.
        environment = {"IRONHUB_DATA_DIR": str(self.folder / f"data-{node}"), "IRONHUB_MQTT_LISTEN": "off"}
        for variable in container["env"]:
            match variable:
                case {"value": value}:
                    pass
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = fields.get(path, "")
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = only(objects, "ConfigMap", name).get("data", {}).get(key, "")
            environment[variable["name"]] = self.localize(value, node)
        process = self.running.enter_context(subprocess.Popen([BINARY, *container["args"]], env=environment))
        self.running.callback(process.kill)
        return process

    def wait_for(self, processes):
        """Waits until all nodes are ready, and members of the same hub."""

        def is_complete(node):
            assert all(process.poll() is None for process in processes), "a node has ended"
            admin = f"http://127.0.77.{node}:{self.ports['9600']}"
            is_ready = get(f"{admin}/health/ready") == '{"status":"ready"}'
            return is_ready and len(json.loads(get(f"{admin}/cluster"))["nodes"]) == len(processes)

        wait(lambda: all(is_complete(node) for node in range(1, len(processes) + 1)), 120)


@pytest.mark.parametrize("sizes", [(1, 3), (3,)], ids=["one node, then three", "three nodes"])
def test_nodes_start_with_the_rendered_environment(tmp_path, sizes):
    with contextlib.ExitStack() as running:
        pods = Pods(tmp_path, running)
        processes = []
        for size in sizes:
            objects = render("--set", f"replicas={size},partitions=1")
            processes += [pods.start(node, objects) for node in range(len(processes) + 1, size + 1)]
            pods.wait_for(processes)
