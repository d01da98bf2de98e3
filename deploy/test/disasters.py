"""Runs the commands of the documentation for two lost volumes and for a restore. `cluster.py` calls this with a running hub."""

import json
import os
import pathlib
import re
import shlex
import subprocess

ROOT = pathlib.Path(__file__).parent.parent.parent


def follow(cluster, page, words, check=True):
    """Runs the first block of commands after these words of a page. Returns its output."""
    text = (ROOT / "docs" / page).read_text().split(words, 1)[1]
    block = re.search(r"```sh\n(.*?)```", text, re.DOTALL)[1]
    block = block.replace(
        "-f values.yaml", shlex.join(["-f", str(cluster.folder / "values.yaml"), *cluster.all_values()])
    )
    namespace = "".join(f'{tool}() {{ command {tool} -n "$NAMESPACE" "$@"; }}\n' for tool in ("kubectl", "helm"))
    result = subprocess.run(
        ["bash", "-ec", namespace + block],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=900,
        env={**os.environ, "NAMESPACE": cluster.options.namespace},
    )
    assert (result.returncode == 0) == check, f"{block}\n{result.stdout}"
    return result.stdout


def recover(cluster):
    """Continues with the volume of one node."""
    follow(cluster, "operations/runbooks/index.md", "## Two lost volumes")


def restore(cluster):
    """Restores a scheduled backup with a new secret: beside old volumes, then with a wrong name, and then correctly."""

    def attempt(file, **options):
        (cluster.folder / "values.yaml").write_text(
            json.dumps(
                {
                    "backup": {"schedule": "@yearly", "existingClaim": "backups"},
                    "restore": {"file": file},
                    "settings": {"events": {"retention_hours": 72}},
                }
            )
        )
        return follow(cluster, "operations/backup.md", "To restore, install the chart", **options)

    (cluster.folder / "claim.json").write_text(
        json.dumps(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": "backups", "labels": {"app.kubernetes.io/instance": "hub"}},
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": cluster.options.size}},
                },
            }
        )
    )
    cluster.kubectl("apply", "-f", cluster.folder / "claim.json")
    cluster.upgrade("--set", "replicas=3,backup.schedule=@yearly,backup.existingClaim=backups")
    cluster.kubectl("create", "job", "first-backup", "--from=cronjob/hub-backup")
    cluster.kubectl("wait", "job/first-backup", "--for=condition=complete", "--timeout=300s")
    cluster.uninstall()
    cluster.kubectl("delete", "secret/hub-credentials", "pvc/data-hub-1")
    assert "delete pvc data-hub-2 data-hub-3" in attempt("", check=False)
    # Earlier steps may have left the volumes of removed nodes.
    cluster.kubectl("delete", "pvc", "--ignore-not-found", *(f"data-hub-{node}" for node in range(2, 7)))
    assert "No such file" in attempt("missing.backup")
    follow(cluster, "operations/backup.md", "Then start the nodes", check=False)
    assert "restored" in attempt("")
    follow(cluster, "operations/backup.md", "Then start the nodes")
