"""A hub with DNS names. Storage clients read URLs with such names differently from URLs with an IP address."""

import os
import subprocess
from pathlib import Path

import sas
from hub import Hub

TOOLS = Path(os.environ["IRONHUB_STORAGE_CLIENTS"])
# Older clients put the account into the host name. Filebeat's older processor cannot even change the domain.
ACCOUNT_HOSTS = ["ironhub-storage.hub.example.com", "ironhub-storage.blob.core.windows.net"]


class NamedHub(Hub):
    hostname = "hub.example.com"

    def __init__(self, data, log, *flags):
        super().__init__(data, log, "--tls-names", ",".join(ACCOUNT_HOSTS), *flags)
        assert os.environ.get("IRONHUB_SDK_NAMESPACE"), "these tests need a mount namespace for their own /etc/hosts"
        if self.hostname not in Path("/etc/hosts").read_text(encoding="utf-8"):
            hosts = Path(data).parent / "hosts"
            hosts.write_text(f"127.0.0.1 localhost {self.hostname} {' '.join(ACCOUNT_HOSTS)}\n")
            subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)

    @property
    def account(self):
        """The parts of the connection string with the account key."""
        return sas.parse(self.settings["IRONHUB_STORAGE_ACCOUNT_CONNECTION_STRING"])

    @property
    def environment(self):
        """The variables for a client that trusts this hub."""
        return {**os.environ, **self.settings, "SSL_CERT_FILE": self.ca, "REQUESTS_CA_BUNDLE": self.ca}
