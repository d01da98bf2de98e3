"""Debian's PostgreSQL for a test, with psql as its client."""

import contextlib
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import urllib.parse
from pathlib import Path

from certificates import Certificate
from waiting import LIMIT, freeze, until

# A URL must encode the end of the password. Tests search for its start, which is the same in each encoding.
PASSWORD_START = "kept-Secret-4711"
PASSWORD = f"{PASSWORD_START}@/: %"


def find_programs():
    servers = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
    assert servers, "PostgreSQL not found; install it with scripts/setup --tests"
    return max(servers, key=lambda server: float(server.parts[-3])).parent


def leave_root(directory):
    """Returns a command that runs a program as the owner of `directory`, but not as root, which PostgreSQL refuses."""
    if os.geteuid() != 0:
        return []
    # Root is the only user in the namespace of the tests. A nested namespace gives it another id.
    nested = ["unshare", "--map-user=65534", "--map-group=65534"]
    if subprocess.run([*nested, "true"], capture_output=True, check=False).returncode == 0:
        return nested
    for path in (directory, *directory.iterdir()):
        os.chown(path, 65534, 65534)
    return ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]


class Postgres:
    """Runs a server during a `with` block. The user `iot` owns the database `iot`, and logs in with SCRAM. `ca` is the file
    of the authority for TLS."""

    def __init__(self, **settings):
        self.programs = find_programs()
        # The directories of pytest are closed to other users, and too long for the path of a socket.
        self.directory = Path(tempfile.mkdtemp(prefix="postgres-"))
        self.data, self.log = self.directory / "data", self.directory / "log"
        authority = Certificate(self.directory, "authority", ca=True)
        self.ca = authority.files[0]
        for name, issuer in (("trusted", authority), ("untrusted", None)):
            os.chmod(Certificate(self.directory, name, issuer=issuer, address="127.0.0.1").files[1], 0o600)
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        self.settings = {"port": self.port, "listen_addresses": "127.0.0.1,127.0.0.2", "ssl": "on", **settings}
        self.prefix = leave_root(self.directory)
        self.process = None

    def __enter__(self):
        with contextlib.ExitStack() as cleanup:
            cleanup.push(self)
            options = "-U postgres -E UTF8 --no-locale --no-sync --auth-local=trust --auth-host=scram-sha-256".split()
            subprocess.check_output([*self.prefix, self.programs / "initdb", *options, self.data], cwd="/")
            self.start()
            self.run(f"CREATE USER iot PASSWORD '{PASSWORD}'; CREATE DATABASE iot OWNER iot", "postgres", "postgres")
            cleanup.pop_all()
        return self

    def __exit__(self, *_):
        self.stop()
        shutil.rmtree(self.directory)

    def url(self, query="", user="iot", password=PASSWORD, host="127.0.0.1"):
        login = f"{user}:{urllib.parse.quote(password, safe='')}" if password else user
        return f"postgres://{login}@{host}:{self.port}/iot{query}"

    def start(self, certificate="trusted", **settings):
        files = {"ssl_cert_file": f"../{certificate}.pem", "ssl_key_file": f"../{certificate}.key"}
        options = [f"--{name}={value}" for name, value in (self.settings | files | settings).items()]
        command = [*self.prefix, self.programs / "postgres", "-D", self.data, "-k", self.directory, *options]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, cwd="/", stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(self.ready, lambda: f"PostgreSQL is ready; its log:\n{self.log.read_text()}", 5 * LIMIT)

    def ready(self):
        assert self.process.poll() is None, f"PostgreSQL has ended; its log:\n{self.log.read_text()}"
        return self.run_client("pg_isready", "-U", "postgres").returncode == 0

    def stop(self):
        if self.process:
            self.process.send_signal(signal.SIGINT)
            self.process.wait(5 * LIMIT)

    def kill(self):
        """Kills all processes of the server with SIGKILL. Each has its own process group."""
        freeze(self.process)
        children = []
        for status in Path("/proc").glob("[0-9]*/status"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if b"\nPPid:\t%d\n" % self.process.pid in status.read_bytes():
                    children.append(os.pidfd_open(int(status.parent.name)))
        for child in children:
            signal.pidfd_send_signal(child, signal.SIGKILL)
        for child in children:
            select.select([child], [], [], LIMIT)
            os.close(child)
        self.process.kill()
        self.process.wait(LIMIT)

    def run_client(self, program, *arguments, text=""):
        command = [self.programs / program, "-h", self.directory, "-p", str(self.port), *arguments]
        return subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=5 * LIMIT)

    def run(self, statements, user="iot", database="iot"):
        """Returns the output of psql: a line for each row, with `|` between the columns."""
        result = self.run_client("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", database, user, text=statements)
        assert result.returncode == 0, f"{statements}\n{result.stderr}"
        return result.stdout.strip()

    def rows(self, query):
        """Returns each row as a dictionary."""
        return json.loads(self.run(f"SELECT json_agg(found) FROM ({query}) found") or "[]")

    def count(self, table):
        return int(self.run(f"SELECT count(*) FROM {table}"))
