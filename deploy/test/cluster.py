"""Tests the chart on a real Kubernetes cluster. `cluster` starts this program."""

import argparse
import contextlib
import json
import os
import pathlib
import re
import shlex
import socket
import ssl
import subprocess
import sys
import tempfile
import time

import disasters
import scaling
from load import TRANSPORTS, Load, missing

CHART = pathlib.Path(__file__).parent.parent / "helm" / "ironhub"
EXAMPLES = """\
The cluster needs about 3 GB of memory, volumes, and the permission to delete pods and to drain nodes. This machine must
reach the services of the cluster by their names, such as hub.default.svc.

  kind load docker-image ironhub && deploy/test/cluster --image ironhub:latest

With commands that switch a Kubernetes node off and on, the test also cuts the power of the system leader. With commands
that cut a Kubernetes node off from all others and connect it again, it tests network partitions:

  deploy/test/cluster --image ironhub:latest --node-off 'ssh {node} poweroff -f' --node-on 'wake {node}' \\
      --cut 'firewall {node} closed' --heal 'firewall {node} open'
"""


class Cluster:
    def __init__(self, options, folder):
        self.options, self.folder = options, folder
        self.image = options.from_image or options.image
        self.values = [
            "--set",
            f"persistence.size={options.size},partitions=8",
            "--set",
            "resources.requests.cpu=100m,resources.requests.memory=256Mi",
            "--set",
            "shutdown.delaySeconds=2",
        ]

    def run(self, *command, seconds=600, check=True):
        result = subprocess.run([str(part) for part in command], capture_output=True, text=True, timeout=seconds)
        if result.returncode and check:
            raise RuntimeError(f"{shlex.join(map(str, command))}:\n{result.stdout}{result.stderr}")
        return result.stdout

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", "-n", self.options.namespace, *arguments, **options)

    def helm(self, *arguments, **options):
        return self.run("helm", "-n", self.options.namespace, *arguments, **options)

    def command(self, option, host):
        """Runs the command of an option for a Kubernetes node."""
        self.run(*shlex.split(getattr(self.options, option).replace("{node}", host)))

    def ironhub(self, *arguments, node=1):
        return self.kubectl("exec", f"hub-{node}", "-c", "ironhub", "--", "ironhub", *arguments, seconds=60)

    def all_values(self):
        repository, _, tag = self.image.rpartition(":")
        # No step depends on zones, and the test must also run on Kubernetes 1.34.
        return [*self.values, "--set", f"image.repository={repository},image.tag={tag},allowUnknownZones=true"]

    def upgrade(self, *arguments, wait=True):
        self.helm(
            "upgrade",
            "--install",
            "hub",
            CHART,
            *self.all_values(),
            *arguments,
            *(["--wait", "--timeout", "10m"] if wait else []),
        )

    def uninstall(self, **options):
        """Waits for the pods, too. Otherwise Kubernetes may not start all nodes of a hub that is installed again immediately."""
        self.helm("uninstall", "hub", "--wait", "--cascade", "foreground", **options)

    def ready(self, seconds=300):
        """Waits until all nodes are ready, the cluster has no problem, and all replicas have the same data. Returns the
        status."""
        self.kubectl("rollout", "status", "statefulset/hub", f"--timeout={seconds}s", seconds=seconds + 10)
        end = time.monotonic() + seconds
        while True:
            try:
                status = self.ironhub("cluster", "status", "--json")
                self.ironhub("cluster", "verify")
                return json.loads(status)
            except (RuntimeError, subprocess.TimeoutExpired):
                if time.monotonic() > end:
                    raise
                time.sleep(1)

    def leader(self):
        """Returns the id of the node that leads the system partition, and the name of the Kubernetes node on which it runs."""
        leader = self.ready()["partitions"][0]["leader"]
        return leader, self.hosts()[f"hub-{leader}"]

    def pods(self):
        """Returns the pods of the nodes by name."""
        pods = self.kubectl("get", "pods", "-l", "app.kubernetes.io/component=node", "-o", "json")
        return {pod["metadata"]["name"]: pod for pod in json.loads(pods)["items"]}

    def hosts(self):
        """Returns the name of the Kubernetes node of each pod."""
        return {name: pod["spec"].get("nodeName") for name, pod in self.pods().items()}

    def containers(self):
        """Returns the id of the newest container of each node, or None."""
        return {name: container(pod).get("containerID") for name, pod in self.pods().items()}

    def metric(self, name):
        """Returns the values of a metric on all nodes."""
        lines = re.findall(rf"^{name}(?:{{.*}})? (\S+)$", self.ironhub("debug", "bundle"), re.MULTILINE)
        return [float(value) for value in lines]

    def check_memory(self):
        """The hub refuses connections before the kernel ends it, so it must know the limit of its container."""
        limit = self.metric("ironhub_memory_limit_bytes")[0]
        assert 0.75 < limit / 2**30 < 0.85, f"the container has 1 GiB, and the hub uses up to {limit} bytes"

    def certificate(self, days):
        """Creates a certificate for the hub, and stores it in a secret. Returns the end of its validity as Unix time."""
        files = {name: self.folder / name for name in ("ca.crt", "ca.key", "tls.crt", "tls.key", "tls.csr")}
        subject = f"subjectAltName=DNS:hub.{self.options.namespace}.svc"
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=test"]
        if not files["ca.crt"].exists():
            self.run("openssl", "req", "-x509", *key, "-keyout", files["ca.key"], "-out", files["ca.crt"], "-days", "9")
        self.run("openssl", "req", *key, "-keyout", files["tls.key"], "-out", files["tls.csr"], "-addext", subject)
        self.run(
            "openssl",
            "x509",
            "-req",
            "-in",
            files["tls.csr"],
            "-out",
            files["tls.crt"],
            "-days",
            days,
            "-CA",
            files["ca.crt"],
            "-CAkey",
            files["ca.key"],
            "-copy_extensions",
            "copy",
        )
        secret = self.kubectl(
            "create",
            "secret",
            "generic",
            "test-tls",
            "--dry-run=client",
            "-o",
            "yaml",
            *(f"--from-file={files[name]}" for name in ("ca.crt", "tls.crt", "tls.key")),
        )
        (self.folder / "secret.yaml").write_text(secret)
        self.kubectl("apply", "-f", self.folder / "secret.yaml")
        end = self.run("openssl", "x509", "-noout", "-enddate", "-in", files["tls.crt"])
        return ssl.cert_time_to_seconds(end.strip().removeprefix("notAfter="))

    def lost_connections(self):
        """Returns the errors of devices that keep a connection open. HTTPS devices open new ones all the time."""
        lines = (self.folder / "devices.log").read_text().splitlines()
        return [line for line in lines if " https: " not in line]

    def remove(self):
        self.uninstall(check=False)
        self.kubectl("delete", "pvc,secret", "-l", "app.kubernetes.io/instance=hub")


