"""The test on a real cluster explains what it needs. It does not run here."""

import socket
import sys
import types

import pytest


def test_unknown_service_names_are_an_early_error(monkeypatch):
    def unknown(*_):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    # The program uses an SDK that these tests do not install.
    monkeypatch.setitem(sys.modules, "load", types.SimpleNamespace(TRANSPORTS=(), Load=None, missing=None))
    monkeypatch.setattr(sys, "argv", ["cluster"])
    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    import cluster

    with pytest.raises(SystemExit, match="kubernetes.default.svc not found.*Run the test in a pod"):
        cluster.main()
