"""`ironhub debug bundle` describes a hub without its secrets."""

import json
import re
import subprocess

from hub import BINARY, Hub


def test_the_bundle_contains_no_secrets(tmp_path):
    hub = Hub(tmp_path)
    try:
        hub.run("device", "create", "pump-17")
        result = subprocess.run([BINARY, "debug", "bundle", "--data-dir", hub.data], capture_output=True, text=True)
    finally:
        hub.stop()
    assert result.returncode == 0, result.stderr
    assert '"status":"ready"' in result.stdout and "ironhub_raft_write_seconds_bucket" in result.stdout
    secrets = {
        line.strip()
        for path in hub.data.iterdir()
        if path.is_file() and not path.stat().st_mode & 0o044
        for line in path.read_text(errors="replace").splitlines()
        if len(line.strip()) >= 16
    }
    secrets |= set(re.findall(r"(?:SharedAccessKey|AccountKey|sig)=([^;&\s]{16,})", (hub.data / "hub.env").read_text()))
    assert len(secrets) > 5
    assert not [secret for secret in secrets if secret in result.stdout]
    assert "pump-17" not in result.stdout and json.loads((hub.data / "node.json").read_text())["hub"] in result.stdout
