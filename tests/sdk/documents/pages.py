"""Follows a page of the documentation: runs its blocks of commands exactly as they are written."""

import fcntl
import os
import re
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from waiting import LIMIT, until

ROOT = Path(__file__).resolve().parents[3]
SDK = Path(os.environ["IRONHUB_SDK"])


def blocks(page, language="sh"):
    """Returns the code blocks of a page in this language."""
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / page).read_text(encoding="utf-8"), re.M | re.S)


def block(page, words):
    """Returns the only shell block of a page that contains these words."""
    (found,) = (text for text in blocks(page) if words in text)
    return found


def copy_examples(folder):
    """Copies `examples` without the files that somebody has installed there."""
    installed = shutil.ignore_patterns(
        ".venv", "node_modules", "target", "build", "azure-iot-sdk-c", "quickstart", "hub.p12"
    )
    shutil.copytree(ROOT / "examples", folder / "examples", ignore=installed)


PREPARE = block("docs/start/quickstart.md", "ironhub env")


class Terminal:
    """A shell that runs a script in a folder. `prefix` is a command that starts the shell."""

    def __init__(self, script, folder, prefix=()):
        self.file = tempfile.NamedTemporaryFile()
        path = [Path(os.environ["IRONHUB_BIN"]).parent, SDK / "node", os.environ["PATH"]]
        # Variables of the machine could make a program trust the hub although the page forgets to.
        variables = {
            name: value for name, value in os.environ.items() if name not in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")
        }
        with open(self.file.name, "ab") as output:
            fcntl.flock(output, fcntl.LOCK_EX)
            self.process = subprocess.Popen(
                [*prefix, "bash", "-euo", "pipefail", "-c", script],
                cwd=folder,
                start_new_session=True,
                env={**variables, "PATH": ":".join(map(str, path)), "PYTHONUNBUFFERED": "1"},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    @property
    def output(self):
        return Path(self.file.name).read_text(errors="replace")

    def expect(self, text, count=1):
        """Waits until the script has printed this text so many times."""
        until(
            lambda: self.process.poll() is not None or self.output.count(text) >= count,
            lambda: f"{text} in:\n{self.output}",
        )
        assert self.output.count(text) >= count, self.output

    def finish(self, status=0):
        """Waits until the script ends with this status, and returns its output."""
        until(lambda: self.process.poll() is not None, lambda: f"the end of the script:\n{self.output}")
        assert self.process.returncode == status, self.output
        return self.output

    def close(self):
        """Ends the script and all programs that it has started."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait(LIMIT)
        # A hub can keep its ports longer than the shell lives. The lock on the output ends with the last program.
        fcntl.flock(self.file, fcntl.LOCK_EX)


class Terminals:
    """The terminals of a reader. A `with` statement closes them."""

    def __init__(self, folder):
        self.folder = folder
        self.terminals = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for terminal in self.terminals:
            terminal.close()

    def start(self, script, prefix=()):
        self.terminals.append(Terminal(script, self.folder, prefix))
        return self.terminals[-1]

    def run(self, script, status=0):
        return self.start(script).finish(status)
