"""A hub with clients that use most of its features, observed by a real Prometheus."""

import http.server
import json
import os
import pathlib
import re
import socket
import subprocess
import threading
import time
import urllib.parse
import urllib.request

ALERTS = pathlib.Path(__file__).parent.parent / "helm" / "ironhub" / "alerts" / "ironhub.yaml"
BINARY = os.environ.get("IRONHUB_BIN", "ironhub")
LOAD_SECONDS = 15
# The chart uses the namespace and the name of the hub.
JOB = "iot/hub"


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def wait(condition, seconds=60):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            result = condition()
        except (OSError, ValueError):
            result = None
        if result:
            return result
        time.sleep(0.2)
    raise TimeoutError(condition)


def get(url):
    # Prometheus reports errors in queries with status 400 and a JSON body.
    try:
        with urllib.request.urlopen(url, timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()


class Hub:
    def __init__(self, folder, *flags, **environment):
        self.data = folder / "data"
        # A hub that ran here before had other ports.
        (self.data / "listeners.json").unlink(missing_ok=True)
        self.log = open(folder / "hub.log", "w")
        ports = [
            flag
            for name in ("mqtt", "mqtts", "amqps", "https", "kafka", "admin")
            for flag in (f"--{name}-listen", "127.0.0.1:0")
        ]
        self.process = subprocess.Popen(
            [
                BINARY,
                "serve",
                "--data-dir",
                self.data,
                "--cluster-listen",
                "off",
                "--hub-partitions",
                "4",
                "--outbound-allow",
                "127.0.0.1",
                *ports,
                *flags,
            ],
            stderr=self.log,
            env={**os.environ, **environment},
        )
        try:
            listeners = wait(lambda: json.loads((self.data / "listeners.json").read_text()))
            self.admin, self.https, self.amqps, self.mqtts = (
                listeners[name] for name in ("admin", "https", "amqps", "mqtts")
            )
            wait(lambda: get(f"http://{self.admin}/health/ready") == '{"status":"ready"}')
        except BaseException:
            self.process.kill()
            raise

    def start(self, *arguments):
        """Starts a client command."""
        return subprocess.Popen([BINARY, *arguments, "--data-dir", self.data], stdout=subprocess.DEVNULL)

    def run(self, *arguments, succeeds=True):
        result = subprocess.run(
            [BINARY, *arguments, "--data-dir", self.data], capture_output=True, text=True, timeout=60
        )
        assert (result.returncode == 0) == succeeds, f"{arguments}: {result.stdout} {result.stderr}"

    def stop(self):
        self.process.terminate()
        self.process.wait(30)
        self.log.close()

    def load(self):
        """Uses the hub for a while: all protocols, routes to a working and a broken server, and refused clients."""
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Webhook)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        working, broken = (f"http://127.0.0.1:{port}/" for port in (server.server_port, free_port()))
        self.run("endpoint", "create", "webhook", "working", "--url", working)
        self.run("endpoint", "create", "webhook", "broken", "--url", broken, "--attempts", "2", "--retry-delay", "1")
        self.run("route", "create", "all", "--endpoint", "events", "--endpoint", "working", "--endpoint", "broken")
        self.run("device", "create", "refused")
        self.run("rollout", "create", "interval", "--where", "*", "--desired", '{"interval":5}')
        self.run("backup", "create", self.data.parent)
        wrong_key = "HostName=127.0.0.1;DeviceId=refused;SharedAccessKey=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
        self.run("device", "simulate", "--connection-string", wrong_key, "--messages", "1", succeeds=False)
        clients = [self.start("events", "--consumer-group", "$Default")]
        for protocol in ("mqtt", "amqp", "https"):
            clients.append(
                self.start(
                    "device",
                    "simulate",
                    "--count",
                    "5",
                    "--prefix",
                    f"{protocol}-",
                    "--create",
                    "--protocol",
                    protocol,
                    "--interval",
                    "200ms",
                    "--duration",
                    f"{LOAD_SECONDS}s",
                    "--quiet",
                )
            )
        address, port = self.mqtts.rsplit(":", 1)
        time.sleep(3)
        end = time.monotonic() + LOAD_SECONDS - 5
        while time.monotonic() < end:
            self.run("c2d", "send", "mqtt-1", "hello")
            self.run("method", "invoke", "echo", "mqtt-1", "--payload", "1")
            self.run("device", "simulate", "--connection-string", wrong_key, "--messages", "1", succeeds=False)
            with socket.create_connection((address, int(port))) as plain:
                plain.sendall(b"no TLS\r\n\r\n")
                plain.recv(16)
            time.sleep(1)
        wait(lambda: "ironhub_devices_troubled" in get(f"http://{self.admin}/metrics"))
        for client in clients[1:]:
            client.wait(60)
        clients[0].kill()
        clients[0].wait()
        server.shutdown()


class Webhook(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Prometheus:
    def __init__(self, folder, target):
        port = free_port()
        (folder / "prometheus.yml").write_text(
            json.dumps(
                {
                    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                    "rule_files": [str(ALERTS)],
                    "scrape_configs": [{"job_name": JOB, "static_configs": [{"targets": [target]}]}],
                }
            )
        )
        self.url = f"http://127.0.0.1:{port}/api/v1/"
        self.log = open(folder / "prometheus.log", "w")
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder}/prometheus.yml",
                f"--storage.tsdb.path={folder}/tsdb",
                f"--web.listen-address=127.0.0.1:{port}",
            ],
            stderr=self.log,
        )
        try:
            wait(lambda: self.query("up == 1")["data"]["result"])
        except BaseException:
            self.process.kill()
            raise

    def query(self, expression):
        return json.loads(get(self.url + "query?" + urllib.parse.urlencode({"query": expression})))

    def rules(self):
        groups = json.loads(get(self.url + "rules"))["data"]["groups"]
        return {rule["name"]: rule for group in groups for rule in group["rules"]}

    def stop(self):
        self.process.terminate()
        self.process.wait(30)
        self.log.close()


def metric_names(text):
    """Returns the names of metrics in a query or a document. A histogram has several names in queries."""
    names = set(re.findall(r"\b(?:ironhub|process)_[a-z0-9_]+\b", text))
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in names}