def check_names():
    """The devices run on this machine, and connect to a service of the cluster. This one exists in each cluster."""
    name = "kubernetes.default.svc"
    try:
        socket.getaddrinfo(name, 443)
    except socket.gaierror as error:
        sys.exit(
            f"{name} not found: {error.strerror}. The devices of this test run on this machine and connect to services of "
            "the cluster. Run the test in a pod. Or add the DNS server of the cluster (service kube-dns) and the search "
            "domain cluster.local to /etc/resolv.conf, and a route to the addresses of services."
        )


def container(pod):
    """Returns the status of the hub's container, which is empty before its start."""
    statuses = pod["status"].get("containerStatuses", [])
    return next((status for status in statuses if status["name"] == "ironhub"), {})


# A step that yields waits there until all devices send again.


def grow(cluster):
    before = cluster.containers()["hub-1"]
    cluster.upgrade("--set", "replicas=3")
    assert cluster.containers()["hub-1"] == before, "the first node was restarted"


def roll(cluster):
    """Replaces all nodes, with those of a newer version if there is one."""
    cluster.image = cluster.options.image
    # Load balancers and operators add annotations to services.
    cluster.kubectl("annotate", "--overwrite", "service", "hub", "example.net/added=later")
    cluster.upgrade("--set", "replicas=3", "--set-string", f"podAnnotations.changed={time.time()}")
    added = cluster.kubectl("get", "service", "hub", "-o", r"jsonpath={.metadata.annotations.example\.net/added}")
    assert added == "later", "the upgrade removed an annotation that is not from the chart"
    pods = cluster.pods()
    for node in (3, 2):
        started = container(pods[f"hub-{node}"])["state"]["running"]["startedAt"]
        replaced = pods[f"hub-{node - 1}"]["metadata"]["creationTimestamp"]
        assert started <= replaced, f"node {node - 1} was replaced at {replaced}, but node {node} started at {started}"


