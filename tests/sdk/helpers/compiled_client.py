"""Runs the compiled programs of the Go and Rust SDKs. They read and write JSON, and trust the CA in SSL_CERT_FILE."""

import json
import os
import subprocess

DIRECTORIES = {"go": "IRONHUB_SDK_GO", "rust": "IRONHUB_SDK_RUST"}


class ClientError(Exception):
    """The error that an SDK returned."""


def directory(language):
    """The directory with the compiled programs of a language."""
    path = os.environ.get(DIRECTORIES[language])
    assert path, f"the {language} clients were not compiled; tests/sdk/run says why at its start"
    return path


def ask(hub, language, command, request, limit=240, **variables):
    """Runs `clients COMMAND` and returns its response. Raises ClientError if the SDK returned an error."""
    process = subprocess.run(
        [f"{directory(language)}/clients", command],
        input=json.dumps(request),
        capture_output=True,
        text=True,
        timeout=limit,
        env={**os.environ, "SSL_CERT_FILE": hub.ca, **variables},
        check=False,
    )
    assert process.returncode == 0, f"{language} {command} ended with {process.returncode}:\n{process.stderr[-4000:]}"
    answer = json.loads(process.stdout)
    if isinstance(answer, dict) and "error" in answer:
        raise ClientError(answer["error"])
    return answer
