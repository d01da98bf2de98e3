"""Starts applications with the accounts of the guide, and records their messages."""

import os
import subprocess
from pathlib import Path

from free_topics import TopicClient, create_account
from pages import SDK, Terminals, block
from waiting import LIMIT, until

GUIDE = "docs/guides/mqtt-broker.md"
HERE = Path(__file__).parent
TOOLS = Path(os.environ["IRONHUB_APPLICATIONS"])
NODE = SDK / "node/node"


def create_accounts(hub):
    """Returns the password of each application."""
    create_account(hub, "observer", "#")
    with Terminals(hub.data.parent) as terminals:
        terminals.run(block(GUIDE, "create homeassistant"))
    return {file.stem: file.read_text().strip() for file in hub.data.parent.glob("*.password")}


class Application:
    """A process that runs in `folder`. A `with` statement kills it."""

    def __init__(self, folder, *command, **env):
        self.log = folder / "output.log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                command, cwd=folder, env={**os.environ, **env}, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True
            )

    @property
    def output(self):
        return self.log.read_text()

    def expect(self, text, after=0, limit=LIMIT):
        """Waits for a text after this position of the output."""
        until(
            lambda: text in self.output[after:] or self.process.poll() is not None,
            lambda: f"{text} in:\n{self.output}",
            limit,
        )
        assert text in self.output[after:], self.output

    def ask(self, line, answer):
        position = len(self.output)
        print(line, file=self.process.stdin, flush=True)
        self.expect(answer, position)

    def stop(self):
        self.process.stdin.close()
        assert self.process.wait(LIMIT) == 0, self.output

    def kill(self):
        self.process.kill()
        self.process.wait(LIMIT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


class Observer(TopicClient):
    """Records all messages of a filter. It does not reconnect, so its node must stay alive."""

    def __init__(self, hub, topic_filter="#"):
        super().__init__(hub, "observer")
        self.seen = []
        self.client.on_message = lambda _c, _u, message: self.seen.append(message)
        assert self.subscribe(topic_filter, qos=2) == 2

    def texts(self, topic):
        return [message.payload.decode() for message in self.seen if message.topic == topic]

    def expect(self, topic, text):
        """Waits until the newest message of a topic has this text."""
        until(
            lambda: self.texts(topic)[-1:] == [text],
            lambda: f"{text} on {topic} after {self.texts(topic)}; connected: {self.ends.empty()}",
        )


def read_retained(hub, topic):
    with TopicClient(hub, "observer") as client:
        client.subscribe(topic)
        message = client.next()
    assert message.retain
    return message.payload.decode()
