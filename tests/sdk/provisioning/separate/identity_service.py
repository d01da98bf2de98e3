"""Runs the identity service of IoT Edge, with its services for keys and certificates, and without systemd."""

import base64
import contextlib
import http.client
import json
import os
import socket
import subprocess
import tempfile
import time
import urllib.parse
from pathlib import Path

from waiting import LIMIT, until

SERVICES = ["keyd", "certd", "identityd"]
# The sockets have fixed paths in /run, so the services get a private one.
START = 'mount --bind "$1" /run && exec -a "aziot-$2" "$3"'


def write_settings(device, folder):
    """Writes the files that `aziotctl config apply` creates from the config.toml in docs/features/provisioning.md."""
    if device.key:
        key = folder / "device.key"
        key.write_bytes(base64.b64decode(device.key))
        certificates = ""
        attestation = 'method = "symmetric_key"\nsymmetric_key = "device-id"'
    else:
        chain, key = device.certificate.files
        certificates = f'device-id = "file://{chain}"'
        attestation = 'method = "x509"\nidentity_cert = "device-id"\nidentity_pk = "device-id"'
    (folder / "keyd.toml").write_text(f"""
        [aziot_keys]
        homedir_path = "{folder}/keyd"
        [preloaded_keys]
        device-id = "file://{key}"
    """)
    (folder / "certd.toml").write_text(f"""
        homedir_path = "{folder}/certd"
        [preloaded_certs]
        {certificates}
    """)
    (folder / "identityd.toml").write_text(f"""
        hostname = "gateway"
        homedir = "{folder}/identityd"
        [provisioning]
        source = "dps"
        global_endpoint = "https://{device.hub.hostname}/"
        scope_id = "{device.scope}"
        [provisioning.attestation]
        registration_id = "{device.id}"
        {attestation}
    """)


class IdentityService:
    """The services of one device. The identity service registers it, and then opens its socket."""

    def __init__(self, program, device):
        self.program = program
        self.device = device
        self.stack = contextlib.ExitStack()
        # The path of a socket is limited to 107 bytes.
        self.folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.log = self.folder / "log"
        (self.folder / "aziot").mkdir()
        write_settings(device, self.folder)

    def close(self):
        self.stack.close()

    def start(self):
        """Returns false if a service has ended instead of opening its socket."""
        return all(self.start_service(name) for name in SERVICES)

    def start_service(self, name):
        (self.folder / name).mkdir()
        prefix = f"AZIOT_{name.upper()}_CONFIG"
        variables = {
            prefix: f"{self.folder}/{name}.toml",
            f"{prefix}_DIR": f"{self.folder}/{name}.d",
            "SSL_CERT_FILE": str(self.device.hub.ca),
        }
        (self.folder / f"{name}.d").mkdir()
        command = [
            "unshare",
            "--map-root-user",
            "--mount",
            "bash",
            "-c",
            START,
            "bash",
            self.folder,
            name,
            self.program,
        ]
        with open(self.log, "ab") as log:
            process = self.stack.enter_context(
                subprocess.Popen(command, env={**os.environ, **variables}, stdout=log, stderr=log)
            )
        self.stack.callback(process.kill)
        until(lambda: process.poll() is not None or (self.folder / f"aziot/{name}.sock").exists(), self.log.read_text)
        return process.poll() is None

    def call(self, name, path, body=None):
        """Sends GET, or POST with a body, to a service. Returns the JSON of the response."""
        with contextlib.closing(http.client.HTTPConnection(name)) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(LIMIT)
            connection.sock.connect(f"{self.folder}/aziot/{name}.sock")
            connection.request(
                "POST" if body else "GET",
                f"{path}?api-version=2020-09-01",
                body and json.dumps(body),
                {"Content-Type": "application/json"},
            )
            response = connection.getresponse()
            text = response.read()
        assert response.status == 200, (text, self.log.read_text())
        return json.loads(text)

    def create_token(self, resource, identity):
        """Returns a SAS token that the key service has signed for an identity."""
        resource = urllib.parse.quote(resource, safe="")
        expiry = int(time.time()) + 3600
        message = base64.b64encode(f"{resource}\n{expiry}".encode()).decode()
        request = {
            "keyHandle": identity["auth"]["keyHandle"],
            "algorithm": "HMAC-SHA256",
            "parameters": {"message": message},
        }
        signature = urllib.parse.quote(self.call("keyd", "/sign", request)["signature"], safe="")
        return f"SharedAccessSignature sr={resource}&sig={signature}&se={expiry}"
