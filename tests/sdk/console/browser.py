"""A person with Chromium. Every test fails on a request to another host, a violation of the content security policy, or an
error in the browser's console."""

import os
import re
import select
import shlex
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from azure.iot.device import IoTHubDeviceClient, Message

TOOLS = Path(os.environ["IRONHUB_SDK_CONSOLE"])
sys.path.append(str(TOOLS / "python"))
from playwright.sync_api import expect, sync_playwright  # noqa: E402

expect.set_options(timeout=30_000)
DESKTOP = {"width": 1440, "height": 900}
AXE = (TOOLS / "node_modules/axe-core/axe.min.js").read_text()
checked_commands = set()


@contextmanager
def launch():
    with sync_playwright() as playwright:
        # The full browser draws its own toolbar for each context, which costs more than the console.
        program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
        yield playwright.chromium.launch(executable_path=program, args=["--no-sandbox"])


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


@pytest.fixture
def new_person(chromium):
    """Creates people, each with a browser profile of their own."""
    people = []

    def create(*other_hosts):
        people.append(Person(chromium, other_hosts))
        return people[-1]

    yield create
    problems = [problem for person in people for problem in person.close()]
    assert not problems, problems


@pytest.fixture
def owner(hub, new_person):
    """A person who has followed the link of `ironhub console`."""
    with local_console(hub.data) as link:
        person = new_person()
        person.follow(link)
        yield person
        person.page.goto("about:blank")


@contextmanager
def local_console(data, *flags):
    """Runs `ironhub console`, and yields its link."""
    command = [os.environ["IRONHUB_BIN"], "console", "--no-open", "--data-dir", data, *flags]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert select.select([process.stdout], [], [], 60)[0], "the command has printed no link"
            yield process.stdout.readline().strip()
        finally:
            process.kill()


@contextmanager
def sdk_device(device):
    """The device, connected with the Python SDK."""
    client = IoTHubDeviceClient.create_from_connection_string(
        device.connection_string, server_verification_cert=Path(device.hub.ca).read_text()
    )
    client.connect()
    try:
        yield client
    finally:
        client.shutdown()


def json_message(body, message_id=None, **properties):
    message = Message(body, message_id=message_id, content_type="application/json", content_encoding="utf-8")
    message.custom_properties.update(properties)
    return message