def roll_back_and_finalize(cluster):
    """Follows `roll` from an older minor version. `helm rollback` works only until the upgrade is finalized."""
    cluster.helm("rollback", "hub", "--wait")
    assert {pod["spec"]["containers"][0]["image"] for pod in cluster.pods().values()} == {cluster.options.from_image}
    yield
    roll(cluster)
    cluster.ready()
    cluster.ironhub("cluster", "finalize")
    before = cluster.containers()
    with contextlib.suppress(RuntimeError):
        cluster.helm("rollback", "hub", "--wait")
        raise AssertionError("Helm has rolled back a finalized upgrade")
    assert "finalized" in cluster.kubectl("logs", "job/hub-resize")
    history = json.loads(cluster.helm("history", "hub", "--output", "json"))
    (revision,) = [entry["revision"] for entry in history if entry["status"] == "deployed"]
    cluster.helm("rollback", "hub", revision, "--wait")
    cluster.upgrade("--reuse-values")
    assert cluster.containers() == before, "the refused rollback has replaced a node"


def double_partitions(cluster):
    cluster.upgrade("--reuse-values", "--set", "doublePartitionsTo=16")
    assert len(cluster.ready()["partitions"]) == 1 + 16


def stuck_upgrade(cluster):
    """Upgrades to an invalid setting. Only one node stops, the hub reports this, and the upgrade can be corrected."""
    before = cluster.containers()
    cluster.upgrade("--set", "replicas=3,nodeSettings.limits.connections=many", wait=False)
    end = time.monotonic() + 300
    while cluster.containers().get("hub-3") in (None, before["hub-3"]):
        assert time.monotonic() < end, "node 3 was not replaced"
        time.sleep(1)
    yield
    try:
        cluster.helm("test", "hub")
    except RuntimeError:
        log = cluster.kubectl("logs", "hub-test")
        assert "node 3 is down" in log, log
    else:
        raise AssertionError("helm test succeeds although a node is down")
    cluster.helm("rollback", "hub")
    generation = cluster.kubectl("get", "statefulset", "hub", "-o", "jsonpath={.metadata.generation}")
    cluster.kubectl(
        "wait", "statefulset/hub", f"--for=jsonpath={{.status.observedGeneration}}={generation}", "--timeout=60s"
    )
    # Kubernetes does not replace the pod by itself.
    cluster.kubectl("delete", "pod", "hub-3", "--ignore-not-found")
    check_restarted(cluster, before, {"hub-3"})


def upgrade_twice(cluster):
    """Upgrades again while a node restarts, which lets versions before Kubernetes 1.37 stop a second one."""

    def change():
        cluster.upgrade("--set", "replicas=3", "--set-string", f"podAnnotations.changed={time.time()}", wait=False)

    before = cluster.containers()
    change()
    end = time.monotonic() + 300
    while cluster.containers().get("hub-2") == before["hub-2"]:
        assert time.monotonic() < end, "node 2 was not replaced"
        time.sleep(0.2)
    change()
    cluster.ready()


def scale_down(cluster):
    """Scales the hub down, which would take its majority, and up again."""
    cluster.kubectl("scale", "statefulset", "hub", "--replicas=1")
    time.sleep(60)
    yield
    # One of the two has stopped.
    log = "".join(cluster.kubectl("logs", f"hub-{node}", "-c", "ironhub", check=False) for node in (2, 3))
    assert "scale it up again" in log, log[-2000:]
    cluster.kubectl("scale", "statefulset", "hub", "--replicas=3")
    cluster.ready()


def check_restarted(cluster, before, expected):
    """Waits until the hub is complete, and checks that no other nodes were restarted."""
    cluster.ready()
    after = cluster.containers()
    restarted = {name for name in before if after[name] != before[name]}
    assert restarted == expected, f"restarted: {restarted}, expected: {expected}"


def own_certificate(cluster):
    """Uses a certificate from a secret, and replaces it while the hub runs."""
    cluster.certificate(days=1)
    cluster.upgrade("--set", "replicas=3,tls.source=secret,tls.secretName=test-tls,tls.privateAuthority=true")
    yield
    cluster.ready()
    lost = len(cluster.lost_connections())
    expiry = cluster.certificate(days=2)
    start = time.monotonic()
    # Kubernetes updates the secret of each pod at another time.
    while cluster.metric("ironhub_tls_certificate_expiry_timestamp_seconds").count(expiry) < 3:
        assert time.monotonic() - start < 120, "a node still has the old certificate after 2 minutes"
        time.sleep(1)
    print(f"  a new certificate is in use after {time.monotonic() - start:.0f} s", flush=True)
    served = ssl.get_server_certificate((f"hub.{cluster.options.namespace}.svc", 443))
    assert served.split() == (cluster.folder / "tls.crt").read_text().split(), "the hub serves another certificate"
    new = cluster.lost_connections()[lost:]
    assert not new, f"devices lost their connections: {new}"


