"""TLS to a database whose certificate OpenSSL has made without extensions."""

import os
import subprocess

import pytest

from commands import ironhub
from postgres import Postgres


@pytest.fixture
def database():
    with Postgres(fsync="off") as server:
        yield server


def test_the_certificates_of_the_postgresql_manual_are_accepted_from_the_file_of_authorities(new_hub, database):
    def openssl(command):
        subprocess.run(["openssl", *command.split()], cwd=database.directory, check=True, capture_output=True)

    key = "-new -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for name, host in (("self", "127.0.0.1"), ("stranger", "127.0.0.1"), ("root", "root")):
        openssl(f"req -x509 {key} -subj /CN={host} -keyout {name}.key -out {name}.pem")
    for name, issuer in (("plain", "root"), ("foreign", "stranger")):
        openssl(f"req {key} -subj /O=db/CN=127.0.0.1 -keyout {name}.key -out {name}.csr")
        openssl(f"x509 -req -in {name}.csr -CA {issuer}.pem -CAkey {issuer}.key -out {name}.pem")
    owner = database.data.stat()
    for path in database.directory.glob("*.key"):
        os.chown(path, owner.st_uid, owner.st_gid)
    trusted = database.directory / "file.pem"
    trusted.write_text("".join((database.directory / f"{name}.pem").read_text() for name in ("self", "root")))
    hub = new_hub("--outbound-ca-file", trusted).start()
    ironhub(hub, "endpoint", "create", "postgres", "manual", "--url", database.url(), "--table", "t", "--create-table")

    def try_url(query="", expect=0, **parts):
        return ironhub(hub, "endpoint", "test", "manual", "--url", database.url(query, **parts), expect=expect)

    for certificate in ("self", "plain", "stranger", "foreign"):
        database.stop()
        database.start(certificate=certificate)
        if certificate in ("self", "plain"):
            try_url("?sslmode=verify-full&channel_binding=require")
            assert "verify-ca" in try_url(host="127.0.0.2", expect=1)
            try_url("?sslmode=verify-ca", host="127.0.0.2")
        else:
            refusal = try_url("?sslmode=verify-ca", expect=1)
            assert "--outbound-ca-file" in refusal and "disable" not in refusal