class Person:
    def __init__(self, chromium, other_hosts=()):
        self.context = chromium.new_context(viewport=DESKTOP, ignore_https_errors=True, color_scheme="light")
        self.page = self.context.new_page()
        self.hosts = set(other_hosts)
        self.origin = None
        self.problems = []
        # The browser logs each failed request. A test names those that it causes.
        self.expected_failures = set()
        self.page.on("pageerror", lambda error: self.problems.append(error.stack))
        self.page.on("dialog", lambda dialog: (self.problems.append("a script has opened a dialog"), dialog.dismiss()))
        self.page.on("console", self.on_console)
        self.page.on("request", self.on_request)

    def on_console(self, message):
        is_expected = "Failed to load resource" in message.text and any(
            str(it) in message.text for it in self.expected_failures
        )
        if message.type == "error" and not is_expected:
            self.problems.append(f"{message.text} at {message.location['url']}")

    def on_request(self, request):
        if urlsplit(request.url).netloc not in self.hosts:
            self.problems.append(f"request to {request.url}")

    def close(self):
        self.context.close()
        return self.problems

    def visit(self, url):
        parts = urlsplit(url)
        self.origin = f"{parts.scheme}://{parts.netloc}"
        self.hosts.add(parts.netloc)
        self.page.goto(url)

    def follow(self, link):
        self.visit(link)
        expect(self.page.get_by_role("navigation")).to_be_visible()

    def sign_in(self, connection_string, url="https://localhost/console"):
        self.visit(url)
        self.fill("Connection string of a policy", connection_string)
        self.press("Enter")
        expect(self.page.get_by_role("navigation")).to_be_visible()

    def open(self, path):
        self.page.goto(f"{self.origin}/console/{path}")

    @property
    def scope(self):
        """The open dialog, or else the page."""
        dialog = self.page.get_by_role("dialog")
        return dialog if dialog.count() else self.page

    def click(self, name, role="button"):
        self.scope.get_by_role(role, name=name, exact=True).click()

    def fill(self, label, text):
        self.scope.get_by_label(label, exact=True).fill(text)

    def press(self, *keys):
        for key in keys:
            self.page.keyboard.press(key)

    def submit(self, name):
        """Submits the open form, and waits until it has closed."""
        self.check_commands()
        self.click(name)
        expect(self.page.get_by_role("dialog")).to_have_count(0)

    def sees(self, text, within="body"):
        """Waits for a text, in a selector or in the section with this name."""
        place = (
            self.page.get_by_role("region", name=within, exact=True)
            if within[0].isupper()
            else self.page.locator(within)
        )
        expect(place).to_contain_text(text)

    def request(self, method, path, body=None, headers=None):
        """Sends a request as a script of the page would; returns the status and the text."""
        return self.page.evaluate(
            """async ([method, path, body, more]) => {
            const headers = { ...more, "ironhub-token": localStorage.getItem("ironhub-token") ?? "" };
            const response = await fetch(path, { method, headers, body: body && JSON.stringify(body) });
            return [response.status, await response.text()];
        }""",
            [method, path, body, headers],
        )

    def check(self, name):
        """Checks the screen: accessibility in both themes, the width on a phone, and its commands."""
        expect(self.page.get_by_text("Loading…", exact=True)).to_have_count(0)
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE)
        # The themes differ only in their colors.
        for theme, options in (("dark", {"runOnly": ["color-contrast", "link-in-text-block"]}), ("light", {})):
            self.page.emulate_media(color_scheme=theme)
            expect(self.page.locator("html")).to_have_attribute("data-theme", theme)
            violations = self.page.evaluate("options => axe.run({ ...options, resultTypes: ['violations'] })", options)[
                "violations"
            ]
            self.take_picture(f"{name}-{theme}")
            found = [(it["id"], it["nodes"][0]["html"][:200], it["nodes"][0]["failureSummary"]) for it in violations]
            assert not found, f"{name}, {theme}: {found}"
        self.page.set_viewport_size({"width": 390, "height": 800})
        self.take_picture(f"{name}-phone")
        assert self.page.evaluate("document.documentElement.scrollWidth") <= 390, f"{name} is too wide for a phone"
        self.page.set_viewport_size(DESKTOP)
        self.check_commands()

    def take_picture(self, name):
        if directory := os.environ.get("IRONHUB_CONSOLE_PICTURES"):
            self.page.screenshot(path=f"{directory}/{name}.png", full_page=True)

    def check_commands(self):
        """The command line accepts each command on the screen. It then finds no hub, so it changes nothing."""
        commands = self.page.evaluate("""() => [...document.querySelectorAll(".cli > code, .command pre, [data-command]")]
            .map((element) => element.dataset.command ?? element.textContent)""")
        separator = r" \| xargs .*? -n 1 | && (?=ironhub )"
        for text in {part for it in commands for part in re.split(separator, it)} - checked_commands:
            program, *arguments = shlex.split(text + " dev1" if text.endswith(" --") else text)
            result = subprocess.run(
                [os.environ["IRONHUB_BIN"], *arguments],
                env={"IRONHUB_DATA_DIR": "/nonexistent"},
                input="secret" if "--password-stdin" in arguments else "",
                capture_output=True,
                text=True,
                timeout=60,
                check=False,
            )
            assert program == "ironhub" and ("no hub found" in result.stderr or result.returncode != 2), (
                f"{text}: {result.stderr}"
            )
            checked_commands.add(text)