def drain(cluster):
    _, host = cluster.leader()
    count = len(set(cluster.hosts().values()))
    cluster.kubectl("drain", host, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=300s")
    cluster.kubectl("uncordon", host)
    cluster.ready()
    hosts = cluster.hosts()
    if len(set(hosts.values())) < count:
        # No other host was free, so the node started beside another one. It moves back when its pod is deleted.
        places = list(hosts.values())
        cluster.kubectl("delete", "pod", next(name for name, place in hosts.items() if places.count(place) > 1))
        cluster.ready()
    assert len(set(cluster.hosts().values())) == count, f"two nodes are on the same host: {cluster.hosts()}"


def lose_volume(cluster):
    leader, _ = cluster.leader()
    # The first node would create a hub of its own if it did not look for the others.
    node = 2 if leader == 1 else 1
    before = cluster.containers()
    cluster.kubectl("delete", "pvc", f"data-hub-{node}", "--wait=false")
    cluster.kubectl("delete", "pod", f"hub-{node}")
    check_restarted(cluster, before, {f"hub-{node}"})


def kill_all(cluster):
    cluster.kubectl("delete", "pod", "-l", "app.kubernetes.io/component=node", "--force", "--grace-period=0")


def cut_power(cluster):
    _, host = cluster.leader()
    cluster.command("node_off", host)
    yield
    cluster.command("node_on", host)


def cut_network(seconds, everywhere=False):
    """Returns a step that cuts the host of the system leader off, or all hosts from each other."""

    def step(cluster):
        _, leader = cluster.leader()
        before = cluster.containers()
        hosts = set(cluster.hosts().values()) if everywhere else {leader}
        try:
            for host in hosts:
                cluster.command("cut", host)
            time.sleep(seconds)
        finally:
            for host in hosts:
                cluster.command("heal", host)
        check_restarted(cluster, before, set())

    return step


def reinstall(cluster):
    cluster.uninstall()
    cluster.upgrade("--set", "replicas=3")


def load_test(cluster):
    """One Helm command runs a scenario file on three agents, and fails if a threshold does."""

    def run(threshold):
        cluster.upgrade(
            *("--set", "replicas=3,loadTest.enabled=true,loadTest.agents=3"),
            *("--set-file", f"loadTest.scenario={CHART.parents[2] / 'loadtest/scenarios/field-gateways.toml'}"),
            *("--set", f"loadTest.options={{--duration=15,--threshold={threshold}}}"),
        )

    def read(container):
        return cluster.kubectl("logs", "job/hub-load-test", "-c", container)

    run("rate>1")
    (result,) = json.loads(read("json"))["runs"]
    assert result["generator"]["agents"] == 3 and result["hub"]["rss_peak"] > 0
    assert "PASSED" in read("html") and read("html").strip().endswith("</html>")
    print(read("run"))
    with contextlib.suppress(RuntimeError):
        run("rate>1000000")
        raise AssertionError("Helm has succeeded in spite of the threshold")
    assert "FAILED" in read("html")
    assert "hub-agents" not in cluster.kubectl("get", "statefulsets,services")
    cluster.upgrade("--set", "replicas=3")


STEPS_WITHOUT_LOAD = {
    "load test": load_test,
    "uninstall and install again": reinstall,
    "disaster: two lost volumes": disasters.recover,
    "disaster: restore a backup": disasters.restore,
}


def chosen_steps(options):
    """Returns the steps, each with the longest interruption of a device that is acceptable, in seconds."""
    steps = [
        ("grow to three nodes", grow, 30),
        ("rolling upgrade", roll, 60),
        *([("rolling upgrade: roll back and finalize", roll_back_and_finalize, 60)] if options.from_image else []),
        ("stuck upgrade", stuck_upgrade, 60),
        ("upgrade twice", upgrade_twice, 10),
        ("resize: up and down", scaling.up_and_down, 10),
        ("resize: timeout and rollback", scaling.interrupt, 10),
        ("resize: kubectl scale by mistake", scaling.scale_by_mistake, 10),
        ("scale down", scale_down, 10),
        ("own certificate", own_certificate, 60),
        ("drain the host of the system leader", drain, 60),
        ("lose a volume", lose_volume, 60),
        ("double the partitions", double_partitions, 10),
        ("kill all nodes at once", kill_all, 60),
    ]
    if options.node_off:
        steps.append(("cut the power of the system leader", cut_power, 60))
    if options.cut:
        seconds = options.cut_seconds
        steps += [
            ("cut the system leader off for 1 s", cut_network(1), 30),
            (f"cut the system leader off for {seconds} s", cut_network(seconds), 90),
            (f"cut all nodes off for {seconds} s", cut_network(seconds, everywhere=True), seconds + 60),
        ]
    return [step for step in steps if options.steps in step[0]]


def disturb(cluster, load, name, step, limit):
    start = time.monotonic()
    gaps = [load.flows(limit) for _ in step(cluster) or ()]
    cluster.ready()
    gaps.append(load.flows(limit))
    print(f"{name}: {time.monotonic() - start:.0f} s, longest interruption {max(gaps):.1f} s", flush=True)
    assert max(gaps) < limit, f"a device was interrupted for more than {limit} s"


def main():
    parser = argparse.ArgumentParser(
        description="Tests the chart on the Kubernetes cluster of KUBECONFIG.",
        epilog=EXAMPLES,
        prog="cluster",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--image",
        default=os.environ.get("IRONHUB_IMAGE", "ironhub:latest"),
        help="image of the hub, which the cluster can pull or has [variable IRONHUB_IMAGE]",
    )
    parser.add_argument("--from-image", help="image of an older minor version, which the rolling upgrade replaces")
    parser.add_argument("--namespace", default="ironhub-test", help="namespace of the test; its hub is deleted first")
    parser.add_argument("--size", default="2Gi", help="size of the volumes")
    parser.add_argument("--node-off", help="command that cuts the power of the Kubernetes node {node}")
    parser.add_argument("--node-on", help="command that switches it on again")
    parser.add_argument("--cut", help="command that cuts the Kubernetes node {node} off from all others")
    parser.add_argument("--heal", help="command that connects it again")
    parser.add_argument(
        "--cut-seconds", type=int, default=120, help="duration of the long network partitions [default: 120]"
    )
    parser.add_argument("--steps", default="", help="run only the steps whose names contain this text")
    options = parser.parse_args()
    if bool(options.node_off) != bool(options.node_on):
        parser.error("--node-off and --node-on belong together")
    if bool(options.cut) != bool(options.heal):
        parser.error("--cut and --heal belong together")
    steps = chosen_steps(options)
    check_names()

    with tempfile.TemporaryDirectory() as folder:
        folder = pathlib.Path(folder)
        cluster = Cluster(options, folder)
        cluster.kubectl("create", "namespace", options.namespace, check=False)
        cluster.kubectl(
            "label", "--overwrite", "namespace", options.namespace, "pod-security.kubernetes.io/enforce=restricted"
        )
        cluster.remove()
        cluster.upgrade("--set", f"replicas={1 if 'grow to three nodes' in [name for name, *_ in steps] else 3}")
        cluster.check_memory()
        own = cluster.kubectl("exec", "hub-1", "-c", "ironhub", "--", "cat", "data/ca.pem")
        # The devices trust both authorities, because they start before the certificate changes.
        cluster.certificate(days=1)
        (folder / "ca.pem").write_text(own + (folder / "ca.crt").read_text())
        devices = {name: cluster.ironhub("device", "create", f"test-{name}").strip() for name in TRANSPORTS}
        with open(folder / "devices.log", "w") as log:
            load = Load(devices, folder / "ca.pem", log)
            try:
                load.flows(60)
                for name, step, limit in steps:
                    disturb(cluster, load, name, step, limit)
                print(cluster.helm("test", "hub", "--logs").strip().splitlines()[-1])
            except BaseException:
                print((folder / "devices.log").read_text()[-3000:], file=sys.stderr)
                raise
            finally:
                load.stop()
        environment = dict(
            line.split("=", 1)
            for line in cluster.kubectl("exec", "hub-1", "-c", "ironhub", "--", "cat", "data/hub.env").splitlines()
        )
        lost = missing(environment["IRONHUB_EVENTHUB_CONNECTION_STRING"], folder / "ca.pem", load.acknowledged)
        assert not lost, f"{len(lost)} of {len(load.acknowledged)} acknowledged messages are lost: {sorted(lost)[:5]}"
        print(f"{len(load.acknowledged)} acknowledged messages, none lost")

        for name, step in STEPS_WITHOUT_LOAD.items():
            if options.steps in name:
                step(cluster)
                cluster.ready()
                cluster.ironhub("device", "show", "test-mqtt")
                print(f"{name}: the hub has its devices", flush=True)
        cluster.remove()


if __name__ == "__main__":
    main()
